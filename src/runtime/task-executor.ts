import { setTimeout as delay } from 'node:timers/promises';
import type { Clock, Log } from '../core/capabilities.ts';
import type { ExecCommand } from '../protocol/docker/exec-command.ts';
import type { TaskAssignment, TaskStatusReport } from '../protocol/session-protocol.ts';
import type { RunningCommand } from './exec/running-command.ts';
import type {
  AdoptedTask,
  LogOptions,
  LogRecord,
  TaskNetwork,
  TaskRuntime,
} from './task-runtime.ts';
import { assignedStatus, hasEnded, type TaskRecord } from './task-steps.ts';
import type { TaskStore } from './task-store.ts';
import { TaskWorker, type TaskWorkerDeps } from './task-worker.ts';

/**
 * Time for which packets wait at the agent's start while containers are cleaned up or prepared. The
 * engine may hang, or wait for weft's network driver, which is served only after the start.
 */
const ENGINE_WAIT_MS = 1_000;

/** Runtimes of this node, keyed by the `runtime` field of an assignment. */
export type TaskRuntimes = Readonly<Partial<Record<TaskAssignment['runtime'], TaskRuntime>>>;

export interface TaskExecutorDeps extends Pick<TaskWorkerDeps, 'isWithdrawn'> {
  readonly clock: Clock;
  readonly log: Log;
  readonly store: TaskStore;
  readonly runtimes: TaskRuntimes;
  readonly network: TaskNetwork;
  /** Returns a promise while no task may start on this host. */
  readonly startHold?: () => Promise<void> | undefined;
  /** Callback that receives every new task status. */
  readonly report: (status: TaskStatusReport) => void;
}

/**
 * Reconciles this node's tasks with the latest assignments. Tasks progress concurrently, and the
 * steps of each task run in sequence.
 *
 * The executor saves its tasks to disk, so they continue while no manager is reachable. A restarted
 * agent adopts the saved tasks instead of starting them twice. The executor never restarts a task:
 * the leader assigns a replacement.
 */
export class TaskExecutor {
  readonly #deps: TaskExecutorDeps;
  /** State machines by task id. BOUNDED by the tasks assigned to this node. */
  readonly #workers = new Map<string, TaskWorker>();
  /** Ids of the tasks that the leader currently assigns to this node. */
  #assignedIds: ReadonlySet<string> = new Set();
  #isClosed = false;
  #isHalted = false;

  constructor(deps: TaskExecutorDeps) {
    this.#deps = deps;
  }

  /**
   * Adopts the saved tasks after an agent restart, and kills and removes any task that was not
   * saved. Resolves when every running task is reattached to its networks. Needs no manager. Call
   * this method once, before any other.
   */
  async restore(): Promise<void> {
    const records = await this.#deps.store.list();
    const adopted = new Map<string, AdoptedTask>();
    for (const [kind, runtime] of Object.entries(this.#deps.runtimes)) {
      const remembered = records
        .filter(({ assignment }) => assignment.runtime === kind)
        .map(({ assignment, status }) => ({ task: assignment, pid: status.pid }));
      for (const task of await runtime.adopt(remembered)) {
        adopted.set(task.taskId, task);
        if (records.some((record) => record.assignment.id === task.taskId)) continue;
        this.#deps.log.warn({ taskId: task.taskId }, 'removing an unknown task');
        await runtime.remove(task.taskId);
      }
    }
    for (const record of records) this.#add(record, adopted.get(record.assignment.id));
    const overdue = delay(ENGINE_WAIT_MS, undefined, { ref: false });
    await Promise.all(
      records.map(({ assignment: { id, runtime }, status, hasRebooted }) => {
        const resumed = this.#workers.get(id)?.resumed;
        const goesOn =
          adopted.get(id)?.state === 'running' && !hasRebooted && !hasEnded(status.state);
        return runtime === 'docker' && !goesOn ? Promise.race([resumed, overdue]) : resumed;
      }),
    );
  }

  /** Sets the complete list of tasks, and stops and removes all others. Idempotent. */
  assign(tasks: readonly TaskAssignment[]): void {
    this.#assignedIds = new Set(tasks.map((task) => task.id));
    for (const [taskId, worker] of this.#workers) {
      if (this.#assignedIds.has(taskId)) continue;
      worker.desire('remove');
      if (worker.isRemoved) this.#workers.delete(taskId);
    }
    for (const task of tasks) {
      const worker = this.#workers.get(task.id);
      if (worker !== undefined) worker.desire(task.desiredState);
      else if (!this.#isHalted || task.desiredState !== 'running') {
        this.#add({ assignment: task, status: assignedStatus(task.id, this.#epochMs()) });
      }
    }
  }

  /** Returns the latest status of every task, for the first report to a leader. */
  statuses(): readonly TaskStatusReport[] {
    return [...this.#workers.values()].map((worker) => worker.status);
  }

  /** Begins to drain and stop all tasks, and leaves new ones to the next agent. */
  halt(): void {
    this.#isHalted = true;
    for (const worker of this.#workers.values()) worker.halt();
  }

  /** Stops and removes all tasks, for example when the node leaves its cluster. */
  async removeAll(): Promise<void> {
    const removed = [...this.#workers.values()].map((worker) => worker.removed);
    this.assign([]);
    await Promise.all(removed);
  }

  /** Yields the log lines of a task. Yields nothing for an unknown task. */
  async *logs(taskId: string, options: LogOptions): AsyncGenerator<LogRecord, void, undefined> {
    const runtime = this.#workers.get(taskId)?.runtime;
    if (runtime !== undefined) yield* runtime.logs(taskId, options);
  }

  /** Starts a further command in a task. Throws unless the task's process runs. */
  async exec(taskId: string, command: ExecCommand): Promise<RunningCommand> {
    const running = await this.#workers.get(taskId)?.exec(command);
    if (running === undefined) throw new Error('the task does not run');
    return running;
  }

  /** Returns the procfs directory of a task's main process, if that is known. */
  processDirectory(taskId: string): string | undefined {
    const worker = this.#workers.get(taskId);
    const { pid } = worker?.status ?? {};
    return pid === undefined || pid === 0 ? undefined : worker?.runtime?.processDirectory(pid);
  }

  /** Fails a task that has lost an interface or a socket, so that it is replaced. */
  cutOff(taskId: string, error: string): void {
    this.#workers.get(taskId)?.cutOff(error);
  }

  /** Stops managing all tasks and leaves them running. The caller must close the runtimes. */
  close(): void {
    this.#isClosed = true;
    for (const worker of this.#workers.values()) worker.close();
    this.#workers.clear();
  }

  #epochMs(): number {
    return this.#deps.clock.epochMs();
  }

  #desiredStateOf(taskId: string): TaskAssignment['desiredState'] {
    const worker = this.#workers.get(taskId);
    return worker === undefined || hasEnded(worker.status.state) ? 'remove' : worker.desiredState;
  }

  /**
   * Finds an earlier task of a process's slot that is still stopping. Both see the host's files, and
   * the leader may have forgotten that task, or given up on it while the node was down.
   */
  #predecessorOf(task: TaskAssignment): TaskWorker | undefined {
    if (task.runtime !== 'process' || task.startsFirst || task.isOneOff) return undefined;
    return [...this.#workers.values()].find(({ assignment: old, status }) => {
      const isOfSlot = old.serviceName === task.serviceName && old.slot === task.slot;
      // A task that is assigned for removal has lost its slot, as by a scale to zero.
      const isReplaced =
        old.desiredState === (this.#assignedIds.has(old.id) ? 'shutdown' : 'remove');
      return isOfSlot && isReplaced && !old.isOneOff && !hasEnded(status.state);
    });
  }

  #add(record: TaskRecord, adopted?: AdoptedTask): void {
    if (this.#isClosed) return;
    const runtime = this.#deps.runtimes[record.assignment.runtime];
    const desiredStateOf = (taskId: string) => this.#desiredStateOf(taskId);
    const predecessor = () => this.#predecessorOf(record.assignment);
    const deps = { ...this.#deps, runtime, desiredStateOf, predecessor };
    const worker = new TaskWorker(deps, record, adopted);
    const { id } = record.assignment;
    this.#workers.set(id, worker);
    // Discard a task's state machine only when the task is removed and the leader no longer assigns
    // it. Discarding it earlier could create a second state machine or lose the task's final
    // status.
    void worker.removed.then(() => {
      if (!this.#assignedIds.has(id)) this.#workers.delete(id);
    });
  }
}
