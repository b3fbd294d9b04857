import type { TaskState } from '../../protocol/docker/docker-api.ts';
import { TASK_STATES } from '../../protocol/reported-states.ts';
import type { TaskRecord, TaskStatus } from './records.ts';

const ORDER: ReadonlyMap<TaskState, number> = new Map(
  TASK_STATES.map((state, index) => [state, index]),
);

/** Returns the position in Swarm's order of states. A task never moves to a lower one. */
export function stateOrder(state: TaskState): number {
  return ORDER.get(state) ?? 0;
}

/** Checks whether a task state is terminal, so that the task's process no longer runs. */
export function isFinished(state: TaskState): boolean {
  return stateOrder(state) > stateOrder('running');
}

/** Checks whether a task's desired state is `ready`, `running` or, for a job, `complete`. */
export function isLive({ desiredState }: TaskRecord): boolean {
  return desiredState === 'running' || desiredState === 'ready' || desiredState === 'complete';
}

/**
 * Checks whether a task has ended without a result of its own. That includes a stop that this
 * state has not ordered, as before a restore, or at a shutdown without a leader.
 */
export function wasInterrupted(task: TaskRecord): boolean {
  return task.status.isNodeFault === true || (task.status.state === 'shutdown' && isLive(task));
}

/** Checks whether a task is global, and thus identified by its node instead of a number. */
export function isNodeBound(task: TaskRecord): boolean {
  return task.slot === 0 && task.isNumbered !== true;
}

/** Returns the node ID of a global task, `run` for a one-off task, and otherwise the slot number. */
export function slotKeyOf(task: TaskRecord): string {
  if (task.isOneOff) return 'run';
  return isNodeBound(task) ? (task.nodeId ?? '') : String(task.slot);
}

/** Checks whether a task's process runs, or may still run, on a node. */
export function occupiesNode(task: TaskRecord): boolean {
  return task.nodeId !== undefined && !isFinished(task.status.state);
}

/** The leader sends no task that is unscheduled, must wait, or has a failing template. */
export function wasDispatched(task: TaskRecord): boolean {
  return (
    task.nodeId !== undefined &&
    task.desiredState !== 'ready' &&
    task.templates?.error === undefined &&
    stateOrder(task.status.state) >= stateOrder('assigned')
  );
}

/** Returns `task` with a new status that the leader sets, timestamped `nowMs`. */
export function withStatus(
  task: TaskRecord,
  status: Omit<TaskStatus, 'timestampMs' | 'appliedAtMs'>,
  nowMs: number,
): TaskRecord {
  return withReportedStatus(task, { ...status, timestampMs: nowMs }, nowMs);
}

/** Returns `task` with a status that its node reported. The status keeps the node's timestamp. */
export function withReportedStatus(
  task: TaskRecord,
  status: Omit<TaskStatus, 'appliedAtMs'>,
  nowMs: number,
): TaskRecord {
  const isUp = stateOrder(status.state) >= stateOrder('running');
  return {
    ...task,
    updatedAtMs: nowMs,
    ...(isUp && task.upAtMs === undefined ? { upAtMs: nowMs } : {}),
    status: { ...status, appliedAtMs: nowMs },
  };
}

/** Compares tasks for sorting from newest to oldest. The ID breaks ties. */
export function newestFirst(a: TaskRecord, b: TaskRecord): number {
  return b.createdAtMs - a.createdAtMs || (a.id < b.id ? 1 : -1);
}
