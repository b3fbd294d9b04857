import type { NodeRow, TaskRow } from '../../../../protocol/dashboard-types.ts';

/** Groups of task states that look different, in the order of a legend. */
export const TASK_PHASES = ['running', 'starting', 'failed', 'unknown', 'stopped'] as const;

export type TaskPhase = (typeof TASK_PHASES)[number];

/** Checks whether a node has stopped answering. */
export function isLost({ state }: NodeRow): boolean {
  return state === 'down' || state === 'silent';
}

/** Returns the phase of a task. A task on a node that does not answer is `unknown`. */
export function phaseOf({ state }: TaskRow, isNodeLost: boolean): TaskPhase {
  if (state === 'failed' || state === 'rejected') return 'failed';
  if (state === 'complete' || state === 'shutdown' || state === 'remove') return 'stopped';
  if (state === 'orphaned' || isNodeLost) return 'unknown';
  return state === 'running' ? 'running' : 'starting';
}
