// Each task inherits the recent failures of its slot, so that they outlast a short task history.

import type { SlotFailure, TaskRecord } from '../state/records.ts';
import { isFinished } from '../state/task-states.ts';
import { type Candidate, FAILURE_WINDOW_MS, FAILURES_MAX } from './candidates.ts';
import type { ReplacementReason } from './restart.ts';

/** Number of failures that a slot remembers. */
const KEPT_MAX = 16;

/** Returns the failures that the successor of a task inherits. */
export function failuresAfter(
  task: TaskRecord,
  reason: ReplacementReason,
  nowMs: number,
): SlotFailure[] {
  const { nodeId, status, failures = [] } = task;
  const recent = failures.filter(({ atMs }) => Math.abs(nowMs - atMs) < FAILURE_WINDOW_MS);
  const hasStarted = status.pid !== undefined;
  const hasFailed = isFinished(status.state)
    ? status.state === 'rejected' ||
      (status.state === 'failed' && !(hasStarted && status.isNodeFault))
    : reason === 'stuck' && task.desiredState !== 'ready';
  if (nodeId === undefined || !hasFailed) return recent;
  return [...recent, { nodeId, atMs: nowMs, hasStarted }].slice(-KEPT_MAX);
}

/**
 * Omits the nodes that could not start the slot's task, and those where it keeps failing. If that
 * holds for all, they take turns.
 */
export function withoutFailing(
  { failures }: TaskRecord,
  nodes: readonly Candidate[],
): readonly Candidate[] {
  if (failures === undefined) return nodes;
  const rankOf = ({ node }: Candidate): number => {
    const own = failures.filter(({ nodeId }) => nodeId === node.id);
    const counts = own.length >= FAILURES_MAX || own.at(-1)?.hasStarted === false;
    return counts ? failures.findLastIndex(({ nodeId }) => nodeId === node.id) : -1;
  };
  const best = Math.min(...nodes.map(rankOf));
  return nodes.filter((one) => rankOf(one) === best);
}
