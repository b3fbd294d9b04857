import { CodedError } from '../core/coded-error.ts';
import type { ExecCommand } from '../protocol/docker/exec-command.ts';
import type { PortAssignment, TaskAssignment } from '../protocol/session-protocol.ts';
import type { RunningCommand } from './exec/running-command.ts';

export interface TaskExit {
  /**
   * Exit code, or 128 plus the signal number if a signal killed the process, as in a shell.
   * Undefined if the task's exit was not recorded, for example after a host crash.
   */
  readonly exitCode: number | undefined;
  readonly endedAtMs: number;
  /** True if the kernel's OOM killer killed a process because the task reached its memory limit. */
  readonly outOfMemory?: boolean;
  /** Error message that explains a missing exit code, if the cause is known. */
  readonly reason?: string;
  /** Present if the task did not end by itself or by weft, so that its exit code means nothing. */
  readonly stoppedBy?: 'engine' | 'host';
}

/** Details of a task that failed too many consecutive health checks. */
export interface UnhealthyTask {
  /** Output of the last check, or the reason why it did not finish. BOUNDED to 4 KiB. */
  readonly output: string;
  /** Latest health check results, oldest first. The list is BOUNDED to five results. */
  readonly results: readonly { readonly exitCode: number | undefined; readonly output: string }[];
}

/** Monitor of a task's health. Neither promise rejects, and neither resolves after `close`. */
export interface TaskHealth {
  /** Resolves at the first successful check, or at once if the task was already healthy. */
  readonly healthy: Promise<void>;
  /** Promise that resolves when the task has failed too many consecutive health checks. */
  readonly unhealthy: Promise<UnhealthyTask>;
  close(): void;
}

/** Task that the agent saved to disk before it restarted. */
export interface RememberedTask {
  readonly task: TaskAssignment;
  /** Pid of the task's main process. Undefined if the task had not started. */
  readonly pid: number | undefined;
}

/** State of a task's process as found at agent startup: never started, running or ended. */
export type FoundProcess =
  /** A task that never started. */
  | { readonly state: 'prepared' }
  | { readonly state: 'running'; readonly pid: number }
  | { readonly state: 'ended'; readonly exit: TaskExit };

/** Task that was created before the agent restarted, with the state in which it was found. */
export type AdoptedTask = FoundProcess & {
  readonly taskId: string;
  /** Network namespace path that {@link TaskRuntime.prepare} returned. */
  readonly netnsPath: string | undefined;
};

export interface WriterWait {
  /** Returns the desired state of another task: `remove` if it is unknown or has ended. */
  readonly desiredStateOf: (taskId: string) => TaskAssignment['desiredState'];
  /** Receives each new reason for the wait. */
  readonly onWait: (reason: string) => Promise<void>;
  readonly signal: AbortSignal;
}

/** One line of a task's output. */
export interface LogRecord {
  /** Time at which the agent or the engine read the line, since the Unix epoch. */
  readonly timestampMs: number;
  readonly stream: 'stdout' | 'stderr';
  /** Text of the log line, without its newline. Invalid UTF-8 bytes become U+FFFD. */
  readonly line: string;
  /** True if no newline follows, as after a piece of an overlong line, or after the last output. */
  readonly partial: boolean;
  /** Log driver's attributes, as URL-escaped `name=value` with commas. */
  readonly attributes?: string;
}

/** Options for reading a task's log, like `--follow` and `--tail` of `docker logs`. */
export interface LogOptions {
  /** True to stream new log lines until the task ends or `signal` aborts. */
  readonly follow: boolean;
  /** Number of most recent log lines to start with. Undefined selects all lines. */
  readonly tail?: number;
  readonly signal?: AbortSignal;
}

export type RuntimeErrorDetail =
  | { readonly code: 'COMMAND_NOT_FOUND'; readonly command: string }
  | { readonly code: 'COMMAND_NOT_EXECUTABLE'; readonly command: string }
  | { readonly code: 'DIRECTORY_NOT_FOUND'; readonly directory: string }
  | { readonly code: 'USER_NOT_FOUND'; readonly user: string }
  | { readonly code: 'BAD_SIGNAL'; readonly signal: string }
  | { readonly code: 'BAD_ULIMIT'; readonly name: string; readonly reason: string }
  /** Failure to apply a task's resource limit. `reason` is the complete error message. */
  | { readonly code: 'LIMIT_REFUSED'; readonly reason: string }
  | { readonly code: 'CONTENT_NOT_FOUND'; readonly kind: string; readonly name: string }
  | {
      readonly code: 'FILE_REFUSED';
      /** File that could not be mounted, such as `secret password`. */
      readonly what: string;
      readonly path: string;
      readonly reason: string;
    }
  | { readonly code: 'START_FAILED'; readonly reason: string }
  /** Fault of the node's engine or disk, which is not the task's. */
  | { readonly code: 'NODE_FAULT'; readonly reason: string }
  /** Refusal of a request by the Docker Engine. `reason` is the complete error message. */
  | { readonly code: 'ENGINE_REFUSED'; readonly reason: string }
  | { readonly code: 'LOG_UNREADABLE'; readonly reason: string };

/** Error for a task that cannot run as specified. The operator sees the message verbatim. */
export class RuntimeError extends CodedError<RuntimeErrorDetail> {
  override readonly name = 'RuntimeError';

  constructor(detail: RuntimeErrorDetail, options?: ErrorOptions) {
    super(detail, runtimeErrorMessage(detail), options);
  }
}

function runtimeErrorMessage(detail: RuntimeErrorDetail): string {
  switch (detail.code) {
    case 'COMMAND_NOT_FOUND':
      return `Cannot start ${JSON.stringify(detail.command)}: no such file on this node or in PATH`;
    case 'COMMAND_NOT_EXECUTABLE':
      return `Cannot start ${JSON.stringify(detail.command)}: it is not an executable file`;
    case 'DIRECTORY_NOT_FOUND':
      return `Cannot start in ${JSON.stringify(detail.directory)}: no such directory on this node`;
    case 'USER_NOT_FOUND':
      return `Cannot run as ${JSON.stringify(detail.user)}: no such user or group on this node`;
    case 'BAD_SIGNAL':
      return `Cannot stop with ${JSON.stringify(detail.signal)}: expected a signal such as SIGTERM`;
    case 'BAD_ULIMIT':
      return `Cannot set the limit ${JSON.stringify(detail.name)}: ${detail.reason}`;
    case 'LIMIT_REFUSED':
      return detail.reason;
    case 'CONTENT_NOT_FOUND': // This error message follows moby `daemon/container_operations_unix.go` and swarmkit `agent/secrets`.
      return `unable to get ${detail.kind} from ${detail.kind} store: ${detail.kind} ${detail.name} not found`;
    case 'FILE_REFUSED':
      return `Cannot put ${detail.what} at ${JSON.stringify(detail.path)}: ${detail.reason}`;
    case 'START_FAILED':
    case 'NODE_FAULT':
      return `Cannot start the task: ${detail.reason}`;
    case 'ENGINE_REFUSED':
      return detail.reason;
    case 'LOG_UNREADABLE':
      return `Cannot read the log of the task: ${detail.reason}`;
  }
}

/**
 * Runtime that runs tasks as host processes or as containers. Calls for one task never overlap. Any
 * call may be repeated, because a restarted agent does not know which calls completed.
 */
export interface TaskRuntime {
  /**
   * Finds the tasks that were prepared or started before the agent restarted. Leaves the processes
   * of saved tasks untouched. Call this method once, before any other.
   *
   * @param remembered - Saved tasks of this runtime. The runtime either returns or removes any
   *   other task that it finds.
   */
  adopt(remembered: readonly RememberedTask[]): Promise<readonly AdoptedTask[]>;

  /**
   * Creates the resources that a task needs, and checks that the task can start.
   *
   * @param signal - Aborts when the task should no longer run. The call may then reject with the
   *   signal's reason.
   * @param onProgress - Receives the progress of a long preparation, seldom enough to store it.
   * @returns the path of the task's network namespace. Its only interface is loopback, which is up.
   *   Undefined if the runtime creates the namespace and its interfaces at start.
   * @throws {RuntimeError} if this node lacks something that the service requires
   */
  prepare(
    task: TaskAssignment,
    signal: AbortSignal,
    onProgress?: (text: string) => void,
  ): Promise<string | undefined>;

  /** Waits until no task that should be gone can write to the mounts of a prepared task. */
  awaitWriters?(task: TaskAssignment, wait: WriterWait): Promise<void>;

  /**
   * Starts a prepared task.
   *
   * @returns the pid of the main process; 0 if the process has already exited and its pid is
   *   unknown
   * @throws {RuntimeError} if the task cannot start
   */
  start(task: TaskAssignment): Promise<number>;

  /**
   * Starts monitoring the health checks of a running task.
   *
   * @param isHealthy - True if the task was already healthy before the agent restarted.
   * @returns undefined if the task has no health check
   */
  watchHealth(task: TaskAssignment, isHealthy: boolean): TaskHealth | undefined;

  /**
   * Starts a further command in a started task. Unlike the other calls, it may overlap any of them.
   *
   * @throws {Error} with a reason for the operator
   */
  exec(task: TaskAssignment, command: ExecCommand): Promise<RunningCommand>;

  /** Waits for a started task to exit. Resolves at once if the task has already exited. */
  wait(taskId: string): Promise<TaskExit>;

  /**
   * Sends the task's stop signal, waits up to the grace period, then kills all the task's
   * processes. Does nothing if the task is not running.
   */
  stop(task: TaskAssignment): Promise<void>;

  /** Releases an ended task's resources, such as its network namespace. Its log remains. */
  release(taskId: string): Promise<void>;

  /** Frees a task's resources and deletes all its remaining state, including its log. */
  remove(taskId: string): Promise<void>;

  /** Yields a task's log lines, oldest first. Yields nothing for an unknown task. */
  logs(taskId: string, options: LogOptions): AsyncIterable<LogRecord>;

  /** Returns the procfs directory of a pid from {@link TaskRuntime.start}, if it is accessible. */
  processDirectory(pid: number): string | undefined;

  /** Returns the container id of a prepared task. Runtimes without containers omit this method. */
  containerId?(taskId: string): string | undefined;

  /** Lists the volumes of a prepared task that, unlike its spec, are not on the node's disk. */
  remoteVolumes?(taskId: string): readonly string[];

  /** Stops tracking. The tasks go on running, and the next {@link TaskRuntime.adopt} finds them. */
  close(): Promise<void>;
}

/** Attaches tasks to the overlay networks, drains them and detaches them. */
export interface TaskNetwork {
  /**
   * Creates a task's network interfaces. The call is idempotent, because a restarted agent repeats
   * it for each running task.
   *
   * @param netnsPath - Path of the task's network namespace. Undefined for a container, whose
   *   interfaces the Docker Engine requests at start.
   * @param kept - Published ports that an earlier call returned, possibly before an agent restart.
   * @returns the task's host-mode ports, each with the port number that this node publishes
   */
  attach(
    task: TaskAssignment,
    netnsPath: string | undefined,
    kept: readonly PortAssignment[],
  ): Promise<readonly PortAssignment[]>;
  /**
   * Waits until a started and healthy task listens on the ports of its service, or for a timeout.
   * The task stays `starting` meanwhile.
   *
   * @param isHealthy - True if the task has passed a health check.
   * @returns undefined if the task need not wait
   */
  untilListening?(
    task: TaskAssignment,
    processDirectory: string,
    isHealthy: boolean,
  ): Promise<unknown> | undefined;
  /**
   * Drains a task before its stop signal. Resolves when peers have stopped sending new flows to the
   * task, or after a timeout.
   */
  drain(task: TaskAssignment): Promise<void>;
  /** Removes a task's interfaces, after its exit and before its namespace goes. Idempotent. */
  detach(task: TaskAssignment): Promise<void>;
}
