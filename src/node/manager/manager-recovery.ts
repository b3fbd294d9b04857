import { formatHostPort } from '../../core/ip.ts';
import {
  type Inventory,
  inventorySchema,
  lostChanges,
} from '../../manager/objects/lost-changes.ts';
import { managerAddresses } from '../../manager/objects/managers.ts';
import { describeRecovery, isBefore, type RecoveredSide } from '../../manager/protocol/recovery.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import { ClusterState } from '../../manager/state/cluster-state.ts';
import { undoAdvice } from '../node-recovery.ts';
import { ManagerRequests } from '../session/manager-requests.ts';
import type { ClusterStore } from './cluster-store.ts';
import type { ManagerFiles } from './manager-files.ts';
import type { ManagerHostOptions, ManagerLifecycle } from './manager-lifecycle.ts';
import { backupFacts } from './store-maintenance.ts';

const INTERRUPTED =
  'this manager has stopped: "weft init --force-new-cluster" did not finish on this host. Run the command again';

/** Parts of a host's manager that a {@link ManagerRecovery} needs. */
export interface ManagerRecoveryDeps {
  readonly options: ManagerHostOptions;
  readonly home: ManagerFiles;
  readonly source: ClusterStore;
  readonly state: ManagerLifecycle;
}

/** Forces a new cluster from this host's state, and stops this host's manager when a recovery supersedes that state. */
export class ManagerRecovery {
  readonly #deps: ManagerRecoveryDeps;
  #isForcing = false;
  #isSuperseded = false;
  /** Settles when a superseded state is saved. */
  #saved: Promise<boolean> | undefined;

  constructor(deps: ManagerRecoveryDeps) {
    this.#deps = deps;
  }

  /** True while the state is being forced. The manager must not lead before the state records the recovery. */
  get isForcing(): boolean {
    return this.#isForcing;
  }

  /** True if this manager has stopped in favour of a recovered cluster. */
  get isSuperseded(): boolean {
    return this.#isSuperseded;
  }

  /** The recovered cluster that this host follows, unless this manager has the state of that cluster open. */
  get rival(): RecoveredSide | undefined {
    const { options, state } = this.#deps;
    const side = options.recovery()?.watch.followed;
    const own = state.running && clusterOf(state.running.manager.state).recovery;
    return isBefore(own, side?.recovery) ? side : undefined;
  }

  /** Halts the manager if an earlier agent has noted that the state must not lead. @returns true if so */
  async recall(): Promise<boolean> {
    const { home, state } = this.#deps;
    const side = await home.superseded.read().catch(() => undefined);
    const forcing = await home.forcing.read().catch(() => ({}));
    if (side === undefined && forcing === undefined) return false;
    this.#isSuperseded = side !== undefined;
    await state.halt(side === undefined ? INTERRUPTED : supersededBy(side));
    return true;
  }

  /** Makes this manager the only one, and its state the latest one. @returns the forced cluster */
  async force(nodeId: string): Promise<RecoveredSide> {
    const { options, home, source, state } = this.#deps;
    const hasMember = (await home.settings()).kind === 'members';
    // A forced member of etcd has a quorum of its own. Without a recorded recovery it would lead unnoticed.
    if (hasMember) await home.forcing.write({});
    this.#isForcing = true;
    try {
      await this.#saved;
      this.#saved = undefined;
      await state.pause(() => source.forceNew());
      const { manager } = state.required();
      const recovery = await manager.recover({
        kind: 'force',
        hostname: options.hostname,
        revision: manager.state.revision,
        nodeId,
        known: options.recovery()?.watch.followed?.recovery,
      });
      await home.superseded.remove();
      await home.forcing.remove();
      this.#isSuperseded = false;
      return { recovery, managers: managerAddresses(manager.state, nodeId) };
    } catch (error) {
      if (hasMember) await state.halt(INTERRUPTED);
      throw error;
    } finally {
      this.#isForcing = false;
    }
  }

  /** Stops managing if this host follows a cluster that was recovered from another state. Never rejects. */
  async check(): Promise<void> {
    const { options, home, state } = this.#deps;
    if (this.rival === undefined || this.#isForcing) return;
    // A manager of the recovered cluster itself may be opening the state.
    const address = formatHostPort(options.advertiseAddress, options.listen.port);
    if (state.running === undefined && this.rival.managers.includes(address)) await state.arrived();
    if ((await home.settings().catch(() => undefined))?.kind === 'etcd') {
      // A forced cluster keeps its external etcd, so the recovery may be in this very state.
      if (state.running === undefined) return;
      await state.running.relay?.isCurrent();
    }
    const { rival } = this;
    if (rival === undefined || this.#isForcing || state.retirement.aborted) return;
    await this.supersede(rival);
  }

  /** Stops managing, and saves the state in a backup, once. @returns false if the files are the only copy */
  async supersede(side: RecoveredSide): Promise<boolean> {
    this.#isSuperseded = true;
    this.#saved ??= this.#stopAndSave(side).then(
      () => true,
      (error: unknown) => {
        const { log } = this.#deps.options;
        log.warn({ error: String(error) }, 'cannot back up the superseded state');
        return false;
      },
    );
    return await this.#saved;
  }

  /** Waits until no backup of a superseded state is under way. */
  async settled(): Promise<void> {
    await this.#saved;
  }

  async #stopAndSave(side: RecoveredSide): Promise<void> {
    const { options, home, source, state } = this.#deps;
    options.log.error({}, supersededBy(side));
    await state.halt(supersededBy(side));
    await home.superseded.write(side);
    const inventory = this.#inventory(side);
    try {
      await source.forceNew(); // too few of the other managers may be left to read anything
      await this.#save(await inventory);
    } finally {
      await source.stop();
    }
  }

  async #save(inventory: Inventory): Promise<void> {
    const { options, source } = this.#deps;
    const state = await source.open();
    const view = new ClusterState(state.store);
    try {
      await view.start();
      const lost = lostChanges(view, inventory);
      const backup = await source.backUpOutdated(state, backupFacts(view));
      options.log.warn(
        { backup, lost, advice: undoAdvice(backup) },
        'the recovered cluster does not have these changes of this manager',
      );
      await options.recovery()?.noteLosses({ backup, changes: lost });
    } finally {
      view.stop();
      await state.close();
    }
  }

  /** Asks the recovered cluster for its objects. Without an answer, lost removals stay unlisted. */
  async #inventory({ recovery, managers }: RecoveredSide): Promise<Inventory> {
    const { trust, log } = this.#deps.options;
    try {
      const requests = new ManagerRequests({ trust, managers: () => managers });
      return inventorySchema.parse(await requests.inventory());
    } catch (error) {
      log.warn(
        { error: String(error) },
        'cannot list the removals that the recovered cluster lacks',
      );
      return { recoveries: [recovery], objects: [] };
    }
  }
}

/** Says why a manager has stopped, and which command makes the host a manager again. */
function supersededBy({ recovery, managers }: RecoveredSide): string {
  return (
    `this manager has stopped: the cluster was ${describeRecovery(recovery)}, ` +
    `and is managed at ${managers.join(', ')}. "weft node promote" there makes this host a manager again`
  );
}
