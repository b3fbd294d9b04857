import { existsSync, type FSWatcher, statSync, watch } from 'node:fs';
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Clock, Log } from '../core/capabilities.ts';
import { invariant } from '../core/invariant.ts';
import { createNetns, deleteNetns, NETNS_PREFIX, netnsPath } from '../io/linux/netns.ts';
import {
  isRunning,
  type ProcessIdentity,
  readBootId,
  runCommand,
  signalProcess,
} from '../io/process.ts';
import type { TaskAssignment } from '../manager/protocol/session-protocol.ts';
import {
  awaitEntry,
  awaitLastOutput,
  awaitProcess,
  ExitWatch,
  readExit,
  readProcessFile,
} from './exit-watch.ts';
import { HealthState, HealthWatch } from './health-watch.ts';
import { PROBE_SUFFIX, PROCESS_FILE } from './supervisor.ts';
import {
  type Confinement,
  Confiner,
  closeConfinement,
  killTask,
  type ReadContent,
  type ResolverText,
} from './task-confinement.ts';
import { resolveTaskEnvironment } from './task-environment.ts';
import { TaskLauncher } from './task-launcher.ts';
import { DEFAULT_LOG_LIMITS, type LogLimits, TaskLog } from './task-log.ts';
import {
  type AdoptedTask,
  type FoundProcess,
  type LogOptions,
  type LogRecord,
  RuntimeError,
  type TaskExit,
  type TaskHealth,
  type TaskRuntime,
} from './task-runtime.ts';

/** A block, which is what the smallest file takes. */
const ROOM_BYTES = 4_096;

/** Node's longest timer; a longer one would fire at once. 24 days. */
const TIMER_MS_MAX = 0x7fff_ffff;

/** What a {@link ProcessRuntime} needs. */
export interface ProcessRuntimeDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** What is in secrets and configs; without it none is known. */
  readonly content?: ReadContent;
  /** What tasks find names by; without it as the host does. */
  readonly resolver?: ResolverText;
}

/** Where a {@link ProcessRuntime} keeps its tasks. */
export interface ProcessRuntimeOptions {
  /** Holds one directory per task; survives the agent. Two agents never share one. */
  readonly stateDirectory: string;
  /** What the tasks' namespaces and control groups are named by, followed by the task's id. Default `weft-`. */
  readonly netnsPrefix?: string;
  /** Default {@link DEFAULT_LOG_LIMITS}. */
  readonly logLimits?: LogLimits;
}

/** What is known of a task that has resources. */
interface TaskHandle {
  readonly directory: string;
  /** Name of its network namespace, and of its control group. */
  readonly netns: string;
  readonly log: TaskLog;
  readonly watcher: FSWatcher;
  /** From the preparation on, until the task is started. */
  confinement: Confinement | undefined;
  identity: ProcessIdentity | undefined;
  watch: ExitWatch | undefined;
  /** Set as soon as there is a process. */
  exit: Promise<TaskExit> | undefined;
}

/**
 * Runs tasks as processes of the host, each in a network namespace of its own. Nothing of a task
 * depends on the agent's life: a supervisor ({@link supervisorLaunch}) is its parent, its output goes to
 * files, and everything to find it again lies in its state directory.
 */
export class ProcessRuntime implements TaskRuntime {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #options: ProcessRuntimeOptions;
  /** By task id. BOUNDED by the tasks that are assigned to this node. */
  readonly #tasks = new Map<string, TaskHandle>();
  readonly #confiner: Confiner;
  readonly #launcher: TaskLauncher;

  constructor(deps: ProcessRuntimeDeps, options: ProcessRuntimeOptions) {
    const { content = () => undefined, resolver = async () => undefined } = deps;
    this.#clock = deps.clock;
    this.#log = deps.log;
    this.#options = options;
    this.#confiner = new Confiner({ content, resolver, run: runCommand });
    this.#launcher = new TaskLauncher({ confiner: this.#confiner, run: runCommand });
  }

  /** See {@link TaskRuntime.adopt}. */
  async adopt(): Promise<readonly AdoptedTask[]> {
    await mkdir(this.#options.stateDirectory, { recursive: true, mode: 0o700 });
    const taskIds = (await readdir(this.#options.stateDirectory)).sort();
    await this.#confiner.sweep(this.#netns(''), taskIds).catch((error: unknown) => {
      this.#log.warn({ error }, 'control groups of removed tasks stay');
    });
    return await Promise.all(taskIds.map((taskId) => this.#adoptTask(taskId)));
  }

  async #adoptTask(taskId: string): Promise<AdoptedTask> {
    const handle = await this.#open(taskId);
    const found = await this.#findProcess(handle);
    return { taskId, netnsPath: netnsPath(handle.netns), ...found };
  }

  async #findProcess(handle: TaskHandle): Promise<FoundProcess> {
    const identity = await readProcessFile(handle.directory);
    const ended = await readExit(handle.directory);
    if (ended !== undefined) {
      handle.exit = this.#explained(handle, ended);
      return { state: 'ended', exit: await handle.exit };
    }
    if (identity === undefined) return { state: 'prepared' };
    if (identity.bootId !== (await readBootId())) {
      const exit = { exitCode: undefined, endedAtMs: this.#clock.epochMs() };
      handle.exit = Promise.resolve(exit);
      return { state: 'ended', exit };
    }
    const exit = this.#follow(handle, identity);
    if (await isRunning(identity)) return { state: 'running', pid: identity.pid };
    return { state: 'ended', exit: await exit };
  }

  /** See {@link TaskRuntime.prepare}. */
  async prepare(task: TaskAssignment): Promise<string> {
    await resolveTaskEnvironment(task, runCommand);
    // The directory first: it is how a later agent finds the namespace and the group.
    const handle = await this.#open(task.id).catch((error: unknown) => this.#noRoom(error));
    await requireRoom(handle.directory).catch((error: unknown) => this.#noRoom(error));
    await createNetns(handle.netns);
    await this.#confine(handle, task);
    return netnsPath(handle.netns);
  }

  #noRoom(error: unknown): never {
    const { code } = error as NodeJS.ErrnoException;
    if (code === undefined) throw error;
    const reason = `its state cannot be kept in ${this.#options.stateDirectory} (${code})`;
    throw new RuntimeError({ code: 'START_FAILED', reason }, { cause: error });
  }

  async #confine(handle: TaskHandle, task: TaskAssignment): Promise<Confinement> {
    const place = { group: handle.netns, scratch: handle.directory };
    handle.confinement ??= await this.#confiner.confine(task, place);
    return handle.confinement;
  }

  /** See {@link TaskRuntime.start}. */
  async start(task: TaskAssignment): Promise<number> {
    const handle = this.#require(task.id);
    invariant(handle.exit === undefined, `task ${task.id} is started once`);
    try {
      const confinement = await this.#confine(handle, task);
      const supervisor = await this.#launcher.launch(task, handle, confinement);
      const identity = await awaitProcess(handle.directory, handle.watcher, supervisor.ended);
      await awaitEntry(identity, ['net']);
      void this.#follow(handle, identity);
      void supervisor.ended.then(() => handle.watch?.check());
      return identity.pid;
    } catch (error) {
      if (error instanceof RuntimeError) throw error;
      const reason = error instanceof Error ? error.message : String(error);
      throw new RuntimeError({ code: 'START_FAILED', reason }, { cause: error });
    } finally {
      releaseConfinement(handle);
    }
  }

  /** See {@link TaskRuntime.watchHealth}. */
  watchHealth(task: TaskAssignment, isHealthy: boolean): TaskHealth | undefined {
    const { healthCheck } = task;
    if (healthCheck === undefined) return undefined;
    const handle = this.#require(task.id);
    const { identity, directory } = handle;
    invariant(identity !== undefined, `task ${task.id} was started`);
    const agoMs = Math.max(0, this.#clock.epochMs() - startedAtMs(directory));
    const state = new HealthState(healthCheck, this.#clock.nowMs() - agoMs, isHealthy);
    const timeoutMs = Math.min(healthCheck.timeoutMs, TIMER_MS_MAX);
    const command = { identity, argv: healthCheck.argv, timeoutMs };
    const probe = () => this.#launcher.runBeside(task, handle, command);
    return new HealthWatch({ clock: this.#clock, probe, timeoutMs }, state);
  }

  /** See {@link TaskRuntime.wait}. */
  wait(taskId: string): Promise<TaskExit> {
    const { exit } = this.#require(taskId);
    invariant(exit !== undefined, `task ${taskId} was started before it is waited for`);
    return exit;
  }

  /** See {@link TaskRuntime.stop}. */
  async stop(task: TaskAssignment): Promise<void> {
    const handle = this.#tasks.get(task.id);
    if (handle === undefined) return;
    const { exit, identity } = handle;
    if (exit !== undefined && identity !== undefined) {
      if (await signalProcess(identity, task.stopSignal)) {
        const grace = new AbortController();
        const graceMs = Math.min(task.stopGraceMs, TIMER_MS_MAX);
        const timer = delay(graceMs, undefined, { signal: grace.signal }).catch(() => {});
        await Promise.race([exit, timer]);
        grace.abort();
        // Should it have left its namespace, where all others are found.
        await signalProcess(identity, 'SIGKILL');
      }
    }
    await this.#killAll(handle);
    await exit;
  }

  async #killAll({ netns }: TaskHandle): Promise<void> {
    if (await killTask({ netns, group: netns }, await this.#confiner.groups)) return;
    this.#log.warn({ netns }, 'processes of an ended task cannot be killed');
  }

  /** See {@link TaskRuntime.release}. */
  async release(taskId: string): Promise<void> {
    const handle = this.#tasks.get(taskId);
    if (handle === undefined) return;
    await this.#killAll(handle);
    handle.watch?.close();
    handle.watcher.close();
    await handle.log.finish();
    releaseConfinement(handle);
    await (await this.#confiner.groups).remove(handle.netns);
    await deleteNetns(handle.netns);
  }

  /** See {@link TaskRuntime.remove}. */
  async remove(taskId: string): Promise<void> {
    await this.release(taskId);
    await this.#tasks.get(taskId)?.log.close();
    await rm(this.#directory(taskId), { recursive: true, force: true });
    this.#tasks.delete(taskId);
  }

  /** See {@link TaskRuntime.logs}. */
  async *logs(taskId: string, options: LogOptions): AsyncGenerator<LogRecord, void, undefined> {
    const handle = this.#tasks.get(taskId);
    if (handle !== undefined) yield* handle.log.read(options);
  }

  /** See {@link TaskRuntime.processDirectory}. */
  processDirectory(pid: number): string {
    return `/proc/${pid}`;
  }

  /** See {@link TaskRuntime.close}. */
  async close(): Promise<void> {
    for (const handle of this.#tasks.values()) {
      handle.watch?.close();
      handle.watcher.close();
      releaseConfinement(handle);
      await handle.log.close();
    }
    this.#tasks.clear();
    await this.#confiner.close();
  }

  #require(taskId: string): TaskHandle {
    const handle = this.#tasks.get(taskId);
    invariant(handle !== undefined, `task ${taskId} was prepared or adopted before it is used`);
    return handle;
  }

  #directory(taskId: string): string {
    // It becomes a path and the name of a namespace.
    invariant(
      /^[A-Za-z0-9_-]+$/.test(taskId),
      `a task id is a word, not ${JSON.stringify(taskId)}`,
    );
    return join(this.#options.stateDirectory, taskId);
  }

  #netns(taskId: string): string {
    return `${this.#options.netnsPrefix ?? NETNS_PREFIX}${taskId}`;
  }

  async #open(taskId: string): Promise<TaskHandle> {
    const known = this.#tasks.get(taskId);
    if (known !== undefined) return known;
    const directory = this.#directory(taskId);
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const deps = { clock: this.#clock, log: this.#log, run: runCommand };
    const log = new TaskLog(deps, directory, this.#options.logLimits ?? DEFAULT_LOG_LIMITS);
    await log.recover();
    const handle: TaskHandle = {
      directory,
      netns: this.#netns(taskId),
      log,
      watcher: watch(directory),
      confinement: undefined,
      identity: undefined,
      watch: undefined,
      exit: undefined,
    };
    handle.watcher.on('change', (_event, name) => {
      if (name === 'stdout' || name === 'stderr') log.poke();
      else if (!String(name).endsWith(PROBE_SUFFIX)) void handle.watch?.check();
      else if (existsSync(join(directory, String(name)))) log.noteDropped();
    });
    // The directory is gone or the watch is refused: the periodic look of ExitWatch remains.
    handle.watcher.on('error', (error) => {
      this.#log.warn({ error, directory }, 'a task directory cannot be watched');
    });
    this.#tasks.set(taskId, handle);
    return handle;
  }

  #follow(handle: TaskHandle, identity: ProcessIdentity): Promise<TaskExit> {
    const exitWatch = new ExitWatch({ clock: this.#clock }, handle.directory, identity);
    handle.identity = identity;
    handle.watch = exitWatch;
    handle.exit = exitWatch.exit.then((exit) => this.#explained(handle, exit));
    const { log } = handle;
    log.poke();
    void exitWatch.check();
    return handle.exit;
  }

  /** Waits for the last output of an ended task, and adds what the control group knows of the end. */
  async #explained(handle: TaskHandle, exit: TaskExit): Promise<TaskExit> {
    if (!(await awaitLastOutput(handle.directory, () => this.#killAll(handle)))) {
      const { directory } = handle;
      this.#log.warn({ directory }, 'the last output of a task may be missing');
    }
    const outOfMemory = await (await this.#confiner.groups).wasOutOfMemory(handle.netns);
    return outOfMemory ? { ...exit, outOfMemory } : exit;
  }
}

/** Tries to write as much as a supervisor will. @throws {Error} the operating system's error */
async function requireRoom(directory: string): Promise<void> {
  const file = join(directory, 'room');
  await writeFile(file, 'x'.repeat(ROOM_BYTES));
  await rm(file);
}

function releaseConfinement(handle: TaskHandle): void {
  closeConfinement(handle.confinement);
  handle.confinement = undefined;
}

/** When a task's process was started: its supervisor wrote down which one it is. Epoch milliseconds. */
function startedAtMs(directory: string): number {
  return statSync(join(directory, PROCESS_FILE)).mtimeMs;
}
