import { setTimeout as delay } from 'node:timers/promises';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { LocalApiError } from './common/local-api-error.ts';
import type { Node } from './node.ts';

/** Timeout for a manager of the cluster to answer: several managers need some seconds to agree on a leader. */
const TIMEOUT_MS = 50_000;
/** Timeout for the first report of a node that has joined. */
const READY_TIMEOUT_MS = 10_000;
/** Interval between two looks at the session. */
const LOOK_MS = 100;

/**
 * Finds the managers of a node's cluster after their addresses have changed.
 *
 * @param managers - `HOST[:PORT]` of some of them.
 * @param isEnough - Ends the search early.
 * @throws {LocalApiError} if none answers
 */
export async function seekManagers(
  node: Node,
  managers: readonly string[],
  isEnough: () => boolean = () => false,
): Promise<void> {
  node.seek(managers);
  if (await waitFor(() => isReady(node) || isEnough(), TIMEOUT_MS)) return;
  throw new LocalApiError(
    503,
    `This node is already part of a swarm, and no manager of that swarm answers at ${managers.join(', ')}. Use "docker swarm leave" to leave this swarm and join another one.`,
  );
}

/** Waits until the managers count a node as ready. A node that takes longer goes on trying by itself. */
export async function untilReady(node: Node | undefined): Promise<void> {
  await waitFor(() => node === undefined || isReady(node), READY_TIMEOUT_MS);
}

/** Says if a node has reported to the cluster that it follows, and has assignments of that cluster. */
function isReady({ session, assignments }: Node): boolean {
  if (!session.hasReported || session.isOutdated || assignments === undefined) return false;
  return assignments.recovery?.id === session.assignments?.recovery?.id;
}

async function waitFor(condition: () => boolean, timeoutMs: number): Promise<boolean> {
  const deadlineMs = SYSTEM_CLOCK.nowMs() + timeoutMs;
  while (!condition() && SYSTEM_CLOCK.nowMs() < deadlineMs) await delay(LOOK_MS);
  return condition();
}
