import type { Public } from '../../core/capabilities.ts';
import { Selection } from '../../core/list-changes.ts';
import { parseIpv4 } from '../../core/net/address.ts';
import type { Scope } from '../../core/scope.ts';
import type { Disk } from '../../io/disk.ts';
import { usedContents } from '../../protocol/assignment-changes.ts';
import type { ExpectedEndpoint } from '../../protocol/leased-address.ts';
import type {
  ContentAssignment,
  ServiceAssignment,
  TaskAssignment,
  TaskStatusReport,
} from '../../protocol/session-protocol.ts';
import type { DockerRuntime } from '../../runtime/docker/docker-runtime.ts';
import type { ProcessRuntimeDeps } from '../../runtime/process-runtime.ts';
import type { SecretStore } from '../../runtime/secret-store.ts';
import { TaskExecutor } from '../../runtime/task-executor.ts';
import type { LogOptions, LogRecord, TaskRuntime } from '../../runtime/task-runtime.ts';
import { TaskStore } from '../../runtime/task-store.ts';
import type { AssignmentCache } from '../files/assignment-cache.ts';
import type { HostPorts } from '../host-network/port-publisher.ts';
import type { UnderlayTransport } from '../underlay/underlay.ts';
import { type AttachingIo, Attachments } from './attachments.ts';
import type { EndpointPorts } from './endpoint-ports.ts';
import { TaskFlows, type TaskFlowsDeps } from './task-flows.ts';
import { resolverText } from './task-resolver.ts';

/** Means of running tasks as processes. A feature adds the runtime of containers. */
export interface RuntimeIo {
  processes(deps: ProcessRuntimeDeps): TaskRuntime;
  readonly contents: Public<SecretStore>;
  /** Returns the search list of the host's resolver. */
  searchDomains(): Promise<readonly string[]>;
}

export interface NodeTasksDeps
  extends Pick<TaskFlowsDeps, 'view' | 'settled' | 'isLookedUp' | 'delayStart' | 'delayStop'> {
  readonly scope: Scope;
  readonly io: {
    readonly disk: Disk;
    readonly runtime: RuntimeIo;
    readonly host: AttachingIo & Pick<TaskFlowsDeps, 'sockets'>;
  };
  readonly known: AssignmentCache;
  readonly transport: UnderlayTransport;
  readonly ports: EndpointPorts;
  readonly hostPorts: HostPorts;
  readonly servesNames: boolean;
  /** Returns the tasks of the newest assignments, which the node may not have applied yet. */
  readonly received: () => readonly TaskAssignment[] | undefined;
  /** Returns a promise while no task may start on this host. */
  readonly startHold: () => Promise<void> | undefined;
  readonly reported: (status: TaskStatusReport) => void;
}

export interface NodeTasksOptions {
  /** Directory for state that survives a reboot. */
  readonly stateDir: string;
}

export class NodeTasks {
  readonly executor: TaskExecutor;
  readonly store: TaskStore;
  readonly #deps: NodeTasksDeps;
  readonly #httpServices = new Selection<ServiceAssignment>(
    ({ http, httpProxy }) => (http ?? httpProxy) !== undefined,
  );
  readonly #contents: Public<SecretStore>;
  readonly #flows: TaskFlows;
  readonly #attachments: Attachments;
  readonly #processes: TaskRuntime;
  readonly #runtimes: { process: TaskRuntime; docker?: DockerRuntime };
  readonly #restored = Promise.withResolvers<void>();
  #whenDockerLost: (() => Promise<unknown>) | undefined;

  constructor(deps: NodeTasksDeps, { stateDir }: NodeTasksOptions) {
    const { clock, log } = deps.scope;
    const { disk, runtime } = deps.io;
    this.#deps = deps;
    this.#contents = runtime.contents;
    this.#attachments = this.#makeAttachments();
    this.#flows = this.#makeFlows();
    this.#processes = runtime.processes({
      clock,
      log,
      content: (id) => this.content(id),
      resolver: (task) => this.#resolverText(task),
    });
    this.#runtimes = { process: this.#processes };
    const assigned = (taskId: string) => deps.known.task(taskId);
    this.store = new TaskStore({ log, disk, assigned }, `${stateDir}/assigned-tasks`);
    this.executor = new TaskExecutor({
      clock,
      log,
      network: this.#attachments,
      startHold: deps.startHold,
      store: this.store,
      runtimes: this.#runtimes,
      isWithdrawn: (taskId) =>
        deps
          .received()
          ?.every(({ id, desiredState }) => id !== taskId || desiredState !== 'running') === true,
      report: (status) => this.#changed(status),
    });
  }

  /** Returns a secret, config or credential that this node has received. */
  content(id: string): Uint8Array | undefined {
    return this.#contents.get(id);
  }

  /**
   * Adds the runtime of container tasks, before any task is restored. The caller closes it.
   *
   * @param whenLost - Resolves once waiting for the engine is no longer worthwhile.
   */
  useDocker(docker: DockerRuntime, whenLost: () => Promise<unknown>): void {
    this.#runtimes.docker = docker;
    this.#whenDockerLost = whenLost;
  }

  /** Removes all tasks. Leaves the containers of an unreachable engine in place. */
  async removeAll(): Promise<void> {
    const removed = this.executor.removeAll().then(() => 'removed');
    const lost = this.#whenDockerLost?.();
    if ((await Promise.race(lost === undefined ? [removed] : [removed, lost])) === 'removed')
      return;
    this.#deps.scope.log.warn({}, 'task containers may keep running: the engine does not respond');
  }

  isRunning(taskId: string): boolean {
    return this.executor
      .statuses()
      .some((status) => status.taskId === taskId && status.state === 'running');
  }

  /** Returns the local task's endpoint at an address, for a request of the engine. */
  expected(networkId: string, address: string): ExpectedEndpoint | undefined {
    const expected = this.#attachments.ownerAt(networkId, parseIpv4(address));
    if (expected === undefined) return undefined;
    const { named, serviceId, names } = expected.owner;
    const { id, name, aliases = [] } = named;
    const { address6 } = expected.assigned;
    const containerId = this.#runtimes.docker?.containerId(id);
    return {
      address,
      ...(containerId === undefined ? {} : { containerId }),
      ...(address6 === undefined ? {} : { address6 }),
      owner: { id, name, aliases, serviceId, names },
    };
  }

  /** Returns a task's log output, or undefined if this node does not know the task. */
  logs(taskId: string, options: LogOptions): AsyncIterable<LogRecord> | undefined {
    const isKnown = this.executor.statuses().some((status) => status.taskId === taskId);
    return isKnown ? this.executor.logs(taskId, options) : undefined;
  }

  /** Loads the saved secrets and configs. Call it once, before all other methods. */
  async loadSaved(): Promise<void> {
    await this.#contents.loadSaved();
  }

  /** @param contents - Secrets and configs that the node has not received before. */
  async assign(
    tasks: readonly TaskAssignment[],
    contents: readonly ContentAssignment[],
  ): Promise<void> {
    const ofProxy = this.#httpServices.of(this.#deps.known.services);
    await this.#contents.take(contents, usedContents(tasks, ofProxy));
    this.executor.assign(tasks);
  }

  /** Lets drains begin. A drain that an agent restart has interrupted must see all other tasks. */
  endpointsRestored(): void {
    this.#restored.resolve();
  }

  viewChanged(): void {
    this.#flows.viewChanged();
  }

  /** Deletes all secrets and configs. Called when this host leaves its cluster. */
  async forget(): Promise<void> {
    await this.#contents.take([], new Set());
  }

  /** Stops managing the tasks, which keep running across an agent restart. */
  async close(): Promise<void> {
    this.executor.close();
    await this.#processes.close();
  }

  #makeAttachments(): Attachments {
    const { ports, hostPorts, known, transport, scope } = this.#deps;
    return new Attachments({
      host: this.#deps.io.host,
      ports,
      hostPorts,
      network: (id) => known.network(id),
      mtuBytes: (network) => transport.mtuBytesOn(network),
      keepsMtu: () => transport.encryptsEveryNetwork,
      untilListening: (...started) => this.#flows.untilListening(...started),
      onDetach: (taskId) => this.#flows.forget(taskId),
      drain: (task) => this.#restored.promise.then(() => this.#flows.end(task)),
      isRunning: (taskId) => this.isRunning(taskId),
      onConfigFailed: (device, error) => scope.failed(`settings of ${device}`, error),
    });
  }

  #makeFlows(): TaskFlows {
    const { scope, known, transport, view, settled, ports } = this.#deps;
    return new TaskFlows({
      log: scope.log,
      sockets: this.#deps.io.host.sockets,
      known,
      dataPlane: transport.dataPlane,
      view,
      settled,
      signal: scope.signal,
      announceState: (...state) => this.#attachments.announceState(...state),
      closePorts: (...closed) => ports.closePorts(...closed),
      setListens: (...listens) => ports.setListens(...listens),
      isLookedUp: this.#deps.isLookedUp,
      delayStart: this.#deps.delayStart,
      delayStop: this.#deps.delayStop,
      processDirectory: (taskId) => this.executor.processDirectory(taskId),
      isRunning: (taskId) => this.isRunning(taskId),
    });
  }

  async #resolverText(task: TaskAssignment): Promise<string | undefined> {
    return resolverText(task, {
      networks: this.#deps.known.networks,
      answers: this.#deps.servesNames,
      hostSearch: await this.#deps.io.runtime.searchDomains(),
    });
  }

  #changed(status: TaskStatusReport): void {
    const { taskId, state, error } = status;
    this.#deps.scope.log.info({ taskId, state, ...(error === undefined ? {} : { error }) }, 'task');
    if (state === 'running') this.#flows.begin(taskId);
    this.#deps.reported(status);
  }
}
