import type { Public } from '../../src/core/capabilities.ts';
import { SYSTEM_CLOCK } from '../../src/io/system.ts';
import type { RuntimeIo } from '../../src/node/tasks/node-tasks.ts';
import type { TaskAssignment } from '../../src/protocol/session-protocol.ts';
import { HealthState, HealthWatch } from '../../src/runtime/health-watch.ts';
import type { SecretStore } from '../../src/runtime/secret-store.ts';
import {
  type AdoptedTask,
  type LogOptions,
  type LogRecord,
  RuntimeError,
  type TaskExit,
  type TaskHealth,
  type TaskRuntime,
} from '../../src/runtime/task-runtime.ts';
import type { HostKernel } from './host-kernel.ts';
import {
  MISSING,
  type Program,
  type SimPrograms,
  stopProgram,
  untilEnded,
} from './sim-programs.ts';

/** Process tasks of a host by their IDs, as its state directory lists them. */
export type TaskDirectory = Map<string, { program?: Program; pid?: number }>;

const NO_CONTENTS: Public<SecretStore> = {
  get: () => undefined,
  loadSaved: async () => {},
  take: async () => {},
};

export function runtimeOf(
  kernel: HostKernel,
  programs: SimPrograms,
  tasks: TaskDirectory,
): RuntimeIo {
  return {
    processes: () => new SimProcesses(kernel, programs, tasks),
    contents: NO_CONTENTS,
    searchDomains: async () => [],
  };
}

/** Model of the process runtime. A task's namespace has the task's ID as its name. */
class SimProcesses implements TaskRuntime {
  readonly #kernel: HostKernel;
  readonly #programs: SimPrograms;
  readonly #tasks: TaskDirectory;

  constructor(kernel: HostKernel, programs: SimPrograms, tasks: TaskDirectory) {
    this.#kernel = kernel;
    this.#programs = programs;
    this.#tasks = tasks;
  }

  async adopt(): Promise<AdoptedTask[]> {
    return [...this.#tasks].map(([taskId, { program, pid = 0 }]) => {
      const found = { taskId, netnsPath: `/netns/${taskId}` };
      if (program === undefined) return { ...found, state: 'prepared' };
      if (program.process.isDead) return { ...found, state: 'ended', exit: exitOf(program) };
      return { ...found, state: 'running', pid };
    });
  }

  async prepare({ id, argv: [command] }: TaskAssignment): Promise<string> {
    if (command === MISSING) throw new RuntimeError({ code: 'COMMAND_NOT_FOUND', command });
    const { world } = this.#kernel.machine;
    if (!this.#tasks.has(id)) this.#tasks.set(id, {});
    await world.sleep(world.between(10, 200));
    this.#kernel.addNamespace(id);
    return `/netns/${id}`;
  }

  async start(task: TaskAssignment): Promise<number> {
    const { world } = this.#kernel.machine;
    const entry = this.#tasks.get(task.id)!;
    const namespace = this.#kernel.namespaces.get(task.id)!;
    entry.program ??= this.#programs.launch(this.#kernel, namespace, task);
    entry.pid ??= Math.floor(world.between(2, 2 ** 31));
    await world.sleep(world.between(5, 50));
    return entry.pid;
  }

  /** Lets every check pass. */
  watchHealth({ id, healthCheck }: TaskAssignment, isHealthy: boolean): TaskHealth | undefined {
    if (healthCheck === undefined) return undefined;
    const { startedMs, world } = this.#tasks.get(id)!.program!.process;
    const startedAtMs = startedMs - world.current.startedMs;
    const ended = Promise.resolve({ exitCode: 0, output: '', timedOut: false });
    const probe = async () => ({ ended, kill() {} });
    return new HealthWatch(
      { clock: SYSTEM_CLOCK, probe, timeoutMs: healthCheck.timeoutMs },
      new HealthState(healthCheck, startedAtMs, isHealthy),
    );
  }

  async exec(): Promise<never> {
    throw new Error('the task is simulated');
  }

  async wait(taskId: string): Promise<TaskExit> {
    const program = this.#tasks.get(taskId)!.program!;
    await untilEnded(program);
    return exitOf(program);
  }

  async stop({ id, stopGraceMs }: TaskAssignment): Promise<void> {
    const { program } = this.#tasks.get(id) ?? {};
    if (program !== undefined) await stopProgram(program, stopGraceMs);
  }

  async release(taskId: string): Promise<void> {
    this.#tasks.get(taskId)?.program?.process.kill();
    await this.#kernel.machine.world.sleep(10);
    this.#kernel.deleteNamespace(taskId);
  }

  async remove(taskId: string): Promise<void> {
    await this.release(taskId);
    this.#tasks.delete(taskId);
  }

  async *logs(taskId: string, { tail }: LogOptions): AsyncGenerator<LogRecord> {
    const { output = [] } = this.#tasks.get(taskId)?.program ?? {};
    for (const line of output.slice(Math.max(0, output.length - (tail ?? output.length))))
      yield { timestampMs: Date.now(), stream: 'stdout', line, partial: false };
  }

  processDirectory(pid: number): string | undefined {
    const [taskId] = [...this.#tasks].find(([, one]) => one.pid === pid) ?? [];
    return taskId && `/proc/${taskId}`;
  }

  async close(): Promise<void> {}
}

function exitOf({ exitCode }: Program): TaskExit {
  return { exitCode, endedAtMs: Date.now(), ...(exitCode === undefined && { stoppedBy: 'host' }) };
}
