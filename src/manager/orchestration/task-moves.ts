// A move replaces a task by a task on another node. The new task shares the old task's slot, and
// names the old task in `movesFrom`. All progress is in the task records.

import { retireTask } from '../objects/task-lifecycle.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive } from '../state/task-states.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import { isOutdated } from './slots.ts';
import { reasonToReplace } from './task-replacement.ts';

/** Checks whether a task is the new task of a move that has not ended. */
export function isArriving(task: TaskRecord): boolean {
  return task.movesFrom !== undefined && isLive(task);
}

/** Checks whether a service's update, rollback or canary has begun and has not completed. */
export function isUpdating({ update }: ServiceRecord): boolean {
  return update !== undefined && !update.state.endsWith('completed');
}

/** Ends the moves that cannot go on, so that restarts and updates see one task per slot. */
export function checkMoves(plan: Planning, service: ServiceRecord): void {
  const { draft, pass } = plan;
  for (const task of [...draft.tasksOfService(service.id)].filter(isArriving)) {
    const old = draft.find('tasks', task.movesFrom ?? '');
    const isOverruled =
      isUpdating(service) ||
      [task, old].some((one) => one !== undefined && isOutdated(one, nodeOf(plan, one), service));
    if (old === undefined || !isLive(old)) draft.save('tasks', arrived(task, pass.nowMs));
    else if (reasonToReplace(plan, task) !== undefined) failMove(draft, task, pass.nowMs);
    else if (isOverruled) retireTask(draft, task, 'remove', pass.nowMs);
    else if (reasonToReplace(plan, old) !== undefined) {
      draft.save('tasks', arrived(task, pass.nowMs));
      retireTask(draft, old, 'shutdown', pass.nowMs);
    }
  }
}

/** Gives the slot to the new task of a move, and drains the old task. */
export function completeMove(draft: Draft, task: TaskRecord, nowMs: number): void {
  const old = draft.find('tasks', task.movesFrom ?? '');
  draft.save('tasks', arrived(task, nowMs));
  if (old === undefined || !isLive(old)) return;
  retireTask(draft, { ...old, movedTo: task.nodeId ?? '' }, 'shutdown', nowMs);
}

/** Stops the new task of a move and keeps it as history. The old task stays. */
export function failMove(draft: Draft, task: TaskRecord, nowMs: number): void {
  retireTask(draft, task, 'shutdown', nowMs);
}

function arrived({ movesFrom: _, ...task }: TaskRecord, nowMs: number): TaskRecord {
  return { ...task, updatedAtMs: nowMs };
}
