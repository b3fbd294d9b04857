import { createTask, placeOf, predecessorFor, retireTask } from '../objects/task-lifecycle.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { isFinished } from '../state/task-states.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import { decideRestart, type ReplacementReason } from './restart.ts';

/** Why the holder of a slot must give way, if it must; updates are not looked at here. */
export function reasonToReplace(plan: Planning, holder: TaskRecord): ReplacementReason | undefined {
  if (holder.isFinal) return undefined;
  const { state } = holder.status;
  if (holder.desiredState === 'complete' && state === 'complete') return undefined; // A job's: done.
  if (state === 'orphaned') return 'node-lost';
  if (isFinished(state)) return 'finished';
  if (holder.nodeId === undefined) return undefined;
  const node = nodeOf(plan, holder);
  if (node === undefined || node.state === 'down') return 'node-lost';
  const leaves = node.availability === 'drain' || plan.evicted.has(holder.id);
  return leaves ? 'evicted' : undefined;
}

/** Shuts a task down and creates the one that follows it, if the restart policy wants one. */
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
  // What takes the place of an update's task before it was up is what the update waits for.
  const isHeir = holder.round !== undefined && holder.upAtMs === undefined;
  const { round, ...rest } = holder;
  retireTask(draft, isHeir ? rest : holder, 'shutdown', pass.nowMs);
  // What never was to start hands on what it has waited for.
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
      ...(isHeir && round !== undefined ? { round } : {}),
    },
    pass,
  );
}
