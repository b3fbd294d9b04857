import type { Loop, LoopStep, Scope } from '../../core/scope.ts';
import {
  managerAddress,
  managerStatusOf,
  managersOf,
  reachabilityOf,
} from '../../manager/objects/managers.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import type { ClusterState } from '../../manager/state/cluster-state.ts';
import { UNLOCK_KEY } from '../../manager/state/record-keys.ts';
import type { StoreReport } from '../../protocol/messages/host-messages.ts';
import type { StateSettings } from '../../protocol/messages/invitation.ts';
import type { BackupFacts, ClusterStore } from './cluster-store.ts';
import type { LeaderOrFollower } from './leader-or-follower.ts';

/** Interval of the work on managed etcd, such as promoting learners and clearing alarms. */
const MAINTENANCE_INTERVAL_MS = 2_000;
const BACKUP_CHECK_INTERVAL_MS = 10_000;

/** Status of a host's manager, as `weft status` shows it. */
export type ManagerCondition =
  | { readonly state: 'leading' | 'following' }
  /** The manager waits for its unlock key. */
  | { readonly state: 'locked' }
  /** The store is opening, or the leader has not admitted the manager for `reason`. */
  | { readonly state: 'starting'; readonly reason?: string }
  /** The cluster store is unavailable, or the cluster has no leader. */
  | { readonly state: 'waiting'; readonly reason: string };

/** Periodic work while the cluster store is open: etcd maintenance and automatic backups. */
export class StoreMaintenance {
  readonly #clusterStore: ClusterStore;
  readonly #running: () => LeaderOrFollower | undefined;
  readonly #loops: Readonly<Record<'members' | 'backups', Loop>>;
  #isBackupOverdue = false;

  /** @param running - Returns this host's manager, or undefined while the store is not open. */
  constructor(
    scope: Scope,
    clusterStore: ClusterStore,
    running: () => LeaderOrFollower | undefined,
  ) {
    this.#clusterStore = clusterStore;
    this.#running = running;
    const loop = (what: string, intervalMs: number, step: LoopStep): Loop =>
      scope.loop(what, step, [intervalMs, intervalMs], 'warn');
    this.#loops = {
      members: loop('maintain the members of etcd', MAINTENANCE_INTERVAL_MS, () =>
        this.#maintain(),
      ),
      backups: loop('back up the cluster’s state', BACKUP_CHECK_INTERVAL_MS, () => this.#backUp()),
    };
  }

  /** True from a failed automatic backup until the next successful one. */
  get isBackupOverdue(): boolean {
    return this.#isBackupOverdue;
  }

  /** Call after each opening of the cluster store, because the loops rest while it is closed. */
  start(): void {
    this.#loops.members.wake(MAINTENANCE_INTERVAL_MS);
    this.#loops.backups.wake();
  }

  async #maintain(): Promise<number | undefined> {
    const running = this.#running();
    if (running?.state.isShared !== true) return undefined;
    await this.#clusterStore.maintain(running.manager.isLeading);
    return MAINTENANCE_INTERVAL_MS;
  }

  /** Writes a backup if one is due. An overlapping run would delete its unfinished file. */
  async #backUp(): Promise<number | undefined> {
    const running = this.#running();
    if (running === undefined) return undefined;
    const { state } = running.manager;
    try {
      await this.#clusterStore.backUpRegularly(running.state, state.revision, backupFacts(state));
    } catch (error) {
      this.#isBackupOverdue = true;
      throw error;
    }
    this.#isBackupOverdue = false;
    return BACKUP_CHECK_INTERVAL_MS;
  }
}

/** @param secret - Needed to restore the backup. Defaults to the unlock key of autolock. */
export function backupFacts(
  state: ClusterState,
  secret: string | undefined = state.get(UNLOCK_KEY),
): BackupFacts {
  const { id: clusterId } = clusterOf(state);
  return { clusterId, ...(secret === undefined ? {} : { secret }) };
}

export function storeReport(
  settings: StateSettings,
  manager: ManagerCondition,
  running: LeaderOrFollower | undefined,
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
