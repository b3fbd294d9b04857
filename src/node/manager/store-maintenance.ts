import type { Log } from '../../core/capabilities.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import type { ClusterState } from '../../manager/state/cluster-state.ts';
import { UNLOCK_KEY } from '../../manager/state/record-keys.ts';
import type { BackupFacts, ClusterStore } from './cluster-store.ts';
import type { RunningManager } from './running-manager.ts';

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
