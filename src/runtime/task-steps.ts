import type {
  PortAssignment,
  TaskAssignment,
  TaskState,
  TaskStatusReport,
} from '../manager/protocol/session-protocol.ts';
import type { TaskExit } from './task-runtime.ts';

/** A task as a node knows it: what it is to be, and what it is. */
export interface TaskRecord {
  readonly assignment: TaskAssignment;
  readonly status: TaskStatusReport;
}

/**
 * What to do with a task next.
 *
 * - `watch`: wait until it ends, or something else is wanted of it
 * - `rest`: it has ended; only its removal remains
 */
export type TaskStep = 'accept' | 'prepare' | 'start' | 'watch' | 'stop' | 'rest';

/** States that a task never leaves. */
const ENDED_STATES: ReadonlySet<TaskState> = new Set([
  'complete',
  'shutdown',
  'failed',
  'rejected',
  'remove',
  'orphaned',
]);

/** Whether `state` is one that a task never leaves. */
export function hasEnded(state: TaskState): boolean {
  return ENDED_STATES.has(state);
}

/**
 * Decides the next step of a task (swarmkit `agent/exec/controller.go`, Do).
 *
 * @param state - What the task is.
 * @param desired - What it is to be.
 */
export function nextStep(state: TaskState, desired: TaskAssignment['desiredState']): TaskStep {
  if (hasEnded(state)) return 'rest';
  if (desired !== 'running') return 'stop';
  switch (state) {
    case 'accepted':
    case 'preparing':
      return 'prepare';
    case 'ready':
    case 'starting':
      return 'start';
    case 'running':
      return 'watch';
    default:
      return 'accept';
  }
}

/** What a status says, in swarmkit's words, which `docker service ps` shows. */
const MESSAGES: Readonly<Partial<Record<TaskState, string>>> = {
  accepted: 'accepted',
  preparing: 'preparing',
  ready: 'prepared',
  starting: 'starting',
  running: 'started',
  complete: 'finished',
  shutdown: 'shutdown',
};

/** A check's first line becomes part of a status, which every reader of the cluster gets. */
const CHECK_LINE_CHARACTERS_MAX = 256;
/**
 * An error may repeat a command or a line of output, which are of any length. A report of all tasks must
 * not become larger than a manager takes.
 */
const ERROR_CHARACTERS_MAX = 1_024;
/** Of those, the last ones say what is wrong with what was repeated. */
const ERROR_END_CHARACTERS = 200;

/** What is known beside the new state. */
export interface StatusChange {
  readonly state: TaskState;
  readonly error?: string;
  readonly pid?: number;
  readonly exitCode?: number;
  readonly containerId?: string;
  readonly ports?: readonly PortAssignment[];
}

/**
 * The status that follows `before`. A failure keeps the message of the state it happened in, as in
 * swarmkit; the process id stays once it is known, and ports until the task has ended.
 */
export function advanceStatus(
  before: TaskStatusReport,
  change: StatusChange,
  timestampMs: number,
): TaskStatusReport {
  const message = MESSAGES[change.state] ?? before.message;
  const { ports: _, ...portless } = before;
  const isOver = hasEnded(change.state);
  const { error } = change;
  const bounded = error === undefined ? {} : { error: boundedError(error) };
  return { ...(isOver ? portless : before), ...change, ...bounded, message, timestampMs };
}

function boundedError(error: string): string {
  if (error.length <= ERROR_CHARACTERS_MAX) return error;
  const start = error.slice(0, ERROR_CHARACTERS_MAX - ERROR_END_CHARACTERS - 1);
  return `${start}…${error.slice(-ERROR_END_CHARACTERS)}`;
}

/** The status of a task that has just been assigned. */
export function assignedStatus(taskId: string, timestampMs: number): TaskStatusReport {
  return { taskId, state: 'assigned', message: 'assigned', timestampMs };
}

/**
 * What becomes of a task whose process ended by itself.
 *
 * @param saidLast - The last line that it wrote to standard error, for the cases in which that is the
 *   only reason there is: exit codes 126 and 127 mean that the command could not be executed (POSIX.1,
 *   Shell 2.8.2).
 */
export function statusOfExit(exit: TaskExit, saidLast: string | undefined): StatusChange {
  const { exitCode, outOfMemory, reason } = exit;
  if (exitCode === undefined) {
    const lost = 'task: ended while nobody watched, its exit code is lost';
    return { state: 'failed', error: reason ?? lost };
  }
  if (exitCode === 0) return { state: 'complete', exitCode };
  const cause = outOfMemory === true ? 'out of memory (OOMKilled)' : saidLast;
  const isKnown = outOfMemory === true || isExecFailure(exitCode);
  return { state: 'failed', exitCode, error: exitError(exitCode, isKnown ? cause : undefined) };
}

/**
 * What becomes of a task that was stopped because it was unhealthy (moby
 * `daemon/cluster/executor/container/controller.go`, Start and Wait, and `errors.go`).
 *
 * @param said - What the last check wrote.
 */
export function statusOfUnhealthy({ exitCode }: Partial<TaskExit>, said: string): StatusChange {
  const line = said.trim().split('\n', 1)[0]?.trim().slice(0, CHECK_LINE_CHARACTERS_MAX) ?? '';
  const cause = `dockerexec: unhealthy container${line === '' ? '' : `: ${line}`}`;
  if (exitCode === undefined) return { state: 'failed', error: `task: ${cause}` };
  const error = exitCode === 0 ? `task: ${cause}` : exitError(exitCode, cause);
  return { state: 'failed', exitCode, error };
}

function exitError(exitCode: number, cause: string | undefined): string {
  return `task: non-zero exit (${exitCode})${cause === undefined ? '' : `: ${cause}`}`;
}

/** Tells whether the command could not be executed: env(1) and setpriv(1) end with these codes. */
export function isExecFailure(exitCode: number | undefined): boolean {
  return exitCode === 125 || exitCode === 126 || exitCode === 127;
}
