import { setTimeout as delay } from 'node:timers/promises';
import { HttpError } from '../../io/http-client.ts';
import { ManagerClient, type ManagerTrust } from '../../io/manager-client.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import type { Manager } from '../../manager/manager.ts';
import { managerAddresses } from '../../manager/objects/managers.ts';
import { possibleRivals } from '../../manager/objects/recover-cluster.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import { LocalApiError } from '../common/local-api-error.ts';
import { pause } from '../common/pause.ts';
import { readSide } from '../session/recovery-watch.ts';

/** Timeout for the answers of all managers: those that are lost never answer. */
const ANSWER_TIMEOUT_MS = 3_000;
/** Status of managers that lead, and whose version does not know the question. */
const UNKNOWN_PATH = 404;
/** Interval between the first two announcements of a recovery. Each further interval is twice as long. */
const ANNOUNCE_MS_MIN = 1_000;
/** Maximum interval between two announcements of a recovery. */
const ANNOUNCE_MS_MAX = 15_000;
/** Maximum number of announcements that are under way at a time. */
const ANNOUNCEMENTS_MAX = 16;

/**
 * Makes sure that nobody manages a cluster any more before a backup of the cluster takes its place.
 *
 * @param managers - `host:port` of the managers that the backup names.
 * @throws {LocalApiError} if one of them leads, or reaches the manager that does
 */
export async function requireNoLeader(
  managers: readonly string[],
  trust: ManagerTrust,
): Promise<void> {
  const answers = managers.map(async (manager) => {
    await readSide(manager, () => trust).catch((error: unknown) => {
      const status = error instanceof HttpError && error.detail.code === 'STATUS';
      if (!status || error.detail.status !== UNKNOWN_PATH) throw error;
    });
    return manager;
  });
  const late = delay(ANSWER_TIMEOUT_MS, undefined, { ref: false });
  const manager = await Promise.race([Promise.any(answers).catch(() => undefined), late]);
  if (manager === undefined) return;
  throw new LocalApiError(
    409,
    `Cannot restore the cluster: it is still managed at ${manager}. Stop the agents of its managers first. ` +
      'Or add --force-new-cluster: the restored cluster takes its place then, and tasks that started after the backup end.',
  );
}

/**
 * Announces a recovery to the hosts that may manage an earlier cluster. Gossip alone is not enough: after a rotation
 * the two clusters have no key in common. Ends when all nodes have returned, or after a certificate's life.
 *
 * @param term - Ends when `manager` leads no more.
 */
export async function announceRecovery(
  { state }: Manager,
  trust: () => ManagerTrust,
  term: AbortSignal,
): Promise<void> {
  for (
    let waitMs = ANNOUNCE_MS_MIN;
    !term.aborted;
    waitMs = Math.min(2 * waitMs, ANNOUNCE_MS_MAX)
  ) {
    const { recovery, certificateLifeMs } = clusterOf(state);
    if (recovery === undefined || SYSTEM_CLOCK.epochMs() > recovery.atMs + certificateLifeMs)
      return;
    const rivals = possibleRivals(state);
    if (rivals.length === 0) return;
    const side = { recovery, managers: managerAddresses(state, undefined) };
    for (let at = 0; at < rivals.length && !term.aborted; at += ANNOUNCEMENTS_MAX) {
      const sent = rivals
        .slice(at, at + ANNOUNCEMENTS_MAX)
        .map((rival) =>
          new ManagerClient(rival, trust).announceRecovery(side, AbortSignal.any([term])),
        );
      await Promise.allSettled(sent); // most of these hosts are lost, or no managers
    }
    await pause(waitMs, term);
  }
}
