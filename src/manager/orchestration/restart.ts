import { millisecondsOf } from '../../protocol/common-spec.ts';
import type { RestartPolicy } from '../../protocol/docker/service-spec.ts';
import type { TaskRecord } from '../state/records.ts';
import { wasDispatched } from '../state/task-states.ts';

/** Delay before a finished task is restarted, by default (swarmkit `api/defaults/service.go`). */
const RESTART_DELAY_MS = 5_000;
/** Shortest pause after a node's fault. No limit of attempts ends such a loop. */
const PAUSE_MS_MIN = 1_000;

/** Reason for replacing a service's task with a new task. */
export type ReplacementReason =
  /** The task exited or failed on its own. */
  | 'finished'
  /** The task has ended by its node's fault. */
  | 'interrupted'
  /** The task's node does not get it started. */
  | 'stuck'
  /** The task's node is down or removed. */
  | 'node-lost'
  /** The task's host shuts down. */
  | 'shutdown'
  /** The node is draining, or no longer meets the constraints or reservations. */
  | 'evicted';

export type RestartDecision =
  | { readonly kind: 'give-up' }
  | {
      readonly kind: 'restart';
      /** Earliest start time of the new task. */
      readonly startAtMs: number;
      /** Recent restarts of the slot, which count toward `MaxAttempts`. For the new task. */
      readonly restartsAtMs: readonly number[];
    };

/**
 * Applies the service's current restart policy at Unix time `nowMs` (swarmkit
 * `manager/orchestrator/restart`). The delay only slows crash loops, so it does not apply after a
 * node loss or an eviction. A job's completed task is never restarted. A task without a result of its
 * own is replaced under any policy.
 */
export function decideRestart(
  task: TaskRecord,
  policy: RestartPolicy,
  reason: ReplacementReason,
  nowMs: number,
): RestartDecision {
  const delayMs = policy.Delay === undefined ? RESTART_DELAY_MS : millisecondsOf(policy.Delay);
  if (reason === 'interrupted' || reason === 'stuck' || reason === 'shutdown') {
    const isFailure = reason === 'interrupted' && task.status.state !== 'shutdown';
    // In this pause, a node whose engine is shutting down reports its condition.
    const pauseMs = isFailure ? Math.min(Math.max(delayMs, PAUSE_MS_MIN), RESTART_DELAY_MS) : 0;
    return { kind: 'restart', startAtMs: nowMs + pauseMs, restartsAtMs: task.restartsAtMs };
  }
  const condition = policy.Condition || 'any';
  const failuresOnly = condition === 'on-failure' || task.jobIteration !== undefined;
  // A task that no node has got cannot have run.
  if (condition === 'none' && (reason === 'finished' || wasDispatched(task)))
    return { kind: 'give-up' };
  if (failuresOnly && task.status.state === 'complete') return { kind: 'give-up' };
  if (reason !== 'finished') {
    return { kind: 'restart', startAtMs: nowMs, restartsAtMs: task.restartsAtMs };
  }
  const attemptsMax = policy.MaxAttempts ?? 0; // 0 means unlimited restarts.
  const windowMs = millisecondsOf(policy.Window ?? 0); // With no window, every restart counts.
  const since = windowMs === 0 ? Number.NEGATIVE_INFINITY : nowMs - windowMs;
  const recent = task.restartsAtMs.filter(
    (atMs) => atMs > since && (windowMs === 0 || atMs < nowMs + windowMs),
  );
  if (attemptsMax > 0 && recent.length >= attemptsMax) return { kind: 'give-up' };
  return {
    kind: 'restart',
    startAtMs: nowMs + delayMs,
    restartsAtMs: attemptsMax === 0 ? [] : [...recent, nowMs],
  };
}
