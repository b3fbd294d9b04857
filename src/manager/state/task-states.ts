import type { TaskState } from '../../core/docker-api.ts';
import { TASK_STATES } from '../../protocol/reported-states.ts';
import type { TaskRecord, TaskStatus } from './records.ts';

const ORDER: ReadonlyMap<TaskState, number> = new Map(
  TASK_STATES.map((state, index) => [state, index]),
);

/**
 * Returns the position of `state` in Swarm's order of task states. A task never moves to a lower
 * position.
 */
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
 * Checks whether `task` belongs to a global service or global job, whose tasks are identified by
 * node instead of slot number.
 */
export function isNodeBound(task: TaskRecord): boolean {
  return task.slot === 0 && task.isNumbered !== true;
}

/**
 * Returns the identifier of a task's service slot: the node ID for global services and global jobs,
 * otherwise the slot number.
 */
export function slotKeyOf(task: TaskRecord): string {
  return isNodeBound(task) ? (task.nodeId ?? '') : String(task.slot);
}

/**
 * Checks whether `task` occupies resources on a node, because its process runs or may still run.
 */
export function occupiesNode(task: TaskRecord): boolean {
  return task.nodeId !== undefined && !isFinished(task.status.state);
}

/**
 * Checks whether the leader may have sent `task` to a node. The leader does not send tasks that are
 * unscheduled, must not start yet, or have a failing template.
 */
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
