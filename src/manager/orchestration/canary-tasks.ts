import {
  type CanaryService,
  canaryCountOf,
  canaryTasksOf,
  hasCanary,
  isCanaryTask,
  stopCanaries,
} from '../objects/canary-updates.ts';
import { restrictTaskPorts } from '../objects/service-access.ts';
import { createTask, retireTask } from '../objects/task-lifecycle.ts';
import type { TaskRecord } from '../state/records.ts';
import { isFinished, isLive } from '../state/task-states.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import { holdsSlot, isMisplaced } from './slots.ts';
import { reasonToReplace, replaceTask } from './task-replacement.ts';

/** Keeps the canaries in the slots of old tasks, and counts failures. Plan the old first. */
export function planCanaries(plan: Planning, service: CanaryService): void {
  const { draft, pass } = plan;
  const freeSlots = new Set<number>();
  for (const task of draft.tasksOfService(service.id)) {
    if (holdsSlot(task, service) && !isCanaryTask(task, service)) freeSlots.add(task.slot);
  }
  const count = canaryCountOf(service);
  const kept: TaskRecord[] = [];
  for (const task of canaryTasksOf(draft, service).sort(bestFirst)) {
    if (mustMove(plan, service, task)) stopCanaries(draft, [task], pass.nowMs);
    else if (freeSlots.has(task.slot) && kept.length < count) kept.push(task);
    else retireTask(draft, task, 'remove', pass.nowMs);
  }
  let failures = 0;
  for (const task of kept) {
    freeSlots.delete(task.slot);
    const reason = reasonToReplace(plan, task);
    if (reason === 'interrupted') replaceTask(plan, service, task, reason);
    if (reason !== 'finished') continue;
    if (task.isCountedFailure !== true) failures += 1;
    const counted: TaskRecord = { ...task, isCountedFailure: true };
    draft.save('tasks', counted);
    replaceTask(plan, service, counted, 'finished');
  }
  for (const slot of [...freeSlots].sort((a, b) => a - b).slice(0, count - kept.length)) {
    if (!pass.takeCreation()) break;
    createTask(draft, service, { slot }, pass);
  }
  // The replacement of an old task has the old spec, but must get the current restrictions.
  restrictTaskPorts(draft, service, service);
  if (failures === 0) return;
  const update = { ...service.update, failures: service.update.failures + failures };
  draft.save('services', { ...service, update, updatedAtMs: pass.nowMs });
}

/** Checks whether a canary has lost its node. That is no failure, and needs no restart policy. */
function mustMove(plan: Planning, service: CanaryService, task: TaskRecord): boolean {
  const reason = reasonToReplace(plan, task);
  if (reason !== undefined) return reason !== 'finished' && reason !== 'interrupted';
  return isLive(task) && isMisplaced(task, nodeOf(plan, task), service);
}

/** Returns the slots of the canaries that a service still needs. Scaling down spares these slots. */
export function canarySlotsOf({ draft }: Planning, service: CanaryService): ReadonlySet<number> {
  const needed = canaryTasksOf(draft, service).sort(bestFirst).slice(0, canaryCountOf(service));
  return new Set(needed.map(({ slot }) => slot));
}

function bestFirst(a: TaskRecord, b: TaskRecord): number {
  return Number(isRunning(b)) - Number(isRunning(a)) || a.slot - b.slot;
}

function isRunning({ status }: TaskRecord): boolean {
  return status.state === 'running';
}

/** Lists the canaries as they are created, so nodes know them before any connection. */
export function listCanaries({ draft, pass }: Planning, serviceId: string): void {
  const service = draft.find('services', serviceId);
  if (service === undefined || (!hasCanary(service) && service.canaryTaskIds === undefined)) return;
  const { canaryTaskIds: known = [], ...rest } = service;
  const listed = new Set(known);
  const canaryTaskIds = [...draft.tasksOfService(serviceId)]
    .filter((task) => !isFinished(task.status.state))
    .filter((task) => isCanaryTask(task, service) || (listed.has(task.id) && !isLive(task)))
    .map(({ id }) => id);
  if (canaryTaskIds.length === known.length && canaryTaskIds.every((id) => listed.has(id))) return;
  const list = canaryTaskIds.length === 0 ? {} : { canaryTaskIds };
  draft.save('services', { ...rest, ...list, updatedAtMs: pass.nowMs });
}
