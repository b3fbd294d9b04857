import { readFile, rm } from 'node:fs/promises';
import type { Scope } from '../../../core/scope.ts';
import { Serial } from '../../../core/serial.ts';
import type { EngineInfo } from '../../../io/docker/engine-objects.ts';
import { close } from '../../../io/linux/ffi.ts';
import { copyAccess, openLastingSocket, socketName } from '../../../io/linux/lasting-socket.ts';
import type { HostSockets } from '../../../node/common/shared-deps.ts';
import type { Node } from '../../../node/node.ts';
import type { Mount } from '../../../protocol/docker/container-spec.ts';
import type { ContainerAssignment } from '../../../protocol/session-protocol.ts';
import { SocketMounts } from '../../../runtime/docker/socket-mounts.ts';

const CHECK_INTERVAL_MS = 2_000;
const STALE = 'task: the Docker socket that the task mounts was replaced';

/**
 * Second socket of the agent's API, which containers get in place of the engine's. It lasts while
 * no agent runs, so its clients wait. The agent's own socket does not, because the command line, a
 * CNI plugin and the next agent must learn at once that no agent runs.
 */
export class ToolSocket {
  readonly #node: Node;
  readonly #scope: Scope;
  readonly #sockets: HostSockets;
  readonly #engineInfo: () => EngineInfo | undefined;
  readonly #mounts: SocketMounts;
  readonly #serial = new Serial();
  /** Name of the socket in the fd store. Undefined while there is no socket. */
  #name: string | undefined;
  /** Descriptor that the agent does not serve yet. */
  #waitingFd: number | undefined;
  #stopServing = (): void => {};
  #isClosed = false;
  /** IDs of the tasks whose mounts were checked. BOUNDED by this node's tasks. */
  #checked: ReadonlySet<string> = new Set();

  constructor(
    node: Node,
    scope: Scope,
    sockets: HostSockets,
    engineInfo: () => EngineInfo | undefined,
  ) {
    this.#node = node;
    this.#scope = scope;
    this.#sockets = sockets;
    this.#engineInfo = engineInfo;
    this.#mounts = new SocketMounts(node.options.runDir, [sockets.enginePath, sockets.agentPath]);
  }

  /** Makes the socket ready for containers. The loop of {@link start} reports a failure. */
  async prepare(): Promise<void> {
    await this.#refresh().catch(() => undefined);
  }

  /** Serves the socket, repairs it, and replaces the tasks that mount an earlier one. */
  start(): void {
    const checks = this.#scope.loop('socket for containers', async () => {
      checks.wake(CHECK_INTERVAL_MS);
      await this.#refresh().finally(() => this.#serve());
      await this.#replaceStaleTasks();
    });
    checks.wake();
  }

  /** Creates the socket unless its file is intact, and gives it the access of the engine's. */
  #refresh(): Promise<void> {
    return this.#serial.run(async () => {
      if (this.#isClosed) return;
      const { path } = this.#mounts;
      if (this.#name !== socketName(path)) await this.#reopen();
      const info = this.#engineInfo();
      if (info === undefined) return;
      // Behind an authorization plugin, the engine's clients may have less than root's power.
      await copyAccess(this.#sockets.enginePath, path, info.hasAuthorization !== true);
    });
  }

  /** Returns the path to bind for `source`, in a container with these labels. */
  sourceFor(source: string, labels: Readonly<Record<string, unknown>>): string {
    const isReplaced = this.#name !== undefined && this.#mounts.replaces(source, labels);
    return isReplaced ? this.#mounts.path : source;
  }

  mountsOf({ mounts = [], labels }: ContainerAssignment): readonly Mount[] {
    return mounts.map((mount) =>
      mount.Type === 'bind'
        ? { ...mount, Source: this.sourceFor(mount.Source ?? '', labels) }
        : mount,
    );
  }

  /** Stops accepting clients, who then wait for the next agent. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#serial.idle;
    this.#release();
  }

  async remove(): Promise<void> {
    await this.close();
    if (this.#name === socketName(this.#mounts.path)) await rm(this.#mounts.path);
  }

  async #reopen(): Promise<void> {
    const { fdStore } = this.#node.deps.io.host;
    this.#release();
    if (this.#name !== undefined) fdStore.drop(new Set([this.#name]));
    this.#name = undefined;
    const { fd, name } = await openLastingSocket(fdStore, this.#mounts.path);
    this.#name = name;
    this.#waitingFd = fd;
    this.#checked = new Set();
  }

  #serve(): void {
    if (this.#waitingFd === undefined) return;
    this.#stopServing = this.#sockets.serve(this.#waitingFd);
    this.#waitingFd = undefined;
  }

  #release(): void {
    this.#stopServing();
    if (this.#waitingFd !== undefined) close(this.#waitingFd);
    this.#waitingFd = undefined;
  }

  async #replaceStaleTasks(): Promise<void> {
    const { assignments, tasks } = this.#node;
    const before = this.#checked;
    const checked = new Set<string>();
    this.#checked = checked;
    for (const { id, container, desiredState } of assignments?.tasks ?? []) {
      if (container === undefined || desiredState !== 'running') continue;
      const { mounts = [], labels } = container;
      if (!mounts.some(({ Source = '' }) => this.#mounts.replaces(Source, labels))) continue;
      if (!before.has(id)) {
        const directory = tasks.executor.processDirectory(id);
        const mountinfo =
          directory && (await readFile(`${directory}/mountinfo`, 'utf8').catch(() => undefined));
        if (!mountinfo) continue;
        if (this.#mounts.isStale(mountinfo)) tasks.executor.cutOff(id, STALE);
      }
      checked.add(id);
    }
  }
}
