import { availabilityOf, isShuttingDown } from '../objects/node-shutdown.ts';
import { createTask, placeOf, predecessorFor, retireTask } from '../objects/task-lifecycle.ts';
import { updatePolicyOf } from '../objects/update-policy.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { isFinished, isLive, isNodeBound, wasInterrupted } from '../state/task-states.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import { decideRestart, type ReplacementReason } from './restart.ts';
import { isStuck } from './sick-placement.ts';
import { failuresAfter } from './slot-failures.ts';
import { startTimeOf } from './start-gates.ts';

/** Timeout for a successor to run, while its predecessor stays on a drained node. */
const SUCCESSOR_WAIT_MS = 120_000;

/** Returns the reason to replace a task, if any. Ignores rolling updates. */
export function reasonToReplace(plan: Planning, holder: TaskRecord): ReplacementReason | undefined {
  // A policy that has given up on a lost node's task learns only later that the host had ended it.
  if (wasInterrupted(holder)) return 'interrupted';
  if (holder.isFinal) return undefined;
  const { state } = holder.status;
  // Completed job tasks are never replaced.
  if (holder.desiredState === 'complete' && state === 'complete') return undefined;
  if (state === 'orphaned') return 'node-lost';
  if (isFinished(state)) return 'finished';
  if (holder.nodeId === undefined) return undefined;
  const node = nodeOf(plan, holder);
  if (isShuttingDown(node)) return 'shutdown';
  if (node === undefined || node.state === 'down') return 'node-lost';
  const leaves = node.availability === 'drain' || plan.evicted.has(holder.id);
  if (leaves) return 'evicted';
  return isStuck(plan, holder, node) ? 'stuck' : undefined;
}

/**
 * Checks whether a task may stay on a drained node for its starting successor. A successor that has
 * failed or finds no node must not hold up the drain.
 */
export function awaitsSuccessor(plan: Planning, task: TaskRecord, successor: TaskRecord): boolean {
  const { state, err } = successor.status;
  if (isFinished(state) || err !== undefined || !runsOnDrainedNode(plan, task)) return false;
  return !plan.pass.hasWaited(successor.createdAtMs, SUCCESSOR_WAIT_MS);
}

/**
 * Checks whether a drain must spare a service's last running task, until a task of another slot
 * has started. The service then stays reachable, and no slot has two tasks at once.
 */
export function isLastToServe(plan: Planning, task: TaskRecord): boolean {
  if (!runsOnDrainedNode(plan, task)) return false;
  const others = [...plan.draft.tasksOfService(task.serviceId)].filter(
    (other) => other.id !== task.id && isLive(other),
  );
  const serves = (other: TaskRecord): boolean =>
    other.status.state === 'running' && nodeOf(plan, other)?.state !== 'down';
  return !others.some(serves) && others.some((other) => awaitsSuccessor(plan, task, other));
}

function runsOnDrainedNode(plan: Planning, task: TaskRecord): boolean {
  const node = nodeOf(plan, task);
  const isDrained = availabilityOf(node) === 'drain' && node?.state !== 'down';
  return isDrained && task.status.state === 'running' && !isNodeBound(task);
}

/**
 * Shuts a task down and creates its successor, if the restart policy allows one. With the order
 * `start-first`, a task on a drained node keeps running for now: see {@link awaitsSuccessor}.
 */
export function replaceTask(
  plan: Planning,
  service: ServiceRecord,
  holder: TaskRecord,
  reason: ReplacementReason,
): void {
  const { draft, pass } = plan;
  const policy = service.spec.TaskTemplate.RestartPolicy ?? {};
  const decision = decideRestart(holder, policy, reason, pass.nowMs);
  if (decision.kind === 'give-up') {
    retireTask(draft, { ...holder, isFinal: true }, 'shutdown', pass.nowMs);
    return;
  }
  if (!pass.takeCreation()) return;
  const followsShutdown = reason === 'shutdown' || reason === 'interrupted';
  const place = { ...placeOf(holder), ...(followsShutdown && { followsShutdown }) };
  if (updatePolicyOf(service).startsFirst && runsOnDrainedNode(plan, holder) && !service.job) {
    createTask(draft, service, { ...place, restartsAtMs: decision.restartsAtMs }, pass);
    return;
  }
  // If an update's task is replaced before it can prove itself, the update waits for the replacement.
  const passesOnRound =
    holder.round !== undefined && (holder.upAtMs === undefined || reason === 'interrupted');
  const { round, ...rest } = holder;
  retireTask(draft, { ...(passesOnRound ? rest : holder), isFinal: false }, 'shutdown', pass.nowMs);
  // The new task takes over a wait: it starts no sooner, and awaits the same predecessor.
  const startAtMs = startTimeOf(holder, pass.nowMs);
  const waits = holder.desiredState === 'ready';
  const hasSameSpec = holder.taskVersion === service.taskVersion;
  const isStopping = reason === 'evicted' || reason === 'shutdown';
  const replaces = waits || isStopping ? predecessorFor(holder) : undefined;
  createTask(
    draft,
    service,
    {
      ...place,
      startAtMs: waits ? Math.max(startAtMs, decision.startAtMs) : decision.startAtMs,
      ...(replaces === undefined ? {} : { replaces }),
      restartsAtMs: decision.restartsAtMs,
      failures: hasSameSpec ? failuresAfter(holder, reason, pass.nowMs) : [],
      ...(passesOnRound && round !== undefined ? { round } : {}),
    },
    pass,
  );
}
