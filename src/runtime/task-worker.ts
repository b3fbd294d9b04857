import { setTimeout as delay } from 'node:timers/promises';
import type { Clock, Log } from '../core/capabilities.ts';
import { errorText, operationFailed } from '../core/coded-error.ts';
import { Serial } from '../core/serial.ts';
import type { ExecCommand } from '../protocol/docker/exec-command.ts';
import type { TaskAssignment, TaskStatusReport } from '../protocol/session-protocol.ts';
import type { RunningCommand } from './exec/running-command.ts';
import { TaskEvents } from './task-events.ts';
import {
  type AdoptedTask,
  RuntimeError,
  type TaskExit,
  type TaskNetwork,
  type TaskRuntime,
  type UnhealthyTask,
  type WriterWait,
} from './task-runtime.ts';
import {
  advanceStatus,
  hasEnded,
  isExecFailure,
  nextStep,
  REBOOTED,
  type StatusChange,
  statusOfExit,
  statusOfUnhealthy,
  type TaskRecord,
} from './task-steps.ts';
import type { TaskStore } from './task-store.ts';

/** Delay before retrying a failed task removal. */
const REMOVE_RETRY_MS = 5_000;
/**
 * Delay before failing a task that lost a network interface. An exiting task also loses its
 * interfaces, and the delay lets the exit be reported instead.
 */
const CUT_OFF_MS = 3_000;

export interface TaskWorkerDeps extends Pick<WriterWait, 'desiredStateOf'> {
  readonly clock: Clock;
  readonly log: Log;
  readonly store: TaskStore;
  /** Undefined if this node lacks the required runtime. */
  readonly runtime: TaskRuntime | undefined;
  readonly network: TaskNetwork;
  /** Returns a task that must end before this one starts. */
  readonly predecessor: () => TaskWorker | undefined;
  /** Checks whether assignments that the node has received, but not applied yet, end a task. */
  readonly isWithdrawn?: (taskId: string) => boolean;
  /** Returns a promise while no task may start on this host. */
  readonly startHold?: () => Promise<void> | undefined;
  /** Callback that receives every new task status. A new state follows the attempt to save it. */
  readonly report: (status: TaskStatusReport) => void;
}

/**
 * Drives one task toward its desired state, one step at a time. Reports a terminal state only after
 * removing the task's interfaces, because the leader may then reallocate the task's addresses.
 */
export class TaskWorker {
  /** Resolves when the task is removed. Stays pending if the agent stops managing it first. */
  readonly removed: Promise<void>;
  /** Resolves when the resources from before an agent restart have been adopted or cleaned up. */
  readonly resumed: Promise<void>;
  readonly #deps: TaskWorkerDeps;
  readonly #log: Log;
  #record: TaskRecord;
  #isClosed = false;
  #isRemoved = false;
  #isHalted = false;
  #wake: () => void = () => {};
  readonly #ended = Promise.withResolvers<void>();
  /** Reason why an adopted task has not got its networks back. */
  #attachError: string | undefined;
  readonly #saves = new Serial();
  /** Undefined until the task has started. */
  #events: TaskEvents | undefined;
  /** Controller that aborts when the task's desired state is no longer `running`. */
  readonly #cancellation = new AbortController();

  /** @param adopted - State in which a task from before an agent restart was found. */
  constructor(deps: TaskWorkerDeps, record: TaskRecord, adopted?: AdoptedTask) {
    this.#deps = deps;
    this.#log = deps.log.child({ taskId: record.assignment.id });
    this.#record = record;
    this.resumed = this.#begin(adopted);
    this.removed = new Promise((resolve, reject) => {
      this.#drive().then((isRemoved) => {
        this.#isRemoved = isRemoved;
        if (isRemoved) resolve();
      }, reject);
    });
  }

  get assignment(): TaskAssignment {
    return this.#record.assignment;
  }

  get status(): TaskStatusReport {
    return this.#record.status;
  }

  get desiredState(): TaskAssignment['desiredState'] {
    return this.#record.assignment.desiredState;
  }

  /** True once the task is completely removed from this node. */
  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  get runtime(): TaskRuntime | undefined {
    return this.#deps.runtime;
  }

  /** Sets the desired state. Ignores a change back to `running`, and any change after `remove`. */
  desire(desiredState: TaskAssignment['desiredState']): void {
    const { assignment } = this.#record;
    if (desiredState === 'running' || desiredState === assignment.desiredState) return;
    if (assignment.desiredState === 'remove') return;
    this.#record = { ...this.#record, assignment: { ...assignment, desiredState } };
    this.#cancellation.abort();
    void this.#save();
    this.#wake();
  }

  /** Stops the task for the host's shutdown, although the leader may want it to run. */
  halt(): void {
    this.#isHalted ||= this.desiredState === 'running';
    this.desire('shutdown');
  }

  /** Starts a further command in the task. Returns undefined unless its process runs. */
  async exec(command: ExecCommand): Promise<RunningCommand | undefined> {
    return this.#isStarted ? await this.runtime?.exec(this.#record.assignment, command) : undefined;
  }

  /** Fails the task with `error`, unless it exits within {@link CUT_OFF_MS}. */
  cutOff(error: string): void {
    const events = this.#events;
    setTimeout(() => events?.cutOff(error), CUT_OFF_MS).unref();
  }

  /** Stops managing the task and leaves the task in its current state. */
  close(): void {
    this.#isClosed = true;
    this.#events?.close();
    this.#wake();
  }

  async #begin(adopted: AdoptedTask | undefined): Promise<void> {
    // Save only a new task. After an agent restart, a write would delay its return to the network.
    if (adopted === undefined && this.status.state === 'assigned') await this.#save();
    else await this.#resume(adopted);
  }

  async #drive(): Promise<boolean> {
    await this.resumed;
    // The node's start must not wait for this grace period.
    const error = this.#attachError;
    if (error !== undefined) await this.#stopAndFail(() => ({ state: 'failed', error }));
    while (!this.#isClosed) {
      const changed = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      const { desiredState } = this.#record.assignment;
      const step = nextStep(this.status.state, desiredState);
      if (step === 'accept') await this.#become({ state: 'accepted' });
      else if (step === 'prepare') await this.#prepare(changed);
      else if (step === 'start') await this.#start(changed);
      else if (step === 'stop') await this.#stop();
      else if (step === 'watch') await this.#watch(changed);
      else if (desiredState === 'remove') return await this.#remove();
      else await changed;
    }
    return false;
  }

  /** Resumes the task from the state that was saved before the agent restarted. */
  async #resume(adopted: AdoptedTask | undefined): Promise<void> {
    const { state } = this.status;
    if (hasEnded(state)) {
      await this.#release(); // The agent may have crashed earlier while releasing this task's resources.
    } else if (this.#record.hasRebooted) {
      await this.#release();
      await this.#become(REBOOTED);
    } else if (state === 'running' || state === 'starting') {
      await this.#resumeStarted(adopted);
    } else if (state === 'ready') {
      await this.#prepareResources();
    }
  }

  async #resumeStarted(adopted: AdoptedTask | undefined): Promise<void> {
    const { state } = this.status;
    if (adopted?.state === 'running') {
      try {
        const ports = await this.#attach(adopted.netnsPath);
        await this.#becomeStarted(adopted.pid, state === 'running', ports);
      } catch (error) {
        this.#log.warn({ error }, 'a task cannot run');
        this.#attachError = errorText(error);
      }
    } else if (adopted?.state === 'ended') {
      await this.#finish(adopted.exit, Math.max(adopted.exit.endedAtMs, this.status.timestampMs));
    } else {
      // The process may have run before the agent restarted. Fail rather than run it twice.
      await this.#finish({ exitCode: undefined, endedAtMs: this.#deps.clock.epochMs() });
    }
  }

  async #prepare(changed: Promise<void>): Promise<void> {
    // The predecessor's drain would in turn wait for a task that has its endpoints.
    const old = this.#deps.predecessor();
    if (old !== undefined) {
      const error = `waiting for ${old.assignment.name} to stop`;
      await this.#become({ state: 'preparing', error });
      return await Promise.race([old.#ended.promise, changed]);
    }
    await this.#become({ state: 'preparing' });
    const resources = await this.#prepareResources();
    if (resources !== undefined) await this.#become({ state: 'ready', ...resources });
  }

  /**
   * Creates the task's container or namespace, and attaches it to its networks. Returns undefined
   * if the task was rejected or should no longer run.
   */
  async #prepareResources(): Promise<Omit<StatusChange, 'state'> | undefined> {
    const { runtime } = this.#deps;
    const { assignment } = this.#record;
    try {
      if (runtime === undefined) {
        throw operationFailed(
          `Cannot run the task: this node has no ${assignment.runtime} runtime`,
        );
      }
      const netnsPath = await runtime.prepare(assignment, this.#cancellation.signal, (text) =>
        this.#showProgress(text),
      );
      const containerId = runtime.containerId?.(assignment.id);
      const remoteVolumes = runtime.remoteVolumes?.(assignment.id) ?? [];
      return {
        ...(await this.#attach(netnsPath)),
        ...(containerId === undefined ? {} : { containerId }),
        ...(remoteVolumes.length === 0 ? {} : { remoteVolumes }),
      };
    } catch (error) {
      // Canceled meanwhile. The stop step that follows releases the partly created resources.
      if (this.#cancellation.signal.aborted) return undefined;
      await this.#fail('rejected', error);
      return undefined;
    }
  }

  /** Reports a message without saving it, because a restarted agent prepares the task anew. */
  #showProgress(message: string): void {
    if (this.#isClosed || this.status.state !== 'preparing') return;
    this.#deps.report({ ...this.status, message });
  }

  async #attach(netnsPath: string | undefined): Promise<Pick<StatusChange, 'ports'>> {
    const kept = this.status.ports ?? [];
    const ports = await this.#deps.network.attach(this.#record.assignment, netnsPath, kept);
    return ports.length === 0 ? {} : { ports };
  }

  /** Starts the task. If it has started but is not healthy yet, waits for its health or exit. */
  async #start(changed: Promise<void>): Promise<void> {
    if (this.#isStarted) return await this.#watch(changed);
    const hold = this.#deps.startHold?.();
    if (hold !== undefined) return await Promise.race([hold, changed]);
    const { runtime, desiredStateOf, isWithdrawn } = this.#deps;
    const { assignment } = this.#record;
    const { signal } = this.#cancellation;
    const onWait = (error: string) => this.#become({ state: 'ready', error });
    try {
      await runtime?.awaitWriters?.(assignment, { desiredStateOf, onWait, signal });
      await this.#become({ state: 'starting' });
      // While a disk stalls, the leader may give the task's slot to another node.
      if (signal.aborted || isWithdrawn?.(assignment.id)) return this.desire('shutdown');
      await this.#becomeStarted(await runtime?.start(assignment), false);
    } catch (error) {
      if (error === signal.reason) return;
      await this.#fail('failed', error);
    }
  }

  /** True if the task's process has started and the task has not ended. */
  get #isStarted(): boolean {
    const { state, pid } = this.status;
    return state === 'running' || (state === 'starting' && pid !== undefined);
  }

  /**
   * Starts watching a started task and reports its status. The task stays `starting` until it is
   * healthy, and then until it listens on the ports of its service.
   */
  async #becomeStarted(
    pid: number | undefined,
    isHealthy: boolean,
    ports: Pick<StatusChange, 'ports'> = {},
  ): Promise<void> {
    const { runtime, network } = this.#deps;
    const { assignment } = this.#record;
    let ready: Promise<unknown> | undefined;
    if (!this.#isClosed && runtime !== undefined) {
      const health = pid === undefined ? undefined : runtime.watchHealth(assignment, isHealthy);
      const directory = pid ? runtime.processDirectory(pid) : undefined;
      const listening = (): Promise<unknown> | undefined =>
        directory === undefined
          ? undefined
          : network.untilListening?.(assignment, directory, health !== undefined);
      if (!isHealthy) ready = health === undefined ? listening() : health.healthy.then(listening);
      this.#events = new TaskEvents(runtime, assignment.id, health, ready);
    }
    const state = ready === undefined ? 'running' : 'starting';
    await this.#become({ state, ...ports, ...(pid === undefined ? {} : { pid }) });
  }

  /** Handles the next event of a started task. Returns early if the desired state changes. */
  async #watch(changed: Promise<void>): Promise<void> {
    const event = await this.#events?.next(this.status.state === 'running', changed);
    if (this.#isClosed || event === undefined) return;
    if (event.kind === 'ended') await this.#finish(event.exit);
    else if (event.kind === 'unhealthy') await this.#replaceUnhealthy(event.task);
    else if (event.kind === 'cut-off') await this.#stopAndFail(() => event.status);
    else await this.#become({ state: 'running' });
  }

  async #replaceUnhealthy({ output, results }: UnhealthyTask): Promise<void> {
    this.#log.warn({ checks: results }, 'a task is unhealthy');
    await this.#stopAndFail((exit) => statusOfUnhealthy(exit, output));
  }

  /** Stops a broken task and reports the failure, so that the leader replaces the task. */
  async #stopAndFail(statusOf: (exit: Partial<TaskExit>) => StatusChange): Promise<void> {
    const exit = await this.#end();
    if (this.#isClosed) return;
    await this.#release();
    await this.#become(exit?.stoppedBy ? statusOfExit(exit, undefined) : statusOf(exit ?? {}));
  }

  async #stop(): Promise<void> {
    const exit = this.#isStarted ? await this.#end() : undefined;
    if (this.#isClosed) return;
    await this.#release();
    const { exitCode, stoppedBy } = exit ?? {};
    await this.#become({
      state: 'shutdown',
      ...(exitCode === undefined ? {} : { exitCode }),
      ...((stoppedBy || this.#isHalted) && { isNodeFault: true }),
    });
  }

  /** Drains and stops a started task. Returns undefined if the agent stops managing it first. */
  async #end(): Promise<TaskExit | undefined> {
    const { runtime, network } = this.#deps;
    const { assignment } = this.#record;
    this.#events?.close();
    const ended = runtime?.wait(assignment.id);
    // Only a `running` task has flows to drain. The task's exit ends the drain early.
    if (this.status.state === 'running' && this.#attachError === undefined) {
      await Promise.race([this.#attempt('drain', () => network.drain(assignment)), ended]);
    }
    if (this.#isClosed) return undefined;
    await this.#attempt('stop', async () => runtime?.stop(assignment));
    return await ended;
  }

  /** @param atMs - Time of an exit that happened while no agent ran. */
  async #finish(exit: TaskExit, atMs?: number): Promise<void> {
    // The release takes seconds on a busy node. A waiting command must not count them as uptime.
    const { exitCode } = exit;
    if (exitCode && atMs === undefined) this.#deps.report({ ...this.status, exitCode });
    await this.#release();
    const lastErrorLine = isExecFailure(exitCode) ? await this.#lastErrorLine() : undefined;
    await this.#become(statusOfExit(exit, lastErrorLine), atMs);
  }

  async #fail(state: 'failed' | 'rejected', error: unknown): Promise<void> {
    this.#log.warn({ error }, 'a task cannot run');
    await this.#release();
    const isNodeFault = error instanceof RuntimeError && error.detail.code === 'NODE_FAULT';
    await this.#become({ state, error: errorText(error), ...(isNodeFault && { isNodeFault }) });
  }

  async #release(): Promise<void> {
    const { assignment } = this.#record;
    this.#events?.close();
    await this.#attempt('detach', () => this.#deps.network.detach(assignment));
    await this.#attempt('release', async () => this.#deps.runtime?.release(assignment.id));
  }

  /** Removes the task, with retries. Returns false if the agent stops managing it first. */
  async #remove(): Promise<boolean> {
    const { id } = this.#record.assignment;
    const remove = async () => {
      await this.#deps.runtime?.remove(id);
      await this.#saves.idle;
      await this.#deps.store.remove(id);
    };
    while (!(await this.#attempt('remove', remove))) {
      if (this.#isClosed) return false;
      await delay(REMOVE_RETRY_MS, undefined, { ref: false });
    }
    return true;
  }

  async #lastErrorLine(): Promise<string | undefined> {
    let line: string | undefined;
    const records = this.#deps.runtime?.logs(this.status.taskId, { follow: false, tail: 1 }) ?? [];
    for await (const record of records) if (record.stream === 'stderr') line = record.line;
    return line;
  }

  /** Runs an operation, and returns true on success. Logs an error instead of throwing. */
  async #attempt(step: string, action: () => Promise<unknown>): Promise<boolean> {
    try {
      await action();
      return true;
    } catch (error) {
      this.#log.error({ error, step }, 'a step of a task failed');
      return false;
    }
  }

  async #become(change: StatusChange, atMs = this.#deps.clock.epochMs()): Promise<void> {
    if (this.#isClosed) return; // Do not change the task's status after close(), because another agent process may manage the task by then.
    const status = advanceStatus(this.status, change, atMs);
    this.#record = { ...this.#record, status };
    await this.#save();
    this.#deps.report(status);
    if (hasEnded(status.state)) this.#ended.resolve();
  }

  /** Queues a write to disk. A failure is only logged, because a full disk must not stop tasks. */
  #save(): Promise<void> {
    const save = () => this.#deps.store.save(this.#record);
    return this.#saves.run(async () => {
      await this.#attempt('save', save);
    });
  }
}
