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

/** Key of the gossip entry by which a node announces the recovered cluster that the node follows. */
export const SIDE_KEY = 'cluster';
/** Interval between two attempts to reach the managers of an announced cluster. */
const RETRY_MS = 2_000;

/** Asks a manager which cluster it manages. @throws {HttpError} {ZodError} */
export async function readSide(manager: string, trust: () => ManagerTrust): Promise<ClusterSide> {
  return clusterSideSchema.parse(await new ManagerClient(manager, trust).recovery());
}

/** Functions that a {@link RecoveryWatch} needs. */
export interface RecoveryWatchDeps {
  readonly log: Log;
  /** Asks a manager which cluster it manages: see {@link readSide}. */
  readonly ask: (manager: string) => Promise<ClusterSide>;
  /** Acts on a cluster that this host follows from now on in place of the one before the recovery. */
  readonly onFollow: (side: RecoveredSide) => Promise<void>;
  /** Interval between two attempts to reach managers; {@link RETRY_MS} if absent. */
  readonly retryMs?: number;
}

/**
 * Follows the cluster that was recovered last. The nodes announce by gossip which recovered cluster they follow. A host
 * with the keys of gossip may forge that, so a recovery counts when a manager with a certificate of the cluster confirms
 * the recovery.
 */
export class RecoveryWatch {
  readonly #deps: RecoveryWatchDeps;
  #followed: RecoveredSide | undefined;
  /** Announced clusters by node id. BOUNDED by the members of gossip and the managers. */
  readonly #announced = new Map<string, RecoveredSide>();
  readonly #stop = new AbortController();
  #isAsking = false;

  /** @param followed - Recovered cluster that this host followed last; undefined if there was no recovery. */
  constructor(deps: RecoveryWatchDeps, followed: RecoveredSide | undefined) {
    this.#deps = deps;
    this.#followed = followed;
  }

  /** The recovered cluster that this host follows; undefined if this host knows of no recovery. */
  get followed(): RecoveredSide | undefined {
    return this.#followed;
  }

  /** Ids of the nodes that announce a recovered cluster. */
  get announcers(): readonly string[] {
    return [...this.#announced.keys()];
  }

  /** Follows a cluster if its recovery is later than the known one. Never rejects. */
  async follow(side: RecoveredSide): Promise<void> {
    if (!isBefore(this.#followed?.recovery, side.recovery)) return;
    this.#followed = side;
    await this.#deps.onFollow(side).catch((error: unknown) => {
      this.#deps.log.error({ error: String(error) }, 'cannot change over to the recovered cluster');
    });
  }

  /** Takes a node's announcement; undefined if the node is gone or announces nothing any more. */
  hear(nodeId: string, announced: Json | undefined): void {
    const side = recoveredSideSchema.safeParse(announced).data;
    if (side === undefined) this.#announced.delete(nodeId);
    else this.#announced.set(nodeId, side);
    if (!this.#isAsking) void this.#confirm();
  }

  close(): void {
    this.#stop.abort();
  }

  /** The announced cluster with the latest recovery, if that is later than the known one. */
  get #unconfirmed(): RecoveredSide | undefined {
    let found: RecoveredSide | undefined;
    for (const side of this.#announced.values()) {
      if (isBefore((found ?? this.#followed)?.recovery, side.recovery)) found = side;
    }
    return found;
  }

  /** Asks the managers of the announced cluster until one of them confirms the recovery. Never rejects. */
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
