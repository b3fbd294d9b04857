import type { PortActivity } from '../../../io/linux/listeners.ts';
import type { EjectionReason } from '../../../protocol/messages/ejection.ts';
import type { Suspect } from './outlier-detector.ts';

type Suspicion = Pick<Suspect, 'reason' | 'isStarting'>;

/** Time for which a fault must last. HAProxy's checks have the same timeout by default (`inter`). */
export const CHECK_MS = 2_000;
/** Interval between two looks at an avoided backend. The kernel reports no recovery. */
export const LOOK_INTERVAL_MS = 250;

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
 * Ends at the first sign of life, because nodes avoid the backend meanwhile.
 *
 * @returns the fault, or undefined if the sockets show none
 */
export async function checkBackend(
  { look, pause }: BackendCheckDeps,
  suspicion: Suspicion,
): Promise<EjectionReason | undefined> {
  let before = await look();
  if (before === undefined || !supports(before, suspicion)) return undefined;
  for (let waitedMs = 0; waitedMs < CHECK_MS; waitedMs += LOOK_INTERVAL_MS) {
    await pause(LOOK_INTERVAL_MS);
    const after = await look();
    if (after?.isListening !== before.isListening || !supports(after, suspicion)) return undefined;
    const hasWorked =
      after.unaccepted < before.unaccepted || after.sentSegments !== before.sentSegments;
    if (after.isListening && hasWorked) return undefined;
    before = after;
  }
  return before.isListening ? 'frozen' : 'refused';
}

/**
 * Returns a function that takes another look, and checks whether a confirmed fault has ended. Sent
 * data does not count, because a health check in the namespace of a frozen program sends data too.
 */
export function watchRecovery(
  look: BackendCheckDeps['look'],
  fault: EjectionReason,
): () => Promise<boolean> {
  let longest = 1;
  return async () => {
    const activity = await look();
    if (activity === undefined) return false;
    if (fault !== 'frozen') return activity.isListening;
    longest = Math.max(longest, activity.unaccepted);
    return activity.unaccepted < longest;
  };
}
