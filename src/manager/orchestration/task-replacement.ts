import { createTask, placeOf, predecessorFor, retireTask } from '../objects/task-lifecycle.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { isFinished } from '../state/task-states.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import { decideRestart, type ReplacementReason } from './restart.ts';

/**
 * Returns the reason to replace a service's task, or undefined if there is none. Ignores rolling
 * updates.
 */
export function reasonToReplace(plan: Planning, holder: TaskRecord): ReplacementReason | undefined {
  if (holder.isFinal) return undefined;
  const { state } = holder.status;
  // Completed job tasks are never replaced.
  if (holder.desiredState === 'complete' && state === 'complete') return undefined;
  if (state === 'orphaned') return 'node-lost';
  if (isFinished(state)) return 'finished';
  if (holder.nodeId === undefined) return undefined;
  const node = nodeOf(plan, holder);
  if (node === undefined || node.state === 'down') return 'node-lost';
  const leaves = node.availability === 'drain' || plan.evicted.has(holder.id);
  return leaves ? 'evicted' : undefined;
}

/** Shuts a task down and creates its successor, if the restart policy allows one. */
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
  // If a task created by a rolling update is replaced before it starts, the update waits for the
  // replacement instead.
  const passesOnRound = holder.round !== undefined && holder.upAtMs === undefined;
  const { round, ...rest } = holder;
  retireTask(draft, passesOnRound ? rest : holder, 'shutdown', pass.nowMs);
  // If the replaced task was still waiting to start, the new task takes over the wait. The new task
  // starts no sooner, and waits for the same earlier task to stop.
  const { desiredState, startAtMs = pass.nowMs } = holder;
  const waits = desiredState === 'ready';
  const replaces = waits || reason === 'evicted' ? predecessorFor(holder) : undefined;
  createTask(
    draft,
    service,
    {
      ...placeOf(holder),
      startAtMs: waits ? Math.max(startAtMs, decision.startAtMs) : decision.startAtMs,
      ...(replaces === undefined ? {} : { replaces }),
      restartsAtMs: decision.restartsAtMs,
      ...(passesOnRound && round !== undefined ? { round } : {}),
    },
    pass,
  );
}
