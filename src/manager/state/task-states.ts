import { TASK_STATES, type TaskState } from '../protocol/session-protocol.ts';
import type { TaskRecord, TaskStatus } from './records.ts';

const ORDER: ReadonlyMap<TaskState, number> = new Map(
  TASK_STATES.map((state, index) => [state, index]),
);

/** The place of `state` in Swarm's order; a task's state never goes to a lower one. */
export function stateOrder(state: TaskState): number {
  return ORDER.get(state) ?? 0;
}

/** Whether a task in `state` has ended, in whatever way: its process does not run any more. */
export function isFinished(state: TaskState): boolean {
  return stateOrder(state) > stateOrder('running');
}

/** Whether the orchestrator wants `task` to run, now or soon; or, of a job, to have run. */
export function isLive({ desiredState }: TaskRecord): boolean {
  return desiredState === 'running' || desiredState === 'ready' || desiredState === 'complete';
}

/** Whether `task` belongs to a node, as those of global services and jobs do, and to no number. */
export function isNodeBound(task: TaskRecord): boolean {
  return task.slot === 0 && task.isNumbered !== true;
}

/** What tasks that follow each other have in common: their node's id, or their number. */
export function slotKeyOf(task: TaskRecord): string {
  return isNodeBound(task) ? (task.nodeId ?? '') : String(task.slot);
}

/** Whether `task` takes room on its node: its process runs, or may still run. */
export function takesRoom(task: TaskRecord): boolean {
  return task.nodeId !== undefined && !isFinished(task.status.state);
}

/**
 * Whether an agent may have heard of `task`: assignments leave out tasks without a node, and those
 * that are not to start yet.
 */
export function wasHandedOut(task: TaskRecord): boolean {
  return (
    task.nodeId !== undefined &&
    task.desiredState !== 'ready' &&
    stateOrder(task.status.state) >= stateOrder('assigned')
  );
}

/** `task` with another status, of which the manager learns at `nowMs`, and which is of that time. */
export function withStatus(
  task: TaskRecord,
  status: Omit<TaskStatus, 'timestampMs' | 'appliedAtMs'>,
  nowMs: number,
): TaskRecord {
  return withReportedStatus(task, { ...status, timestampMs: nowMs }, nowMs);
}

/** The same for a status that a node reports, with that node's time. */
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

/** Orders tasks from the newest to the oldest; of one moment, by id. */
export function newestFirst(a: TaskRecord, b: TaskRecord): number {
  return b.createdAtMs - a.createdAtMs || (a.id < b.id ? 1 : -1);
}
