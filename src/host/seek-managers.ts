import { setTimeout as delay } from 'node:timers/promises';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import type { Node } from '../node/node.ts';

/** Timeout of a reconnect. The managers may need some seconds to elect a leader. */
const TIMEOUT_MS = 50_000;
/** Timeout for the first status report of a node that has just joined. */
const READY_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 100;

/**
 * Finds moved managers, given some as `HOST[:PORT]`, unless `isEnough` ends the search early.
 * Throws a `LocalApiError` if none responds.
 */
export async function seekManagers(
  node: Node,
  managers: readonly string[],
  isEnough: () => boolean = () => false,
): Promise<void> {
  node.leader.seek(managers);
  if (await waitFor(() => isReady(node) || isEnough(), TIMEOUT_MS)) return;
  throw new LocalApiError(
    503,
    `This node is already part of a swarm, and no manager of that swarm answers at ${managers.join(', ')}. Use "docker swarm leave" to leave this swarm and join another one.`,
  );
}

/** Waits until the managers see a node as ready and with all its facts, or for a timeout. */
export async function untilReady(node: Node | undefined): Promise<void> {
  await waitFor(() => node === undefined || (isReady(node) && isDescribed(node)), READY_TIMEOUT_MS);
}

function isDescribed({ session, features }: Node): boolean {
  return session.isDescribed && !features.all.some((one) => one.awaitsFacts?.());
}

/** Checks that a node has reported, and has applied assignments from after the last recovery. */
function isReady({ session, assignments }: Node): boolean {
  if (!session.hasReported || session.isOutdated || assignments === undefined) return false;
  return assignments.recovery?.id === session.assignments?.recovery?.id;
}

async function waitFor(condition: () => boolean, timeoutMs: number): Promise<boolean> {
  const deadlineMs = SYSTEM_CLOCK.nowMs() + timeoutMs;
  while (!condition() && SYSTEM_CLOCK.nowMs() < deadlineMs) await delay(POLL_INTERVAL_MS);
  return condition();
}
