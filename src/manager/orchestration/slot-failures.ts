// Each task inherits the recent failures of its slot, so that they outlast a short task history.

import { increment } from '../../core/collections.ts';
import type { SlotFailure, TaskRecord } from '../state/records.ts';
import { isFinished, isLive } from '../state/task-states.ts';
import type { Candidate } from './candidates.ts';
import type { ReplacementReason } from './restart.ts';

/** Period for which a failure counts against a node (swarmkit `scheduler.go`: monitorFailures). */
const WINDOW_MS: number = 5 * 60 * 1_000;
/** Recent failures that make a service avoid a node (swarmkit `scheduler.go`: maxFailures). */
const FAILURES_MAX = 5;
/** Number of failures that a slot remembers. */
const KEPT_MAX = 16;

/** Returns the failures that the successor of a task inherits. */
export function failuresAfter(
  task: TaskRecord,
  reason: ReplacementReason,
  nowMs: number,
): SlotFailure[] {
  const { nodeId, status } = task;
  const recent = recentFailures(task, nowMs);
  const hasStarted = status.pid !== undefined;
  const hasFailed = isFinished(status.state)
    ? status.state === 'rejected' ||
      (status.state === 'failed' && !(hasStarted && status.isNodeFault))
    : reason === 'stuck' && task.desiredState !== 'ready';
  if (nodeId === undefined || !hasFailed) return recent;
  return [...recent, { nodeId, atMs: nowMs, hasStarted }].slice(-KEPT_MAX);
}

function recentFailures({ failures = [] }: TaskRecord, nowMs: number): SlotFailure[] {
  return failures.filter(({ atMs }) => Math.abs(nowMs - atMs) < WINDOW_MS);
}

/** Omits the nodes that could not start the slot's task. If that holds for all, they take turns. */
export function withoutFailedStarts(
  { failures }: TaskRecord,
  nodes: readonly Candidate[],
): readonly Candidate[] {
  if (failures === undefined) return nodes;
  const rankOf = ({ node }: Candidate): number => {
    const last = failures.findLastIndex(({ nodeId }) => nodeId === node.id);
    return failures[last]?.hasStarted ? -1 : last;
  };
  const best = Math.min(...nodes.map(rankOf));
  return nodes.filter((one) => rankOf(one) === best);
}

/** Returns the recent failures on a node of all slots with a task's spec, or 0 if they are few. */
export type FailureCount = (task: TaskRecord, nodeId: string) => number;

export function countFailures(tasks: readonly TaskRecord[], nowMs: number): FailureCount {
  const keyOf = (task: TaskRecord, nodeId: string) =>
    `${task.serviceId}/${task.taskVersion}/${nodeId}`;
  const counts = new Map<string, number>();
  for (const task of tasks.filter(isLive)) {
    for (const { nodeId } of recentFailures(task, nowMs)) increment(counts, keyOf(task, nodeId));
  }
  if (counts.size === 0) return () => 0;
  return (task, nodeId) => {
    const count = counts.get(keyOf(task, nodeId)) ?? 0;
    return count >= FAILURES_MAX ? count : 0;
  };
}
