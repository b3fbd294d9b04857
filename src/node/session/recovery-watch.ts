import type { Scope } from '../../core/scope.ts';
import type { Json } from '../../core/store.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import {
  type ClusterSide,
  isBefore,
  type RecoveredSide,
  recoveredSideSchema,
} from '../../protocol/recovery.ts';
import { ManagerClient } from './manager-client.ts';

/** Key under which a node gossips the last recovery that it has accepted. */
export const SIDE_KEY = 'cluster';
/** Interval between attempts to have a manager confirm a gossiped recovery. */
const RETRY_MS = 2_000;

/** Asks a manager for the last recovery and the managers. Throws without a valid answer. */
export async function readSide(manager: string, trust: () => Caller): Promise<ClusterSide> {
  return await new ManagerClient(manager, trust).call(PEER_ROUTES.RecoveryInspect, {});
}

export interface RecoveryWatchDeps {
  readonly scope: Scope;
  readonly ask: (manager: string) => Promise<ClusterSide>;
  /** Called when this host accepts a recovery, and switches to its managers. */
  readonly onFollow: (side: RecoveredSide) => Promise<void>;
  /** Defaults to {@link RETRY_MS}. */
  readonly retryMs?: number;
}

/**
 * Tracker of the latest recovery (`--force-new-cluster` or `--restore`). Any host with the gossip
 * keys could forge one, so it counts only once a manager with a certificate confirms it.
 */
export class RecoveryWatch {
  readonly #deps: RecoveryWatchDeps;
  #followed: RecoveredSide | undefined;
  /** Gossiped recoveries by node ID. BOUNDED by the gossip members and the managers. */
  readonly #announced = new Map<string, RecoveredSide>();
  readonly #scope: Scope;
  #isAsking = false;

  constructor(deps: RecoveryWatchDeps, followed: RecoveredSide | undefined) {
    this.#deps = deps;
    this.#scope = deps.scope.child();
    this.#followed = followed;
  }

  /** Last recovery that this host accepted, with the recovered cluster's managers. */
  get followed(): RecoveredSide | undefined {
    return this.#followed;
  }

  /** IDs of the nodes that have announced a cluster recovery by gossip. */
  get announcers(): readonly string[] {
    return [...this.#announced.keys()];
  }

  /** Switches to a recovery that is newer than the followed one. Never rejects. */
  async follow(side: RecoveredSide): Promise<void> {
    if (!isBefore(this.#followed?.recovery, side.recovery)) return;
    this.#followed = side;
    await this.#deps.onFollow(side).catch((error: unknown) => {
      this.#scope.log.error({ error: String(error) }, 'cannot switch to the recovered cluster');
    });
  }

  /** Starts verifying an announcement. Undefined means that it or its node is gone. */
  receiveAnnouncement(nodeId: string, announced: Json | undefined): void {
    const side =
      announced === undefined ? undefined : recoveredSideSchema.safeParse(announced).data;
    if (side === undefined) this.#announced.delete(nodeId);
    else this.#announced.set(nodeId, side);
    if (!this.#isAsking) void this.#confirm();
  }

  close(): void {
    void this.#scope.close();
  }

  /** Newest gossiped recovery, if it is newer than the followed one. */
  get #unconfirmed(): RecoveredSide | undefined {
    let found: RecoveredSide | undefined;
    for (const side of this.#announced.values()) {
      if (isBefore((found ?? this.#followed)?.recovery, side.recovery)) found = side;
    }
    return found;
  }

  /** Retries until a manager confirms the gossiped recovery. Never rejects. */
  async #confirm(): Promise<void> {
    const { retryMs = RETRY_MS } = this.#deps;
    this.#isAsking = true;
    let reported = '';
    for (let side = this.#unconfirmed; side !== undefined; side = this.#unconfirmed) {
      const confirmed = await this.#askAll(side.managers);
      if (this.#scope.isClosed) return;
      if (confirmed !== undefined) {
        await this.follow(confirmed);
        continue;
      }
      const { managers, recovery } = side;
      if (reported !== recovery.id) {
        this.#scope.log.warn(
          { managers },
          'nodes follow a recovered cluster, but no manager of it confirms that',
        );
      }
      reported = recovery.id;
      await this.#scope.pause(retryMs);
    }
    this.#isAsking = false;
  }

  async #askAll(managers: readonly string[]): Promise<RecoveredSide | undefined> {
    for (const manager of managers) {
      const side = await this.#deps.ask(manager).catch(() => undefined);
      const { recovery, managers: current = [] } = side ?? {};
      const isLater = isBefore(this.#followed?.recovery, recovery);
      if (recovery !== undefined && isLater) return { recovery, managers: current };
      if (this.#scope.isClosed) break;
    }
    return undefined;
  }
}

/** Returns the command that undoes a recovery from a backup of the earlier state. */
export function undoAdvice(backup: string): string {
  return `on a host outside the cluster, with a copy of the backup: weft init --force-new-cluster --restore ${backup}`;
}
