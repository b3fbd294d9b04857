import type { Clock, Log } from '../core/capabilities.ts';
import { invariant } from '../core/invariant.ts';
import { EngineRefusal } from '../io/docker/engine-client.ts';
import type { EngineWatcher } from '../io/docker/engine-watcher.ts';
import type { RunClient } from '../io/docker/run-client.ts';
import { EngineError } from '../io/engine.ts';
import type { TaskAssignment } from '../manager/protocol/session-protocol.ts';
import { ContainerCreator, type EngineNetworks } from './container-creator.ts';
import { graceSeconds } from './docker-container.ts';
import type { DockerFiles } from './docker-files.ts';
import { logRecords } from './docker-log.ts';
import type { DockerTask } from './docker-task.ts';
import { type DockerOwner, DockerTasks, inTurns } from './docker-tasks.ts';
import type { ReadContent } from './task-confinement.ts';
import {
  type AdoptedTask,
  type LogOptions,
  type LogRecord,
  type RememberedTask,
  RuntimeError,
  type TaskExit,
  type TaskHealth,
  type TaskRuntime,
} from './task-runtime.ts';

/** How long an agent that starts waits for the engine before it takes for true what it remembers. */
const ADOPT_WAIT_MS = 2_000;
/** How long a task that is to start waits for an engine that went away, before another node has a try. */
const START_PATIENCE_MS = 30_000;

/** What a {@link DockerRuntime} needs. */
export interface DockerRuntimeDeps {
  readonly clock: Clock;
  readonly log: Log;
  readonly client: RunClient;
  readonly watcher: Pick<EngineWatcher, 'follow'>;
  readonly networks: EngineNetworks;
  readonly files: DockerFiles;
  readonly content: ReadContent;
  /** Where the engine's processes are found: a proc file system of its pid namespace; undefined if it is away. */
  readonly procDirectory: () => string | undefined;
}

/**
 * Runs tasks as containers of this node's Docker engine. A task's container bears the task's name, so there
 * is never a second one, and labels by which an agent that starts anew finds it. While the engine is away
 * tasks are taken for what they were; when it answers, what it says of their containers counts.
 */
export class DockerRuntime implements TaskRuntime {
  readonly #deps: DockerRuntimeDeps;
  readonly #tasks: DockerTasks;
  readonly #maker: ContainerCreator;

  constructor(deps: DockerRuntimeDeps, owner: DockerOwner) {
    this.#deps = deps;
    this.#tasks = new DockerTasks({ ...deps, onConnected: () => this.#connected() }, owner);
    this.#maker = new ContainerCreator({ ...deps, tasks: this.#tasks }, owner);
  }

  /**
   * See {@link TaskRuntime.adopt}. Containers of tasks that nobody remembers are removed whenever the
   * engine answers.
   */
  async adopt(remembered: readonly RememberedTask[]): Promise<readonly AdoptedTask[]> {
    for (const { task, pid } of remembered) {
      const opened = this.#tasks.open(task);
      if (pid !== undefined) opened.assumeStarted();
    }
    this.#tasks.follow();
    if (remembered.length > 0) await this.#tasks.gate.opens(ADOPT_WAIT_MS);
    return (await Promise.all(remembered.map((one) => this.#adopted(one)))).flat();
  }

  async #adopted({ task: { id: taskId }, pid }: RememberedTask): Promise<AdoptedTask[]> {
    const task = this.#require(taskId);
    const { state } = task;
    const found = { taskId, netnsPath: undefined };
    if (task.hasEnded) return [{ ...found, state: 'ended', exit: await task.ended }];
    if (state === undefined) {
      // There is none, or the engine is away, and its word will be the end of it.
      return pid === undefined ? [] : [{ ...found, state: 'running', pid }];
    }
    if (state.status === 'created') return [{ ...found, state: 'prepared' }];
    return [{ ...found, state: 'running', pid: state.pid }];
  }

  /** See {@link TaskRuntime.prepare}. */
  async prepare(assignment: TaskAssignment, signal: AbortSignal): Promise<undefined> {
    const task = this.#tasks.open(assignment);
    await this.#reaching(() => this.#maker.make(assignment, task, signal), signal);
  }

  /** See {@link TaskRuntime.start}. */
  async start({ id: taskId, name }: TaskAssignment): Promise<number> {
    const task = this.#require(taskId);
    const { client } = this.#deps;
    return await this.#reaching(async () => {
      const made = await client.inspect(task.containerId ?? name);
      if (made?.status === 'created') {
        await client.start(made.id).catch((error: unknown) => {
          if (!(error instanceof EngineRefusal)) throw error;
          throw refused(`starting container failed: ${error.message}`, error);
        });
      }
      const started = made && (await client.inspect(made.id));
      if (started === undefined) throw refused(`No such container: ${name}`);
      task.assumeStarted();
      task.observe(started);
      return started.pid;
    });
  }

  /** See {@link TaskRuntime.watchHealth}. */
  watchHealth({ id: taskId }: TaskAssignment): TaskHealth | undefined {
    return this.#require(taskId).watchHealth();
  }

  /** See {@link TaskRuntime.wait}. */
  wait(taskId: string): Promise<TaskExit> {
    return this.#require(taskId).ended;
  }

  /** See {@link TaskRuntime.stop}. While the engine is away nobody can stop it: that is waited for. */
  async stop(assignment: TaskAssignment): Promise<void> {
    const task = this.#tasks.find(assignment.id);
    if (task === undefined || task.hasEnded || !task.isStarted) return;
    await this.#tasks.gate.through(async () => {
      const { containerId } = task;
      if (containerId !== undefined) await this.#stopContainer(assignment, containerId);
      await this.#tasks.look(task);
    });
    await task.ended;
  }

  async #stopContainer(assignment: TaskAssignment, containerId: string): Promise<void> {
    const { client, log } = this.#deps;
    try {
      await client.stop(containerId, graceSeconds(assignment));
    } catch (error) {
      if (!(error instanceof EngineRefusal)) throw error;
      log.warn({ taskId: assignment.id, error: error.message }, 'a container is killed');
      await client.kill(containerId);
    }
  }

  /**
   * See {@link TaskRuntime.release}. The container stays, for its log and for those who look into it. While
   * the engine is away that waits for it, and nobody for that.
   */
  async release(taskId: string): Promise<void> {
    const task = this.#tasks.find(taskId);
    if (task === undefined) return;
    task.giveUp();
    task.isLeft = true;
    if (!this.#tasks.gate.isOpen) return;
    try {
      await this.#letGo(task);
    } catch (error) {
      // Then it went away meanwhile.
      if (!(error instanceof EngineError)) throw error;
    }
  }

  /** See {@link TaskRuntime.remove}. While the engine is away nobody can remove it: that is waited for. */
  async remove(taskId: string): Promise<void> {
    const task = this.#tasks.find(taskId);
    if (task === undefined) return;
    task.giveUp();
    await this.#tasks.gate.through(async () => {
      await this.#letGo(task);
      const { containerId } = task;
      if (containerId !== undefined) await this.#deps.client.remove(containerId);
    });
    this.#tasks.forget(taskId);
  }

  async #letGo(task: DockerTask): Promise<void> {
    const { client, files, networks } = this.#deps;
    // After a start whose answer was lost it may run.
    if (task.containerId === undefined) await this.#tasks.look(task);
    if (task.containerId !== undefined) await client.kill(task.containerId);
    await files.remove(task.id);
    task.isLeft = false;
    const { networkIds } = task;
    task.networkIds = [];
    const used = new Set(this.#tasks.all().flatMap((other) => other.networkIds));
    for (const networkId of networkIds) if (!used.has(networkId)) await networks.release(networkId);
  }

  /** See {@link TaskRuntime.logs}. Of a task that is to start it begins with its start. */
  async *logs(taskId: string, options: LogOptions): AsyncGenerator<LogRecord, void, undefined> {
    const task = this.#tasks.find(taskId);
    if (task === undefined) return;
    const { client } = this.#deps;
    const { follow, tail, signal = new AbortController().signal } = options;
    try {
      if (follow) await task.begins(signal);
      const { containerId } = task;
      if (signal.aborted || containerId === undefined) return;
      const state = await client.inspect(containerId);
      if (state === undefined) return;
      const query = { follow, ...(tail === undefined ? {} : { tail }) };
      yield* logRecords(await client.logs(containerId, query, signal), state);
    } catch (error) {
      if (signal.aborted) return;
      if (!(error instanceof EngineRefusal)) throw error;
      throw new RuntimeError({ code: 'LOG_UNREADABLE', reason: error.message }, { cause: error });
    }
  }

  /** See {@link TaskRuntime.processDirectory}. */
  processDirectory(pid: number): string | undefined {
    const directory = this.#deps.procDirectory();
    return directory === undefined ? undefined : `${directory}/${pid}`;
  }

  /** See {@link TaskRuntime.containerId}. */
  containerId(taskId: string): string | undefined {
    return this.#tasks.find(taskId)?.containerId;
  }

  /** Resolves when the engine has not answered for so long, in milliseconds. */
  async isAwayFor(boundMs: number): Promise<void> {
    await this.#tasks.gate.isClosedFor(boundMs);
  }

  /** See {@link TaskRuntime.close}. */
  async close(): Promise<void> {
    await this.#tasks.close();
  }

  /** Calls that a starting task needs. @throws {RuntimeError} in the engine's words */
  async #reaching<Result>(calls: () => Promise<Result>, signal?: AbortSignal): Promise<Result> {
    const patience = signal === undefined ? {} : { signal };
    try {
      return await this.#tasks.gate.through(calls, { boundMs: START_PATIENCE_MS, ...patience });
    } catch (error) {
      if (error instanceof EngineRefusal) throw refused(error.message, error);
      if (!(error instanceof EngineError)) throw error;
      const reason = `the Docker engine cannot be asked: ${error.message}`;
      throw new RuntimeError({ code: 'START_FAILED', reason }, { cause: error });
    }
  }

  /** Does what waited for the engine, and removes what earlier agents left. */
  async #connected(): Promise<void> {
    const { files, log } = this.#deps;
    const taskIds = this.#tasks.all().map(({ id }) => id);
    await files.sweep(new Set(taskIds)).catch((error: unknown) => {
      log.warn({ error: String(error) }, 'files of removed tasks stay');
    });
    const left = this.#tasks.all().filter(({ isLeft }) => isLeft);
    await inTurns(left, (task) => this.#letGo(task));
  }

  #require(taskId: string): DockerTask {
    const task = this.#tasks.find(taskId);
    invariant(task !== undefined, `task ${taskId} was prepared or adopted before it is used`);
    return task;
  }
}

function refused(reason: string, cause?: unknown): RuntimeError {
  return new RuntimeError({ code: 'ENGINE_REFUSED', reason }, { cause });
}
