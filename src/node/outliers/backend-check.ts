import type { EjectionReason } from '../../core/ejection.ts';
import type { PortActivity } from '../../io/linux/listeners.ts';
import type { Suspect } from './outlier-detector.ts';

type Suspicion = Pick<Suspect, 'reason' | 'isStarting'>;

/** Time for which a fault must last. HAProxy's checks have the same timeout by default (`inter`). */
export const CHECK_MS = 2_000;

export interface BackendCheckDeps {
  /** Reads the sockets of the backend's port. Resolves to undefined if they cannot be read. */
  readonly look: () => Promise<PortActivity | undefined>;
  readonly pause: (ms: number) => Promise<void>;
}

/** Checks whether one look at the sockets leaves a suspicion standing. */
export function supports(
  { isListening, hasOtherPort, unaccepted }: PortActivity,
  { reason, isStarting }: Suspicion,
): boolean {
  if (isListening) return unaccepted > 0;
  // The port may belong to other tasks only, and an ejection would apply to all ports.
  if (isStarting && hasOtherPort) return false;
  // A missing listener alone proves nothing: NAT or a VM in the namespace may serve the port.
  return reason === 'refused';
}

/**
 * Checks a suspicion against the sockets of a local backend, without sending a packet. A frozen
 * program leaves its connections in the accept queue and sends nothing. A slow one does not.
 *
 * @returns the fault, or undefined if the sockets show none
 */
export async function checkBackend(
  { look, pause }: BackendCheckDeps,
  suspicion: Suspicion,
): Promise<EjectionReason | undefined> {
  const before = await look();
  if (before === undefined || !supports(before, suspicion)) return undefined;
  await pause(CHECK_MS);
  const after = await look();
  if (after?.isListening !== before.isListening) return undefined;
  if (!after.isListening) return supports(after, suspicion) ? 'refused' : undefined;
  const isStuck = after.unaccepted >= before.unaccepted;
  return isStuck && after.sentSegments === before.sentSegments ? 'frozen' : undefined;
}
