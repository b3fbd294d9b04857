import type { PortAssignment, TaskAssignment } from '../manager/protocol/session-protocol.ts';

/** How a task's process ended. */
export interface TaskExit {
  /**
   * Its exit code; 128 plus the signal's number when a signal ended it, as in a shell. Undefined when
   * nobody saw it end (the machine went down, or the supervisor was killed as well).
   */
  readonly exitCode: number | undefined;
  readonly endedAtMs: number;
  /** Whether the kernel killed a process of the task because it used all the memory that it may. */
  readonly outOfMemory?: boolean;
  /** Why there is no exit code, if that is known: a sentence. */
  readonly reason?: string;
}

/** A task that has failed too many checks in a row. */
export interface UnhealthyTask {
  /** What the last check wrote, or why it did not end. BOUNDED to 4 KiB. */
  readonly output: string;
  /** The last checks, oldest first. BOUNDED to five. */
  readonly results: readonly { readonly exitCode: number | undefined; readonly output: string }[];
}

/** How a task with a health check fares. */
export interface TaskHealth {
  /** Resolves when a check has succeeded; at once for a task that was healthy before. */
  readonly healthy: Promise<void>;
  /** Resolves when the task is to be given up. Neither rejects, nor resolves after a close. */
  readonly unhealthy: Promise<UnhealthyTask>;
  close(): void;
}

/** A task of an earlier agent, as that one knew it. */
export interface RememberedTask {
  readonly task: TaskAssignment;
  /** Of its first process; undefined if it was not started. */
  readonly pid: number | undefined;
}

/** How a runtime found a task's process when the agent started. */
export type FoundProcess =
  /** It never ran. */
  | { readonly state: 'prepared' }
  | { readonly state: 'running'; readonly pid: number }
  | { readonly state: 'ended'; readonly exit: TaskExit };

/** A task that has resources of an earlier agent. */
export type AdoptedTask = FoundProcess & {
  readonly taskId: string;
  /** As {@link TaskRuntime.prepare} returned it. */
  readonly netnsPath: string | undefined;
};

/** One line of a task's output. */
export interface LogRecord {
  /** When the agent read it: milliseconds since the Unix epoch. */
  readonly timestampMs: number;
  readonly stream: 'stdout' | 'stderr';
  /** The text without its newline; bytes that are not UTF-8 read as U+FFFD. */
  readonly line: string;
  /** True for a piece of a line that was too long: the next record of the stream continues it. */
  readonly partial: boolean;
}

/** Which records to read. */
export interface LogOptions {
  /** Go on with new records until the task has ended or `signal` aborts. */
  readonly follow: boolean;
  /** How many of the records at hand to begin with; undefined for all. */
  readonly tail?: number;
  readonly signal?: AbortSignal;
}

/** Why a task cannot be run. */
export type RuntimeErrorDetail =
  | { readonly code: 'COMMAND_NOT_FOUND'; readonly command: string }
  | { readonly code: 'COMMAND_NOT_EXECUTABLE'; readonly command: string }
  | { readonly code: 'DIRECTORY_NOT_FOUND'; readonly directory: string }
  | { readonly code: 'USER_NOT_FOUND'; readonly user: string }
  | { readonly code: 'BAD_SIGNAL'; readonly signal: string }
  | { readonly code: 'BAD_ULIMIT'; readonly name: string; readonly reason: string }
  /** `reason` is the whole sentence. */
  | { readonly code: 'LIMIT_REFUSED'; readonly reason: string }
  | { readonly code: 'CONTENT_NOT_FOUND'; readonly kind: string; readonly name: string }
  | {
      readonly code: 'FILE_REFUSED';
      /** Such as `secret password`. */
      readonly what: string;
      readonly path: string;
      readonly reason: string;
    }
  | { readonly code: 'START_FAILED'; readonly reason: string }
  /** `reason` is the engine's whole sentence. */
  | { readonly code: 'ENGINE_REFUSED'; readonly reason: string }
  | { readonly code: 'LOG_UNREADABLE'; readonly reason: string };

/** A task that cannot be run as its service asks. The message goes to the operator as it is. */
export class RuntimeError extends Error {
  override readonly name = 'RuntimeError';
  readonly detail: RuntimeErrorDetail;

  constructor(detail: RuntimeErrorDetail, options?: ErrorOptions) {
    super(runtimeErrorMessage(detail), options);
    this.detail = detail;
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
    case 'CONTENT_NOT_FOUND': // moby `daemon/container_operations_unix.go`, swarmkit `agent/secrets`
      return `unable to get ${detail.kind} from ${detail.kind} store: ${detail.kind} ${detail.name} not found`;
    case 'FILE_REFUSED':
      return `Cannot put ${detail.what} at ${JSON.stringify(detail.path)}: ${detail.reason}`;
    case 'START_FAILED':
      return `Cannot start the task: ${detail.reason}`;
    case 'ENGINE_REFUSED':
      return detail.reason;
    case 'LOG_UNREADABLE':
      return `Cannot read the log of the task: ${detail.reason}`;
  }
}

/**
 * Something that runs tasks: a process, or a container of an engine. Calls for one task never
 * overlap; every call may be repeated, because an agent that was killed does not know how far it got.
 */
export interface TaskRuntime {
  /**
   * Finds the tasks that ran, or were to run, under an earlier agent. Call it first and once. It
   * changes nothing that runs for a task that is remembered.
   *
   * @param remembered - Those of this runtime. Others that it finds are among the result, or it ends them.
   */
  adopt(remembered: readonly RememberedTask[]): Promise<readonly AdoptedTask[]>;

  /**
   * Makes all that the task needs before it can start, and checks that it can.
   *
   * @returns the path of its network namespace, with its loopback up and no other interface; undefined if
   *   the runtime makes one with its interfaces when the task starts
   * @param signal - Aborted when the task is not wanted any more: a wait may end then, by its reason.
   * @throws {RuntimeError} if its service asks for something that this node does not have
   */
  prepare(task: TaskAssignment, signal: AbortSignal): Promise<string | undefined>;

  /**
   * Starts the prepared task.
   *
   * @returns the id of its first process; 0 if it has ended by then and that is known no more
   * @throws {RuntimeError} if it cannot be started
   */
  start(task: TaskAssignment): Promise<number>;

  /**
   * Begins to check a started or adopted task.
   *
   * @param isHealthy - Whether it was found healthy before, under an earlier agent.
   * @returns undefined if it has no health check
   */
  watchHealth(task: TaskAssignment, isHealthy: boolean): TaskHealth | undefined;

  /** Resolves when a started or adopted task has ended; at once when it has already. */
  wait(taskId: string): Promise<TaskExit>;

  /**
   * Sends the task's stop signal, waits for its grace period, then kills all of it. A task that does
   * not run is left alone.
   */
  stop(task: TaskAssignment): Promise<void>;

  /** Frees what an ended task no longer needs, its network namespace above all. Its logs stay. */
  release(taskId: string): Promise<void>;

  /** Releases the task and deletes the rest of it, logs included. */
  remove(taskId: string): Promise<void>;

  /** What the task wrote, oldest first. Empty when the task is unknown. */
  logs(taskId: string, options: LogOptions): AsyncIterable<LogRecord>;

  /**
   * Where a process of a task is found in a proc file system; undefined if that is out of reach.
   *
   * @param pid - What {@link TaskRuntime.start} returned.
   */
  processDirectory(pid: number): string | undefined;

  /** What the engine calls the container of a prepared task; absent where tasks have none. */
  containerId?(taskId: string): string | undefined;

  /** Lets go of all tasks. They run on, and the next {@link TaskRuntime.adopt} finds them. */
  close(): Promise<void>;
}

/** The network side of a task: made by whoever owns the data plane. */
export interface TaskNetwork {
  /**
   * Gives the task its interfaces. Repeatable: called again for a running task after the agent
   * started anew.
   *
   * @param netnsPath - What {@link TaskRuntime.prepare} returned. Undefined: its interfaces are made when
   *   whoever starts it asks for them, at the addresses of its attachments.
   * @param kept - What it returned before, under this agent or an earlier one.
   * @returns the ports of this node that lead to the task, each of its `hostPorts` with a number
   */
  attach(
    task: TaskAssignment,
    netnsPath: string | undefined,
    kept: readonly PortAssignment[],
  ): Promise<readonly PortAssignment[]>;
  /**
   * Called before the stop signal: resolves when peers send no new flows to the task, or gave up
   * waiting for them.
   */
  drain(task: TaskAssignment): Promise<void>;
  /** Takes the interfaces away, after the task ended and before its namespace goes. Repeatable. */
  detach(task: TaskAssignment): Promise<void>;
}
