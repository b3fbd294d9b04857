import type { TaskState } from '../protocol/docker/docker-api.ts';
import { exitError, UNHEALTHY } from '../protocol/docker/task-errors.ts';
import type {
  PortAssignment,
  TaskAssignment,
  TaskStatusReport,
} from '../protocol/session-protocol.ts';
import type { TaskExit } from './task-runtime.ts';

/** Desired state and observed state of a task on this node. */
export interface TaskRecord {
  readonly assignment: TaskAssignment;
  readonly status: TaskStatusReport;
  /** True if the host has booted since the task started. */
  readonly hasRebooted?: true;
}

/**
 * Next step in the reconciliation of a task.
 *
 * - `watch`: wait until the task exits or its desired state changes
 * - `rest`: the task has ended, and only its removal remains
 */
export type TaskStep = 'accept' | 'prepare' | 'start' | 'watch' | 'stop' | 'rest';

/** Terminal task states. */
const ENDED_STATES: ReadonlySet<TaskState> = new Set([
  'complete',
  'shutdown',
  'failed',
  'rejected',
  'remove',
  'orphaned',
]);

export function hasEnded(state: TaskState): boolean {
  return ENDED_STATES.has(state);
}

/** Chooses the next step as swarmkit does (`agent/exec/controller.go`, Do). */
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

/** Status messages in swarmkit's wording, which `docker service ps` shows. */
const MESSAGES: Readonly<Partial<Record<TaskState, string>>> = {
  accepted: 'accepted',
  preparing: 'preparing',
  ready: 'prepared',
  starting: 'starting',
  running: 'started',
  complete: 'finished',
  shutdown: 'shutdown',
};

/** Maximum length of a check's output in a status. Small, because the cluster state stores it. */
const CHECK_LINE_CHARACTERS_MAX = 256;
/**
 * Maximum length of the error in a task status. An error may quote a command or output of any
 * length. A report of all tasks must fit the manager's message size limit.
 */
const ERROR_CHARACTERS_MAX = 1_024;
/** Number of trailing characters that a shortened error keeps. They usually state the cause. */
const ERROR_END_CHARACTERS = 200;

/** A task's new state and the status fields that change with the state. */
export interface StatusChange {
  readonly state: TaskState;
  readonly error?: string;
  readonly isNodeFault?: true;
  readonly pid?: number;
  readonly exitCode?: number;
  readonly containerId?: string;
  readonly ports?: readonly PortAssignment[];
  readonly remoteVolumes?: readonly string[];
}

/**
 * Returns a task's status after a state change. As in swarmkit, a failed task keeps the status
 * message of its previous state. The pid persists once known. The published ports persist until the
 * task ends.
 */
export function advanceStatus(
  before: TaskStatusReport,
  change: StatusChange,
  atMs: number,
): TaskStatusReport {
  const message = MESSAGES[change.state] ?? before.message;
  const { error: _error, ...kept } = before;
  const { ports: _ports, ...portless } = kept;
  const isOver = hasEnded(change.state);
  const { error } = change;
  const bounded = error === undefined ? {} : { error: boundedError(error) };
  // A restarted agent confirms the state of a task, which has had that state since earlier.
  const timestampMs = change.state === before.state ? before.timestampMs : atMs;
  return { ...(isOver ? portless : kept), ...change, ...bounded, message, timestampMs };
}

/** Status of a task that ran before the host's last boot. Any exit code is the shutdown's. */
export const REBOOTED: StatusChange = {
  state: 'failed',
  error: 'task: the node restarted',
  isNodeFault: true,
};

function boundedError(error: string): string {
  if (error.length <= ERROR_CHARACTERS_MAX) return error;
  const start = error.slice(0, ERROR_CHARACTERS_MAX - ERROR_END_CHARACTERS - 1);
  return `${start}…${error.slice(-ERROR_END_CHARACTERS)}`;
}

export function assignedStatus(taskId: string, timestampMs: number): TaskStatusReport {
  return { taskId, state: 'assigned', message: 'assigned', timestampMs };
}

/**
 * Returns the new status of a task that ended without weft's stop.
 *
 * @param lastErrorLine - Last line of the task's stderr. It explains why a command could not be
 *   executed (exit codes 125 to 127; POSIX.1, Shell 2.8.2).
 */
export function statusOfExit(exit: TaskExit, lastErrorLine: string | undefined): StatusChange {
  const { exitCode, outOfMemory, reason, stoppedBy } = exit;
  if (stoppedBy !== undefined) {
    const error = `task: stopped by the ${stoppedBy}`;
    return { state: 'failed', error, isNodeFault: true, ...(exitCode ? { exitCode } : {}) };
  }
  if (exitCode === undefined) {
    const lost = 'task: exited while unsupervised, its exit code is lost';
    return { state: 'failed', error: reason ?? lost };
  }
  if (exitCode === 0) return { state: 'complete', exitCode };
  const cause = outOfMemory === true ? 'out of memory (OOMKilled)' : lastErrorLine;
  const isKnown = outOfMemory === true || isExecFailure(exitCode);
  return { state: 'failed', exitCode, error: exitError(exitCode, isKnown ? cause : undefined) };
}

/**
 * Returns the status change for a task that was stopped as unhealthy (moby
 * `daemon/cluster/executor/container/controller.go`, Start and Wait, and `errors.go`).
 *
 * @param checkOutput - Output of the last health check.
 */
export function statusOfUnhealthy(
  { exitCode }: Partial<TaskExit>,
  checkOutput: string,
): StatusChange {
  const line =
    checkOutput.trim().split('\n', 1)[0]?.trim().slice(0, CHECK_LINE_CHARACTERS_MAX) ?? '';
  const cause = `${UNHEALTHY}${line === '' ? '' : `: ${line}`}`;
  if (exitCode === undefined) return { state: 'failed', error: `task: ${cause}` };
  const error = exitCode === 0 ? `task: ${cause}` : exitError(exitCode, cause);
  return { state: 'failed', exitCode, error };
}

/** Checks for a code with which env(1) and setpriv(1) report that they could not execute. */
export function isExecFailure(exitCode: number | undefined): boolean {
  return exitCode === 125 || exitCode === 126 || exitCode === 127;
}
