import type { Random } from '../../core/capabilities.ts';
import { newId } from '../state/ids.ts';
import type { DesiredState, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isNodeBound, wasHandedOut, withStatus } from '../state/task-states.ts';
import { releaseTaskAddresses } from './addresses.ts';

/** Where a new task goes, and what it follows. */
export interface TaskPlace {
  /** 0 for the task of a global service or job, which has a node instead. */
  readonly slot: number;
  readonly nodeId?: string;
  readonly startAtMs?: number;
  /** The id of the task whose end it should wait for. */
  readonly replaces?: string;
  readonly restartsAtMs?: readonly number[];
  /** The round of updates that makes it. */
  readonly round?: number;
}

/** The slot that `task` is in. */
export function placeOf(task: TaskRecord): Pick<TaskPlace, 'slot' | 'nodeId'> {
  if (!isNodeBound(task) || task.nodeId === undefined) return { slot: task.slot };
  return { slot: task.slot, nodeId: task.nodeId };
}

/**
 * The id of the task whose end the one after `task` should wait for: `task`, if it may run, or what it
 * has waited for itself, if it never was to start.
 *
 * @returns undefined if there is none
 */
export function predecessorFor(task: TaskRecord): string | undefined {
  if (task.desiredState === 'ready') return task.replaces;
  return isFinished(task.status.state) ? undefined : task.id;
}

/** Creates a task of `service` as it is now. */
export function createTask(
  draft: Draft,
  service: ServiceRecord,
  place: TaskPlace,
  pass: { readonly nowMs: number; readonly random: Random },
): TaskRecord {
  const { slot, nodeId, startAtMs, replaces, round } = place;
  const waits = replaces !== undefined || (startAtMs !== undefined && startAtMs > pass.nowMs);
  const task: TaskRecord = {
    id: newId(pass.random),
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
    hostPorts: service.ports.filter((port) => port.PublishMode === 'host'),
    networkIds: service.networkIds,
    attachments: [],
    holdsAddresses: false,
    ...(waits && startAtMs !== undefined ? { startAtMs } : {}),
    ...(replaces === undefined ? {} : { replaces }),
    isFinal: false,
    restartsAtMs: place.restartsAtMs ?? [],
    ...(service.job === undefined ? {} : { jobIteration: service.job.iteration }),
    ...(round === undefined ? {} : { round }),
  };
  draft.save('tasks', task);
  return task;
}

function goalOf(service: ServiceRecord): DesiredState {
  return service.job === undefined ? 'running' : 'complete';
}

/**
 * Ends a task: its agent stops it, and it stays as history (`shutdown`) or goes away (`remove`). One
 * that no agent has heard of ends here and now.
 */
export function retireTask(
  draft: Draft,
  task: TaskRecord,
  desiredState: 'shutdown' | 'remove',
  nowMs: number,
): void {
  if (wasHandedOut(task) || isFinished(task.status.state)) {
    draft.save('tasks', { ...task, desiredState, updatedAtMs: nowMs });
  } else if (desiredState === 'remove') {
    deleteTask(draft, task);
  } else {
    const status = { state: 'shutdown', message: 'shut down before it was started' } as const;
    finishTask(draft, withStatus({ ...task, desiredState }, status, nowMs));
  }
}

/** Saves a task whose status says that it has ended, and frees its addresses. */
export function finishTask(draft: Draft, task: TaskRecord): void {
  releaseTaskAddresses(draft, task);
  draft.save('tasks', { ...task, holdsAddresses: false });
}

/** Deletes a task with all it holds. */
export function deleteTask(draft: Draft, task: TaskRecord): void {
  releaseTaskAddresses(draft, task);
  draft.drop('tasks', task.id);
}

/** Ends a task whose node will not tell any more how it went. */
export function orphanTask(draft: Draft, task: TaskRecord, nowMs: number): void {
  const status = { ...task.status, state: 'orphaned', message: 'node is gone' } as const;
  finishTask(draft, withStatus(task, status, nowMs));
}
