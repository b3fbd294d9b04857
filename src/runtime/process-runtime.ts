import { existsSync, type FSWatcher, statSync, watch } from 'node:fs';
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Clock, Log } from '../core/capabilities.ts';
import { errorText } from '../core/coded-error.ts';
import { invariant } from '../core/invariant.ts';
import { readBootId } from '../io/disk.ts';
import { createNetns, deleteNetns, NETNS_PREFIX, netnsPath } from '../io/linux/netns.ts';
import { isRunning, type ProcessIdentity, runCommand, signalProcess } from '../io/process.ts';
import type { ExecCommand } from '../protocol/docker/exec-command.ts';
import type { TaskAssignment } from '../protocol/session-protocol.ts';
import type { RunningCommand } from './exec/running-command.ts';
import {
  awaitEntry,
  awaitLastOutput,
  awaitProcess,
  ExitWatch,
  readExit,
  readProcessFile,
} from './exit-watch.ts';
import { HealthState, HealthWatch } from './health-watch.ts';
import { PROBE_SUFFIX, PROCESS_FILE, SIGNALED_FILE } from './supervisor.ts';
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
import { DEFAULT_LOG_LIMITS, type LogLimits, ONE_OFF_LOG_LIMITS, TaskLog } from './task-log.ts';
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

/** Size of the file that tests for free disk space: one block, the least that a file occupies. */
const DISK_PROBE_BYTES = 4_096;

/** Maximum delay of a Node.js timer, about 24 days. A timer with a longer delay fires at once. */
const TIMER_MS_MAX = 0x7fff_ffff;

export interface ProcessRuntimeDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** Source of secret and config data. If omitted, tasks cannot use secrets or configs. */
  readonly content?: ReadContent;
  /** Source of each task's resolv.conf. If omitted, tasks use the host's resolv.conf. */
  readonly resolver?: ResolverText;
}

export interface ProcessRuntimeOptions {
  /** Has one subdirectory per task. It outlives the agent, and two agents never share it. */
  readonly stateDirectory: string;
  /** Prefix of the task id in the names of network namespaces and cgroups. Default: `weft-`. */
  readonly netnsPrefix?: string;
  /** Size limits of each task's log. Default: {@link DEFAULT_LOG_LIMITS}. */
  readonly logLimits?: LogLimits;
}

/** Namespaces, log and process state of a task that runs as a host process. */
interface TaskHandle {
  readonly directory: string;
  /** Name of the task's network namespace and of its cgroup. */
  readonly netns: string;
  readonly log: TaskLog;
  readonly watcher: FSWatcher;
  /** Cgroups and mount namespace of the task. Set only between `prepare` and `start`. */
  confinement: Confinement | undefined;
  identity: ProcessIdentity | undefined;
  watch: ExitWatch | undefined;
  /** Promise of the task's exit. Undefined until the task has a process. */
  exit: Promise<TaskExit> | undefined;
}

/**
 * Runs tasks as host processes, each in its own network namespace.
 *
 * Tasks survive an agent restart. A supervising shell ({@link supervisorLaunch}) is each task's
 * parent and writes its output to files. The task's state directory holds everything that a
 * restarted agent needs to adopt the task.
 */
export class ProcessRuntime implements TaskRuntime {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #options: ProcessRuntimeOptions;
  /** Tasks by id. BOUNDED by the tasks assigned to this node. */
  readonly #tasks = new Map<string, TaskHandle>();
  readonly #confiner: Confiner;
  readonly #launcher: TaskLauncher;

  constructor(deps: ProcessRuntimeDeps, options: ProcessRuntimeOptions) {
    const { content = () => undefined, resolver = async () => undefined } = deps;
    this.#clock = deps.clock;
    this.#log = deps.log;
    this.#options = options;
    this.#confiner = new Confiner({ log: deps.log, content, resolver, run: runCommand });
    this.#launcher = new TaskLauncher({ confiner: this.#confiner, run: runCommand });
  }

  async adopt(): Promise<readonly AdoptedTask[]> {
    await mkdir(this.#options.stateDirectory, { recursive: true, mode: 0o700 });
    const taskIds = (await readdir(this.#options.stateDirectory)).sort();
    await this.#confiner.sweep(this.#netns(''), taskIds).catch((error: unknown) => {
      this.#log.warn({ error }, 'cannot delete the cgroups of removed tasks');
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
      handle.exit = this.#completeExit(handle, ended);
      return { state: 'ended', exit: await handle.exit };
    }
    if (identity === undefined) return { state: 'prepared' };
    if (identity.bootId !== (await readBootId())) {
      const exit: TaskExit = {
        exitCode: undefined,
        endedAtMs: this.#clock.epochMs(),
        stoppedBy: 'host',
      };
      handle.exit = Promise.resolve(exit);
      return { state: 'ended', exit };
    }
    const exit = this.#follow(handle, identity);
    if (await isRunning(identity)) return { state: 'running', pid: identity.pid };
    return { state: 'ended', exit: await exit };
  }

  async prepare(task: TaskAssignment): Promise<string> {
    await resolveTaskEnvironment(task, runCommand);
    // The state directory comes first. After a crash, it leads to the namespace and the cgroup.
    const handle = await this.#open(task.id, task.isOneOff && ONE_OFF_LOG_LIMITS).catch(
      (error: unknown) => this.#throwStateError(error),
    );
    await requireDiskSpace(handle.directory).catch((error: unknown) =>
      this.#throwStateError(error),
    );
    await createNetns(handle.netns);
    await this.#confine(handle, task);
    return netnsPath(handle.netns);
  }

  #throwStateError(error: unknown): never {
    const { code } = error as NodeJS.ErrnoException;
    if (code === undefined) throw error;
    const reason = `its state cannot be saved in ${this.#options.stateDirectory} (${code})`;
    throw new RuntimeError({ code: 'NODE_FAULT', reason }, { cause: error });
  }

  async #confine(handle: TaskHandle, task: TaskAssignment): Promise<Confinement> {
    const place = { group: handle.netns, scratch: handle.directory };
    handle.confinement ??= await this.#confiner.confine(task, place);
    return handle.confinement;
  }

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
      const reason = errorText(error);
      throw new RuntimeError({ code: 'START_FAILED', reason }, { cause: error });
    } finally {
      releaseConfinement(handle);
    }
  }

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

  async exec(task: TaskAssignment, command: ExecCommand): Promise<RunningCommand> {
    const handle = this.#tasks.get(task.id);
    if (handle?.identity === undefined) throw new Error('the task has ended');
    return await this.#launcher.exec(task, handle, handle.identity, command);
  }

  wait(taskId: string): Promise<TaskExit> {
    const { exit } = this.#require(taskId);
    invariant(exit !== undefined, `task ${taskId} was started before it is waited for`);
    return exit;
  }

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
        // Kill by pid too, because killing by network namespace misses a process that has left it.
        await signalProcess(identity, 'SIGKILL');
      }
    }
    await this.#killAll(handle);
    await exit;
  }

  async #killAll({ netns }: TaskHandle): Promise<void> {
    if (await killTask({ netns, group: netns }, await this.#confiner.groups)) return;
    this.#log.warn({ netns }, 'cannot kill the remaining processes of a task');
  }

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

  async remove(taskId: string): Promise<void> {
    await this.release(taskId);
    await this.#tasks.get(taskId)?.log.close();
    await rm(this.#directory(taskId), { recursive: true, force: true });
    this.#tasks.delete(taskId);
  }

  async *logs(taskId: string, options: LogOptions): AsyncGenerator<LogRecord, void, undefined> {
    const handle = this.#tasks.get(taskId);
    if (handle !== undefined) yield* handle.log.read(options);
  }

  processDirectory(pid: number): string {
    return `/proc/${pid}`;
  }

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
    // Validate the task id, because it becomes part of a file path and of a network namespace name.
    invariant(
      /^[A-Za-z0-9_-]+$/.test(taskId),
      `a task id is a plain file name, not ${JSON.stringify(taskId)}`,
    );
    return join(this.#options.stateDirectory, taskId);
  }

  #netns(taskId: string): string {
    return `${this.#options.netnsPrefix ?? NETNS_PREFIX}${taskId}`;
  }

  async #open(taskId: string, logLimits = this.#options.logLimits): Promise<TaskHandle> {
    const known = this.#tasks.get(taskId);
    if (known !== undefined) return known;
    const directory = this.#directory(taskId);
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const deps = { clock: this.#clock, log: this.#log, run: runCommand };
    const log = new TaskLog(deps, directory, logLimits ?? DEFAULT_LOG_LIMITS);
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
    // If inotify fails on the task's directory, polling still detects the task's exit.
    handle.watcher.on('error', (error) => {
      this.#log.warn({ error, directory }, 'cannot watch a task directory');
    });
    this.#tasks.set(taskId, handle);
    return handle;
  }

  #follow(handle: TaskHandle, identity: ProcessIdentity): Promise<TaskExit> {
    const exitWatch = new ExitWatch({ clock: this.#clock }, handle.directory, identity);
    handle.identity = identity;
    handle.watch = exitWatch;
    handle.exit = exitWatch.exit.then((exit) => this.#completeExit(handle, exit));
    const { log } = handle;
    log.poke();
    void exitWatch.check();
    return handle.exit;
  }

  /** Waits for the remaining output, and adds the cause of the exit. */
  async #completeExit(handle: TaskHandle, exit: TaskExit): Promise<TaskExit> {
    if (!(await awaitLastOutput(handle.directory, () => this.#killAll(handle)))) {
      const { directory } = handle;
      this.#log.warn({ directory }, 'the last output of a task may be missing');
    }
    if (existsSync(join(handle.directory, SIGNALED_FILE))) return { ...exit, stoppedBy: 'host' };
    const outOfMemory = await (await this.#confiner.groups).wasOutOfMemory(handle.netns);
    return outOfMemory ? { ...exit, outOfMemory } : exit;
  }
}

/** Throws unless the disk has room for the pid and exit files. Writes and deletes one block. */
async function requireDiskSpace(directory: string): Promise<void> {
  const file = join(directory, 'room');
  await writeFile(file, 'x'.repeat(DISK_PROBE_BYTES));
  await rm(file);
}

function releaseConfinement(handle: TaskHandle): void {
  closeConfinement(handle.confinement);
  handle.confinement = undefined;
}

/** Returns a task's start time in epoch milliseconds, which is the mtime of the task's pid file. */
function startedAtMs(directory: string): number {
  return statSync(join(directory, PROCESS_FILE)).mtimeMs;
}
