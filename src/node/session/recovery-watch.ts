import type { Log } from '../../core/capabilities.ts';
import type { Json } from '../../core/store.ts';
import { ManagerClient, type ManagerTrust } from '../../io/manager-client.ts';
import {
  type ClusterSide,
  clusterSideSchema,
  isBefore,
  type RecoveredSide,
  recoveredSideSchema,
} from '../../manager/protocol/recovery.ts';
import { pause } from '../common/pause.ts';

/** Key of the gossip entry in which a node announces the recovered cluster that it follows. */
export const SIDE_KEY = 'cluster';
/** Interval between attempts to reach the managers of an announced cluster. */
const RETRY_MS = 2_000;

/**
 * Requests the latest recovery and the list of managers from a manager.
 *
 * @throws {HttpError} if the request fails
 * @throws {ZodError} if the response is malformed
 */
export async function readSide(manager: string, trust: () => ManagerTrust): Promise<ClusterSide> {
  return clusterSideSchema.parse(await new ManagerClient(manager, trust).recovery());
}

export interface RecoveryWatchDeps {
  readonly log: Log;
  /** Requests the latest recovery and the list of managers from a manager. See {@link readSide}. */
  readonly ask: (manager: string) => Promise<ClusterSide>;
  /** Called when this host switches to a recovered cluster. */
  readonly onFollow: (side: RecoveredSide) => Promise<void>;
  /** Interval between attempts to reach managers. Defaults to {@link RETRY_MS}. */
  readonly retryMs?: number;
}

/**
 * Tracker of the most recently recovered cluster. Nodes announce by gossip which recovered cluster
 * they follow. Any host with the gossip keys could forge an announcement. A recovery therefore
 * counts only after a manager with a cluster certificate confirms it.
 */
export class RecoveryWatch {
  readonly #deps: RecoveryWatchDeps;
  #followed: RecoveredSide | undefined;
  /**
   * Recovered cluster that each node announces, by node ID. The map is BOUNDED by the gossip
   * members and the managers.
   */
  readonly #announced = new Map<string, RecoveredSide>();
  readonly #stop = new AbortController();
  #isAsking = false;

  /**
   * @param followed - Recovered cluster that this host followed last; undefined if there was no
   *   recovery.
   */
  constructor(deps: RecoveryWatchDeps, followed: RecoveredSide | undefined) {
    this.#deps = deps;
    this.#followed = followed;
  }

  /** Recovered cluster that this host follows. Undefined if this host knows of no recovery. */
  get followed(): RecoveredSide | undefined {
    return this.#followed;
  }

  /** IDs of the nodes that announce a recovered cluster. */
  get announcers(): readonly string[] {
    return [...this.#announced.keys()];
  }

  /**
   * Switches to a recovered cluster if its recovery is newer than that of this host's current
   * cluster. Never rejects.
   */
  async follow(side: RecoveredSide): Promise<void> {
    if (!isBefore(this.#followed?.recovery, side.recovery)) return;
    this.#followed = side;
    await this.#deps.onFollow(side).catch((error: unknown) => {
      this.#deps.log.error({ error: String(error) }, 'cannot switch to the recovered cluster');
    });
  }

  /**
   * Records a node's announcement and starts verifying it. Undefined means that the node is gone or
   * withdrew its announcement.
   */
  receiveAnnouncement(nodeId: string, announced: Json | undefined): void {
    const side = recoveredSideSchema.safeParse(announced).data;
    if (side === undefined) this.#announced.delete(nodeId);
    else this.#announced.set(nodeId, side);
    if (!this.#isAsking) void this.#confirm();
  }

  close(): void {
    this.#stop.abort();
  }

  /**
   * Most recently recovered cluster that any node announces. Undefined unless that cluster is newer
   * than this host's current cluster.
   */
  get #unconfirmed(): RecoveredSide | undefined {
    let found: RecoveredSide | undefined;
    for (const side of this.#announced.values()) {
      if (isBefore((found ?? this.#followed)?.recovery, side.recovery)) found = side;
    }
    return found;
  }

  /**
   * Queries the managers of the announced cluster until a manager confirms the recovery. Never
   * rejects.
   */
  async #confirm(): Promise<void> {
    const { log, retryMs = RETRY_MS } = this.#deps;
    const { signal } = this.#stop;
    this.#isAsking = true;
    let reported = '';
    for (let side = this.#unconfirmed; side !== undefined; side = this.#unconfirmed) {
      const confirmed = await this.#askAll(side.managers);
      if (signal.aborted) return;
      if (confirmed !== undefined) {
        await this.follow(confirmed);
        continue;
      }
      const { managers, recovery } = side;
      if (reported !== recovery.id) {
        log.warn(
          { managers },
          'nodes follow a recovered cluster, but no manager of it confirms that',
        );
      }
      reported = recovery.id;
      await pause(retryMs, signal);
    }
    this.#isAsking = false;
  }

  async #askAll(managers: readonly string[]): Promise<RecoveredSide | undefined> {
    for (const manager of managers) {
      const side = await this.#deps.ask(manager).catch(() => undefined);
      const { recovery, managers: current = [] } = side ?? {};
      const isLater = isBefore(this.#followed?.recovery, recovery);
      if (recovery !== undefined && isLater) return { recovery, managers: current };
      if (this.#stop.signal.aborted) break;
    }
    return undefined;
  }
}

/**
 * Returns the command that replaces the recovered cluster with the backup of a superseded state.
 */
export function undoAdvice(backup: string): string {
  return `on a host outside the cluster, with a copy of the backup: weft init --force-new-cluster --restore ${backup}`;
}
