import type { Log } from '../core/capabilities.ts';
import { FEATURES } from '../features/feature-list.ts';
import { FileError } from '../io/file-error.ts';
import { FdStore } from '../io/linux/fd-store.ts';
import { SYSTEM_CLOCK } from '../io/system.ts';
import { CLUSTER_KEY, UNLOCK_KEY } from '../manager/state/record-keys.ts';
import type { ClusterRecord } from '../manager/state/records.ts';
import { LocalApiError } from '../node/common/local-api-error.ts';
import type { NodeFiles } from '../node/files/node-files.ts';
import { removeFastPath } from '../node/underlay/fast-path.ts';
import { ProcessRuntime } from '../runtime/process-runtime.ts';
import { eraseMember } from '../store/etcd/etcd-member.ts';
import { MemberProcess } from '../store/etcd/member-process.ts';
import { RotatingBackups } from '../store/rotating-backups.ts';
import type { HostOptions } from './host-options.ts';
import { ManagerFiles, restoreAdvice } from './manager/manager-files.ts';
import { fileState } from './manager/store-connection.ts';

/** Reason why a host is not in a cluster although its state directory holds files of one. */
export interface Obstacle {
  /** Message for the operator that names the faulty file and the remedy. */
  readonly message: string;
  /** Operations that leftover files forbid. A former worker has none, as it may simply rejoin. */
  readonly forbids: 'nothing' | 'replacement' | 'changes';
}

type OrphanOptions = Pick<HostOptions, 'stateDirectory' | 'runDirectory' | 'netnsPrefix'>;

/** Maximum number of cluster state backups kept on a host whose node identity file is lost. */
const BACKUPS_KEPT = 24;

/** Cluster state left on a host whose node identity or certificate file is missing or damaged. */
export class OrphanedState {
  readonly #node: NodeFiles;
  readonly #manager: ManagerFiles;
  readonly #options: OrphanOptions;
  readonly #log: Log;

  constructor(node: NodeFiles, options: OrphanOptions, log: Log) {
    this.#node = node;
    this.#manager = new ManagerFiles(options.stateDirectory);
    this.#options = options;
    this.#log = log;
  }

  /** Explains why this host is in no cluster despite leftover files. Undefined without any. */
  async explain(): Promise<Obstacle | undefined> {
    const fault = await this.#node.loadSaved().then(
      (known) => known && `This host is node ${known.identity.nodeId} of a cluster`,
      (error: unknown) => {
        if (error instanceof FileError) return error;
        throw error;
      },
    );
    if (typeof fault === 'string') {
      return { message: `${fault}: restart the agent`, forbids: 'changes' };
    }
    if (fault?.detail.code === 'FILE_NEWER') {
      const message = `${fault.message}. Install that weft. Nothing was changed`;
      return { message, forbids: 'changes' };
    }
    if (await this.#manager.hasState()) {
      const { path } = this.#node.identity;
      const reason = fault?.message ?? `Cannot use ${path}: the file is missing`;
      const advice = await restoreAdvice(this.#manager);
      const message =
        `${reason}. This host has the state of a cluster in ${this.#manager.directory}. ` +
        `${advice}. To delete that state: "weft leave --force"`;
      return { message, forbids: 'replacement' };
    }
    if (fault === undefined) return undefined;
    const message = `${fault.message}. Join the cluster again: "weft join-token worker" on a manager prints the command`;
    return { message, forbids: 'nothing' };
  }

  /** Backs up any leftover state, then logs and returns the result of {@link explain}. */
  async report(): Promise<string | undefined> {
    if ((await this.explain())?.forbids === 'replacement') await this.#backUp();
    const problem = (await this.explain())?.message;
    if (problem !== undefined)
      this.#log.error({ problem }, 'this host cannot resume its cluster membership');
    return problem;
  }

  /**
   * Throws a `LocalApiError` if init or join would overwrite a cluster state or a newer weft's
   * files. `mayReplace` is true if the operator restores a backup over the state on purpose.
   */
  async requireNone(mayReplace = false): Promise<void> {
    const obstacle = await this.explain();
    if (obstacle === undefined || obstacle.forbids === 'nothing') return;
    if (mayReplace && obstacle.forbids === 'replacement') return;
    throw new LocalApiError(409, obstacle.message);
  }

  /**
   * Deletes all cluster files except the backups, and returns false if there are none. Throws a
   * `LocalApiError` without `force`, or if a newer weft wrote them.
   */
  async eraseOnPurpose(force: boolean): Promise<boolean> {
    const obstacle = await this.explain();
    if (obstacle === undefined) return false;
    if (!force || obstacle.forbids === 'changes') throw new LocalApiError(409, obstacle.message);
    await this.#erase();
    return true;
  }

  /** Backs up a readable state, so that the newest backup is complete. Never rejects. */
  async #backUp(): Promise<void> {
    try {
      const key = await this.#manager.stateKey.read();
      const { kind } = await this.#manager.settings();
      if (kind !== 'file' || key?.kind !== 'open') return;
      const options = { log: this.#log, isNew: false };
      const state = fileState(this.#manager.stateFile, key.key, options);
      try {
        const cluster = (await state.store.get(CLUSTER_KEY))?.value as unknown as ClusterRecord;
        const secret = (await state.store.get(UNLOCK_KEY))?.value as string | undefined;
        const { revision } = await state.store.list('');
        const schedule = { keep: BACKUPS_KEPT, intervalMs: 0 };
        await new RotatingBackups(this.#manager.backupDirectory, schedule).run(revision, {
          store: state.sealed,
          stateKey: key.key,
          nowMs: SYSTEM_CLOCK.epochMs(),
          clusterId: cluster.id,
          ...(secret === undefined ? {} : { secret }),
        });
      } finally {
        await state.close();
      }
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'the state of a cluster cannot be backed up');
    }
  }

  /** Stops the process tasks, the fd store and etcd, and removes the fast path and the features' files. */
  async endProcesses(): Promise<void> {
    await this.#endTasks();
    await (await FdStore.open(this.#log, this.#options.runDirectory)).end();
    await removeFastPath();
    for (const feature of FEATURES) await feature.discard?.(this.#options.stateDirectory);
    await this.stopEtcd();
  }

  async stopEtcd(): Promise<void> {
    await new MemberProcess(this.#manager.memberDirectory).stop();
  }

  async #erase(): Promise<void> {
    await this.endProcesses();
    const { runDirectory } = this.#options;
    const { memberDirectory: dataDirectory } = this.#manager;
    await eraseMember({ dataDirectory, socketDirectory: `${runDirectory}/etcd`, name: '' });
    await this.#manager.erase();
    await this.#node.assignments.remove();
    await this.#node.identity.remove();
    await this.#node.removeKeys();
  }

  /** Stops the process tasks of a lost identity. Container tasks stop at the next join. */
  async #endTasks(): Promise<void> {
    const { stateDirectory, netnsPrefix } = this.#options;
    const deps = { clock: SYSTEM_CLOCK, log: this.#log };
    const options = { stateDirectory: `${stateDirectory}/tasks`, netnsPrefix };
    const runtime = new ProcessRuntime(deps, options);
    const tasks = await runtime.adopt();
    await Promise.all(tasks.map(({ taskId }) => runtime.remove(taskId)));
    await runtime.close();
  }
}
