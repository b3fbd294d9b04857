import type { Random } from '../../core/capabilities.ts';
import { readPolicies } from '../../protocol/options/service-policies.ts';
import { newId } from '../state/ids.ts';
import type { DesiredState, ServiceRecord, SlotFailure, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isNodeBound, wasDispatched, withStatus } from '../state/task-states.ts';
import { releaseTaskAddresses } from './addresses.ts';
import { hostPortsOf } from './service-access.ts';
import { inheritedSlotId } from './slot-ids.ts';
import { updatePolicyOf } from './update-policy.ts';

/** Service slot of a new task, and the task's relation to the task that it replaces. */
export interface TaskPlace {
  /** ID of the new task, if the caller must know it beforehand. */
  readonly id?: string;
  /** 0 for a global service or global job, whose tasks have a `nodeId` instead. */
  readonly slot: number;
  readonly nodeId?: string;
  readonly startAtMs?: number;
  /** ID of the task that must finish before the new task starts. */
  readonly replaces?: string;
  readonly restartsAtMs?: readonly number[];
  readonly failures?: readonly SlotFailure[];
  /** Sequence number of the service update or rollback that creates the task. */
  readonly round?: number;
  /** See {@link TaskRecord.followsShutdown}. */
  readonly followsShutdown?: boolean;
}

/** Returns the service slot of `task`, so that a replacement task can take the same slot. */
export function placeOf(task: TaskRecord): Pick<TaskPlace, 'slot' | 'nodeId' | 'followsShutdown'> {
  const { slot, nodeId, status } = task;
  if (isNodeBound(task) && nodeId !== undefined) return { slot, nodeId };
  const hasNotRun = task.upAtMs === undefined || status.state === 'rejected';
  return { slot, ...(task.followsShutdown && hasNotRun && { followsShutdown: true }) };
}

/**
 * Returns the task that must stop before a replacement starts, if any: `task` if it may still run,
 * or the one for which `task` is still waiting.
 */
export function predecessorFor(task: TaskRecord): string | undefined {
  if (task.desiredState === 'ready') return task.replaces;
  return isFinished(task.status.state) ? undefined : task.id;
}

export function createTask(
  draft: Draft,
  service: ServiceRecord,
  place: TaskPlace,
  pass: { readonly nowMs: number; readonly random: Random },
): TaskRecord {
  const { slot, nodeId, startAtMs, replaces, round, failures = [] } = place;
  const waits = replaces !== undefined || (startAtMs !== undefined && startAtMs > pass.nowMs);
  const task: TaskRecord = {
    id: place.id ?? newId(pass.random),
    createdAtMs: pass.nowMs,
    updatedAtMs: pass.nowMs,
    serviceId: service.id,
    serviceName: service.spec.Name ?? '',
    serviceLabels: service.spec.Labels ?? {},
    slot,
    ...(nodeId === undefined ? {} : { nodeId }),
    ...(service.job !== undefined && nodeId === undefined ? { isNumbered: true } : {}),
    desiredState: waits ? 'ready' : goalOf(service),
    status: {
      state: 'new',
      message: 'created',
      timestampMs: pass.nowMs,
      appliedAtMs: pass.nowMs,
    },
    spec: service.spec.TaskTemplate,
    ...(service.registryAuthId === undefined ? {} : { registryAuthId: service.registryAuthId }),
    taskVersion: service.taskVersion,
    hostPorts: hostPortsOf(service),
    ...(service.hasHostOptions === true ? { hasHostOptions: true } : {}),
    networkIds: service.networkIds,
    attachments: [],
    holdsAddresses: false,
    ...(waits && startAtMs !== undefined ? { startAtMs } : {}),
    ...(replaces === undefined ? {} : { replaces }),
    isFinal: false,
    restartsAtMs: place.restartsAtMs ?? [],
    ...(failures.length > 0 && { failures }),
    ...(service.job === undefined ? {} : { jobIteration: service.job.iteration }),
    ...(round === undefined ? {} : { round }),
    ...(place.followsShutdown && { followsShutdown: true }),
    ...(updatePolicyOf(service).startsFirst && { startsFirst: true }),
  };
  const isSticky = readPolicies(service.spec.Labels).balance === 'client';
  const slotId = isSticky ? inheritedSlotId(draft, task) : undefined;
  const record = slotId === undefined ? task : { ...task, slotId };
  draft.save('tasks', record);
  return record;
}

function goalOf(service: ServiceRecord): DesiredState {
  return service.job === undefined ? 'running' : 'complete';
}

/**
 * Sets a task's desired state to `shutdown`, which keeps it as history, or to `remove`. The task's
 * agent then stops the task. A task that was never sent to an agent ends immediately.
 */
export function retireTask(
  draft: Draft,
  task: TaskRecord,
  desiredState: 'shutdown' | 'remove',
  nowMs: number,
): void {
  if (wasDispatched(task) || isFinished(task.status.state)) {
    draft.save('tasks', { ...task, desiredState, updatedAtMs: nowMs });
  } else if (desiredState === 'remove') {
    deleteTask(draft, task);
  } else {
    const status = { state: 'shutdown', message: 'shut down before it was started' } as const;
    finishTask(draft, withStatus({ ...task, desiredState }, status, nowMs));
  }
}

/** Saves a task that has reached a terminal state, and releases its addresses. */
export function finishTask(draft: Draft, task: TaskRecord): void {
  releaseTaskAddresses(draft, task);
  draft.save('tasks', { ...task, holdsAddresses: false });
}

/** Marks a task as orphaned, because its node will never report the task's final state. */
export function orphanTask(draft: Draft, task: TaskRecord, nowMs: number): void {
  const status = { ...task.status, state: 'orphaned', message: 'node is gone' } as const;
  finishTask(draft, withStatus(task, status, nowMs));
}

/** Deletes a task and releases its addresses. */
export function deleteTask(draft: Draft, task: TaskRecord): void {
  releaseTaskAddresses(draft, task);
  draft.drop('tasks', task.id);
}
