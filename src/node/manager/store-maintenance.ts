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

/** How often a manager looks after etcd's members. */
const TEND_MS = 2_000;
/** Interval at which a manager looks whether a backup is due. */
const BACKUP_MS = 10_000;

/** What a manager does for the cluster's state from time to time, while it has it. */
export class StoreMaintenance {
  readonly #source: ClusterStore;
  readonly #running: () => RunningManager | undefined;
  readonly #log: Log;
  #timers: readonly NodeJS.Timeout[] = [];
  #isTending = false;

  /** @param running - This host's manager; undefined while it does not have the state. */
  constructor(source: ClusterStore, running: () => RunningManager | undefined, log: Log) {
    this.#source = source;
    this.#running = running;
    this.#log = log;
  }

  /** Does nothing if it has begun. */
  start(): void {
    if (this.#timers.length > 0) return;
    this.#timers = [
      setInterval(() => void this.#tend(), TEND_MS),
      setInterval(() => void this.#backUp(), BACKUP_MS),
    ];
    void this.#backUp();
  }

  stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
    this.#timers = [];
  }

  async #tend(): Promise<void> {
    const running = this.#running();
    if (running?.state.isShared !== true || this.#isTending) return;
    this.#isTending = true;
    try {
      await this.#source.tend(running.manager.isLeading);
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'cannot look after the members of etcd');
    } finally {
      this.#isTending = false;
    }
  }

  /** Each manager has backups of its own. */
  async #backUp(): Promise<void> {
    const running = this.#running();
    if (running === undefined) return;
    const { manager, state } = running;
    try {
      await this.#source.backUpRegularly(state, manager.state.revision, backupFacts(manager.state));
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'cannot back up the cluster’s state');
    }
  }
}

/** @param secret - By default what managers are locked by, if they are. */
export function backupFacts(
  state: ClusterState,
  secret: string | undefined = state.get(UNLOCK_KEY),
): BackupFacts {
  const { id: clusterId } = clusterOf(state);
  return { clusterId, ...(secret === undefined ? {} : { secret }) };
}

/** What a host's manager does. */
export type ManagerCondition =
  | { readonly state: 'leading' | 'following' }
  /** It needs an unlock key. */
  | { readonly state: 'locked' }
  /** The manager opens the state, or waits to be let in. `reason` is the last refusal. */
  | { readonly state: 'starting'; readonly reason?: string }
  /** There is no state, or nobody who may change it. */
  | { readonly state: 'waiting'; readonly reason: string };

/** Where a cluster's state is, and who its managers are: `GET /weft/store`. */
export interface StoreReport {
  readonly kind: StateSettings['kind'];
  /** Of etcd that others run. */
  readonly endpoints?: readonly string[];
  readonly prefix?: string;
  /** This host's. */
  readonly manager: ManagerCondition;
  /** As far as this host's manager knows. */
  readonly managers: readonly ManagerReport[];
}

export interface ManagerReport {
  readonly id: string;
  readonly hostname: string;
  /** `host:port`. */
  readonly address: string;
  readonly isLeader: boolean;
  /** As the leader sees it; unknown without one. */
  readonly reachability: 'reachable' | 'unreachable' | 'unknown';
  readonly state: ManagerStatus;
}

/** @param running - Undefined while the manager has no state. */
export function storeReport(
  settings: StateSettings,
  manager: ManagerCondition,
  running: RunningManager | undefined,
): StoreReport {
  const leaderId = running?.terms?.leader?.nodeId;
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
