import type { UpdateState } from '../../protocol/docker/docker-api.ts';
import { ManagerError } from '../../protocol/http/manager-error.ts';
import { revertService } from '../objects/services.ts';
import { isRollback, type UpdatePolicy, updatePolicyOf } from '../objects/update-policy.ts';
import type { ServiceRecord, TaskRecord, UpdateRecord } from '../state/records.ts';
import { isFinished, isLive, wasInterrupted } from '../state/task-states.ts';
import type { Planning } from './reconcile-pass.ts';

/**
 * Counts a rolling update's new tasks that failed within the monitor period (swarmkit
 * `orchestrator/update/updater.go`). Pauses or rolls back the update if the failure ratio exceeds
 * the limit. Call this before replacing failed tasks.
 *
 * @returns the current service record, which has the previous spec after a rollback
 */
export function checkUpdateFailures(plan: Planning, service: ServiceRecord): ServiceRecord {
  const { update } = service;
  if (update?.state !== 'updating' && update?.state !== 'rollback_started') return service;
  const policy = updatePolicyOf(service);
  if (policy.failureAction === 'continue') return service;
  const failed = [...plan.draft.tasksOfService(service.id)]
    .filter((task) => hasFailedUpdate(task, service, policy))
    .sort((a, b) => endOf(a) - endOf(b) || (a.id < b.id ? -1 : 1));
  if (failed.length === 0) return service;
  for (const task of failed) plan.draft.save('tasks', { ...task, isCountedFailure: true });
  const counted = { ...update, failures: update.failures + failed.length };
  const exceeds = (failures: number): boolean =>
    failures / (counted.slots ?? 1) > policy.maxFailureRatio;
  const culprit = failed.find((_, index) => exceeds(update.failures + index + 1));
  const judged = { ...service, update: counted, updatedAtMs: plan.pass.nowMs };
  return culprit === undefined ? save(plan, judged) : act(plan, judged, culprit, policy);
}

/** Checks for an uncounted failure of this update. Tasks that were told to stop never count. */
function hasFailedUpdate(
  task: TaskRecord,
  service: ServiceRecord,
  { monitorMs }: UpdatePolicy,
): boolean {
  return (
    task.round !== undefined &&
    task.round === service.round &&
    isLive(task) &&
    isFinished(task.status.state) &&
    !wasInterrupted(task) &&
    task.isCountedFailure !== true &&
    endOf(task) - (task.upAtMs ?? endOf(task)) <= monitorMs
  );
}

function endOf({ status }: TaskRecord): number {
  return status.appliedAtMs ?? status.timestampMs;
}

function act(
  plan: Planning,
  service: ServiceRecord,
  culprit: TaskRecord,
  { failureAction }: UpdatePolicy,
): ServiceRecord {
  const failedTaskId = culprit.id;
  const reason = `due to failure or early termination of task ${failedTaskId}`;
  const pause = (state: UpdateState, message: string): ServiceRecord => {
    const { update } = service;
    return save(
      plan,
      update ? { ...service, update: { ...update, state, message, failedTaskId } } : service,
    );
  };
  if (isRollback(service)) {
    return pause('rollback_paused', `rollback paused ${reason}`);
  }
  if (failureAction === 'pause') {
    return pause('paused', `update paused ${reason}`);
  }
  try {
    return revertService(plan.draft, service, plan.pass.serviceContext, {
      kind: 'automatic',
      message: `update rolled back ${reason}`,
      failedTaskId,
    });
  } catch (error) {
    if (!(error instanceof ManagerError)) throw error;
    const message = `update paused ${reason}; it cannot be rolled back: ${error.message}`;
    return pause('paused', message);
  }
}

function save(plan: Planning, service: ServiceRecord): ServiceRecord {
  plan.draft.save('services', service);
  return service;
}

export function newUpdate(state: UpdateState, message: string, nowMs: number): UpdateRecord {
  return { state, message, startedAtMs: nowMs, roundAtMs: nowMs, failures: 0 };
}
