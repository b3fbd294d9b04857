import { formatHostPort } from '../../core/net/ip.ts';
import { HttpError } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { within } from '../../io/system.ts';
import { lostChanges } from '../../manager/objects/lost-changes.ts';
import { managerAddresses } from '../../manager/objects/managers.ts';
import { clusterOf } from '../../manager/state/cluster.ts';
import { ClusterState } from '../../manager/state/cluster-state.ts';
import { LocalApiError } from '../../node/common/local-api-error.ts';
import { ManagerRequests } from '../../node/session/manager-requests.ts';
import { readSide, undoAdvice } from '../../node/session/recovery-watch.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import {
  describeRecovery,
  type Inventory,
  isBefore,
  type RecoveredSide,
} from '../../protocol/recovery.ts';
import type { ClusterStore } from './cluster-store.ts';
import type { ManagerServerOptions } from './leader-or-follower.ts';
import type { ManagerFiles } from './manager-files.ts';
import type { ManagerStarter } from './manager-starter.ts';
import { backupFacts } from './store-maintenance.ts';

const INTERRUPTED =
  'this manager has stopped: "weft init --force-new-cluster" did not finish on this host. Run the command again';

/** Timeout for the managers that a backup lists. Lost managers never respond. */
const ANSWER_TIMEOUT_MS = 3_000;

/** Status from an older leader, which lacks the route `RecoveryInspect`. */
const UNKNOWN_PATH = 404;

export interface ManagerRecoveryDeps {
  readonly options: ManagerServerOptions;
  readonly files: ManagerFiles;
  readonly clusterStore: ClusterStore;
  readonly starter: ManagerStarter;
}

/** Runs `--force-new-cluster`, and stops this manager after a recovery on another host. */
export class ManagerRecovery {
  readonly #deps: ManagerRecoveryDeps;
  #isForcing = false;
  #isSuperseded = false;
  /** Backup of a state that another host's recovery made obsolete. True on success. */
  #saved: Promise<boolean> | undefined;

  constructor(deps: ManagerRecoveryDeps) {
    this.#deps = deps;
  }

  /** True during `--force-new-cluster`. The manager must not lead before it is recorded. */
  get isForcing(): boolean {
    return this.#isForcing;
  }

  /** True if this manager has stopped because another host recovered the cluster. */
  get isSuperseded(): boolean {
    return this.#isSuperseded;
  }

  /** Last recovery that this host knows of, if it is newer than this manager's state. */
  get rival(): RecoveredSide | undefined {
    const { options, starter } = this.#deps;
    const side = options.recovery()?.watch.followed;
    const own = starter.running && clusterOf(starter.running.manager.state).recovery;
    return isBefore(own, side?.recovery) ? side : undefined;
  }

  /** Halts and returns true if marker files show an obsolete state or an unfinished recovery. */
  async loadSaved(): Promise<boolean> {
    const { files, starter } = this.#deps;
    const side = await files.superseded.read().catch(() => undefined);
    const forcing = await files.forcing.read().catch(() => ({}));
    if (side === undefined && forcing === undefined) return false;
    this.#isSuperseded = side !== undefined;
    await starter.halt(side === undefined ? INTERRUPTED : supersededBy(side));
    return true;
  }

  /** Makes this host the only manager, and records a recovery that overrides earlier ones. */
  async force(nodeId: string): Promise<RecoveredSide> {
    const { options, files, clusterStore, starter } = this.#deps;
    const hasMember = (await files.settings()).kind === 'members';
    // Write a marker file, so that this manager does not lead after an interrupted
    // `--force-new-cluster`. Its etcd member may already have a quorum by itself then.
    if (hasMember) await files.forcing.write({});
    this.#isForcing = true;
    try {
      await this.#saved;
      this.#saved = undefined;
      await starter.pause(() => clusterStore.forceNew());
      const { manager } = starter.required();
      const recovery = await manager.recover({
        kind: 'force',
        hostname: options.hostname,
        revision: manager.state.revision,
        nodeId,
        known: options.recovery()?.watch.followed?.recovery,
      });
      await files.superseded.remove();
      await files.forcing.remove();
      this.#isSuperseded = false;
      return { recovery, managers: managerAddresses(manager.state, nodeId) };
    } catch (error) {
      if (hasMember) await starter.halt(INTERRUPTED);
      throw error;
    } finally {
      this.#isForcing = false;
    }
  }

  /** Stops this manager if another host has recovered from another copy. Never rejects. */
  async check(): Promise<void> {
    const { options, files, starter } = this.#deps;
    if (this.rival === undefined || this.#isForcing) return;
    // This host may itself be a manager of the recovered cluster.
    const address = formatHostPort(options.advertiseAddress, options.listen.port);
    if (starter.running === undefined && this.rival.managers.includes(address))
      await starter.waitUntilReady();
    if ((await files.settings().catch(() => undefined))?.kind === 'etcd') {
      // With an external etcd, `--force-new-cluster` on another host writes to the same store as
      // this manager. Catch up with the store before treating this manager's state as obsolete.
      if (starter.running === undefined) return;
      await starter.running.proxy?.isCurrent();
    }
    const { rival } = this;
    if (rival === undefined || this.#isForcing || starter.retirement.aborted) return;
    await this.supersede(rival);
  }

  /**
   * Stops this manager and backs up its cluster state, which another host's recovery made obsolete.
   * Repeated calls share one backup.
   *
   * @returns false if the backup failed, so that the state files are the only copy
   */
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

  /** Waits until any running backup of this manager's obsolete cluster state has finished. */
  async settled(): Promise<void> {
    await this.#saved;
  }

  async #stopAndSave(side: RecoveredSide): Promise<void> {
    const { options, files, clusterStore, starter } = this.#deps;
    options.log.error({}, supersededBy(side));
    await starter.halt(supersededBy(side));
    await files.superseded.write(side);
    const inventory = this.#inventory(side);
    try {
      await clusterStore.forceNew(); // Reading the obsolete cluster state needs an etcd quorum, which may be lost.
      await this.#save(await inventory);
    } finally {
      await clusterStore.stop();
    }
  }

  async #save(inventory: Inventory): Promise<void> {
    const { options, clusterStore } = this.#deps;
    const state = await clusterStore.open();
    const view = new ClusterState(state.store);
    try {
      await view.start();
      const lost = lostChanges(view, inventory);
      const backup = await clusterStore.backUpOutdated(state, backupFacts(view));
      options.log.warn(
        { backup, lost, advice: undoAdvice(backup) },
        'the recovered cluster does not have these changes of this manager',
      );
      await options.recovery()?.recordLosses({ backup, changes: lost });
    } finally {
      view.stop();
      await state.close();
    }
  }

  /** Fetches the recovered cluster's objects. After a failure, lost deletions go unreported. */
  async #inventory({ recovery, managers }: RecoveredSide): Promise<Inventory> {
    const { trust, log } = this.#deps.options;
    try {
      const requests = new ManagerRequests({ trust, managers: () => managers });
      return await requests.call(PEER_ROUTES.RecoveryInventory, {});
    } catch (error) {
      log.warn(
        { error: String(error) },
        'cannot list the removals that the recovered cluster lacks',
      );
      return { recoveries: [recovery], objects: [] };
    }
  }
}

function supersededBy({ recovery, managers }: RecoveredSide): string {
  return (
    `this manager has stopped: the cluster was ${describeRecovery(recovery)}, ` +
    `and is managed at ${managers.join(', ')}. "weft node promote" there makes this host a manager again`
  );
}

/**
 * Checks that a cluster has no leader before a backup replaces the cluster.
 *
 * @param managers - `host:port` of the managers that the backup lists.
 * @throws {LocalApiError} if one of the managers leads or can reach a leader
 */
export async function requireNoLeader(managers: readonly string[], trust: Caller): Promise<void> {
  const answers = managers.map(async (manager) => {
    const side = await readSide(manager, () => trust).catch((error: unknown) => {
      const status = error instanceof HttpError && error.detail.code === 'STATUS';
      if (!status || error.detail.status !== UNKNOWN_PATH) throw error;
    });
    // Any manager may answer first. Its list starts with the leader.
    return side?.managers[0] ?? manager;
  });
  const manager = await within(
    ANSWER_TIMEOUT_MS,
    Promise.any(answers).catch(() => undefined),
  );
  if (manager === undefined) return;
  throw new LocalApiError(
    409,
    `Cannot restore the cluster: it is still managed at ${manager}. Stop the agents of its managers first. ` +
      'Or add --force-new-cluster: the restored cluster takes its place then, and tasks that started after the backup end.',
  );
}
