import type { Log } from '../../core/capabilities.ts';
import {
  type ManagerStatus,
  managerAddress,
  managerStatusOf,
  managersOf,
  reachabilityOf,
} from '../../manager/objects/managers.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import type { ClusterState } from '../../manager/state/cluster-state.ts';
import { UNLOCK_KEY } from '../../manager/state/record-keys.ts';
import type { BackupFacts, ClusterStore } from './cluster-store.ts';
import type { StateSettings } from './manager-files.ts';
import type { RunningManager } from './manager-lifecycle.ts';

/**
 * Interval between maintenance runs on the etcd that weft manages, such as promoting learners and
 * clearing space alarms.
 */
const MAINTENANCE_INTERVAL_MS = 2_000;
/** Interval between checks whether an automatic backup is due. */
const BACKUP_CHECK_INTERVAL_MS = 10_000;

/** Status of a host's manager, as `weft status` shows it. */
export type ManagerCondition =
  | { readonly state: 'leading' | 'following' }
  /** The manager waits for its unlock key. */
  | { readonly state: 'locked' }
  /**
   * The manager is opening the cluster store, or waits for the leader to admit it. `reason` is the
   * leader's last refusal.
   */
  | { readonly state: 'starting'; readonly reason?: string }
  /** The cluster store is unavailable, or the cluster has no leader. */
  | { readonly state: 'waiting'; readonly reason: string };

/** Response of `GET /weft/store`: the location of the cluster store and the list of managers. */
export interface StoreReport {
  readonly kind: StateSettings['kind'];
  /** Endpoints of an external etcd. */
  readonly endpoints?: readonly string[];
  readonly prefix?: string;
  /** Status of this host's manager, such as leading, following or locked. */
  readonly manager: ManagerCondition;
  /** Managers of the cluster, as this host's manager knows them. */
  readonly managers: readonly ManagerReport[];
}

export interface ManagerReport {
  readonly id: string;
  readonly hostname: string;
  /** Address of the manager port, as `host:port`. */
  readonly address: string;
  readonly isLeader: boolean;
  /** Reachability of the manager from the leader. `unknown` while the cluster has no leader. */
  readonly reachability: 'reachable' | 'unreachable' | 'unknown';
  readonly state: ManagerStatus;
}

/**
 * Periodic work of a manager while the cluster store is open: etcd maintenance and automatic
 * backups.
 */
export class StoreMaintenance {
  readonly #clusterStore: ClusterStore;
  readonly #running: () => RunningManager | undefined;
  readonly #log: Log;
  #timers: readonly NodeJS.Timeout[] = [];
  #isMaintaining = false;
  #isBackingUp = false;
  #isBackupOverdue = false;

  /**
   * @param running - Returns this host's manager, or undefined while the cluster store is not open.
   */
  constructor(clusterStore: ClusterStore, running: () => RunningManager | undefined, log: Log) {
    this.#clusterStore = clusterStore;
    this.#running = running;
    this.#log = log;
  }

  /** True from a failed automatic backup until the next successful one. */
  get isBackupOverdue(): boolean {
    return this.#isBackupOverdue;
  }

  /** Starts the timers for etcd maintenance and automatic backups, unless they already run. */
  start(): void {
    if (this.#timers.length > 0) return;
    this.#timers = [
      setInterval(() => void this.#maintain(), MAINTENANCE_INTERVAL_MS),
      setInterval(() => void this.#backUp(), BACKUP_CHECK_INTERVAL_MS),
    ];
    void this.#backUp();
  }

  stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
    this.#timers = [];
  }

  async #maintain(): Promise<void> {
    const running = this.#running();
    if (running?.state.isShared !== true || this.#isMaintaining) return;
    this.#isMaintaining = true;
    try {
      await this.#clusterStore.maintain(running.manager.isLeading);
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'cannot maintain the members of etcd');
    } finally {
      this.#isMaintaining = false;
    }
  }

  /** Writes an automatic backup if one is due. Every manager keeps its own backups. */
  async #backUp(): Promise<void> {
    const running = this.#running();
    if (running === undefined || this.#isBackingUp) return;
    const { manager, state } = running;
    this.#isBackingUp = true; // A second run would delete the first one's unfinished file.
    try {
      await this.#clusterStore.backUpRegularly(
        state,
        manager.state.revision,
        backupFacts(manager.state),
      );
      this.#isBackupOverdue = false;
    } catch (error) {
      this.#isBackupOverdue = true;
      this.#log.warn({ error: String(error) }, 'cannot back up the cluster’s state');
    } finally {
      this.#isBackingUp = false;
    }
  }
}

/**
 * Returns the cluster ID and the secret for a backup.
 *
 * @param secret - Secret needed to restore the backup. Defaults to the unlock key if autolock is
 *   on.
 */
export function backupFacts(
  state: ClusterState,
  secret: string | undefined = state.get(UNLOCK_KEY),
): BackupFacts {
  const { id: clusterId } = clusterOf(state);
  return { clusterId, ...(secret === undefined ? {} : { secret }) };
}

/**
 * Builds the response of `GET /weft/store`.
 *
 * @param running - This host's manager; undefined while the cluster store is not open.
 */
export function storeReport(
  settings: StateSettings,
  manager: ManagerCondition,
  running: RunningManager | undefined,
): StoreReport {
  const leaderId = running?.election?.leader?.nodeId;
  const managers = running === undefined ? [] : managersOf(running.manager.state);
  return {
    kind: settings.kind,
    ...(settings.kind === 'etcd' && { endpoints: settings.endpoints, prefix: settings.prefix }),
    manager,
    managers: managers.map((node) => ({
      id: node.id,
      hostname: node.description.hostname,
      address: managerAddress(node),
      isLeader: node.id === leaderId,
      reachability: reachabilityOf(managerStatusOf(node, leaderId)),
      state: managerStatusOf(node, leaderId),
    })),
  };
}
