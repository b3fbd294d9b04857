import { isGlobal } from '../../protocol/docker/service-spec.ts';
import { isPresent } from '../objects/node-absence.ts';
import { isUnreachable } from '../objects/node-reach.ts';
import { createTask, placeOf, predecessorFor, retireTask } from '../objects/task-lifecycle.ts';
import { isRollback, type UpdatePolicy, updatePolicyOf } from '../objects/update-policy.ts';
import type { ServiceRecord, TaskRecord, UpdateRecord } from '../state/records.ts';
import { isLive, newestFirst, slotKeyOf } from '../state/task-states.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import { obstacleToStart, obstacleToUpdate } from './sick-placement.ts';
import { holdsSlot, isOutdated, type Slot, slotsOf } from './slots.ts';
import { newUpdate } from './update-failures.ts';

/** Interval in which a waiting update checks what its records do not show, such as freed room. */
const OBSTACLE_CHECK_MS = 2_000;

/**
 * Advances a rolling update or rollback (swarmkit `orchestrator/update/updater.go`). Replaces
 * outdated tasks up to the configured parallelism, and records the update's start and completion.
 * An update replaces the task of each slot only once. All progress is stored in the service and
 * task records, so a new leader can resume at any point.
 */
export function rollUpdate(plan: Planning, service: ServiceRecord): void {
  const { draft, pass } = plan;
  const { update } = service;
  if (update?.state === 'paused' || update?.state === 'rollback_paused') return;
  const tasks = [...draft.tasksOfService(service.id)];
  const isQuiet = tasks.every(
    (task) => !holdsSlot(task, service) || !isOutdated(task, nodeOf(plan, task), service),
  );
  if (isQuiet && !isInProgress(update)) return;
  const touched = newestOfRound(tasks, service);
  const outdated = [...slotsOf(tasks, service).values()].filter((slot) =>
    isDue(plan, service, slot, touched),
  );
  if (outdated.length === 0 && !isInProgress(update)) return;
  if (!isInProgress(update) || update.slots === undefined) {
    begin(plan, service, outdated.length);
    return; // begin() starts the rolling update and replaces the first tasks.
  }
  const policy = updatePolicyOf(service);
  const successors = [...touched.values(), ...leftBehind(tasks, service)];
  const busy = countBusy(plan, successors, policy);
  let room = policy.parallelism - busy;
  // Update the service slots without a running task first, because doing so costs no availability.
  // A task on a node without an agent comes last, because the update would wait for that agent.
  // So does one on an unreachable node, whose replacement may need that node.
  const rank = (slot: Slot): number => {
    const node = slot.holder && nodeOf(plan, slot.holder);
    const isLast = node?.state === 'ready' && (!isPresent(node) || isUnreachable(node));
    return Number(isRunning(slot)) + 2 * Number(isLast);
  };
  outdated.sort((a, b) => rank(a) - rank(b) || a.number - b.number);
  let obstacle = obstacleToStart(plan, successors);
  for (const slot of outdated) {
    if (room <= 0) break;
    // A global task that cannot start would hold up the other nodes' turns.
    const isSpared = isRunning(slot) || isGlobal(service.spec);
    const own = slot.holder && isSpared && obstacleToUpdate(plan, service, slot.holder);
    if (own) {
      obstacle ??= own;
      continue;
    }
    if (!pass.takeCreation()) break;
    renew(plan, service, slot, policy);
    room -= 1;
  }
  if (obstacle !== undefined) pass.wakeAt(pass.nowMs + OBSTACLE_CHECK_MS);
  const { waitsFor, ...rest } = update;
  if (obstacle !== waitsFor) {
    const noted = { ...rest, ...(obstacle && { waitsFor: obstacle }) };
    draft.save('services', { ...service, updatedAtMs: pass.nowMs, update: noted });
  } else if (outdated.length === 0 && busy === 0) watch(plan, service, update, policy);
}

function isInProgress(update: UpdateRecord | undefined): update is UpdateRecord {
  return update?.state === 'updating' || update?.state === 'rollback_started';
}

/** Returns each slot's newest task of the current update or rollback. */
function newestOfRound(
  tasks: readonly TaskRecord[],
  { round }: ServiceRecord,
): ReadonlyMap<string, TaskRecord> {
  const newest = new Map<string, TaskRecord>();
  for (const task of tasks) {
    if (task.round === undefined || task.round !== round) continue;
    const key = slotKeyOf(task);
    const known = newest.get(key);
    if (known === undefined || newestFirst(task, known) < 0) newest.set(key, task);
  }
  return newest;
}

function isDue(
  plan: Planning,
  service: ServiceRecord,
  slot: Slot,
  touched: ReadonlyMap<string, TaskRecord>,
): boolean {
  const { holder } = slot;
  if (holder === undefined || touched.has(slot.nodeId ?? String(slot.number))) return false;
  const node = nodeOf(plan, holder);
  // A paused or unreachable node keeps its global task, because it would get no replacement.
  if (isGlobal(service.spec) && (node?.availability !== 'active' || isUnreachable(node)))
    return false;
  return isOutdated(holder, node, service);
}

function begin(plan: Planning, service: ServiceRecord, slots: number): void {
  const { draft, pass } = plan;
  const { nowMs } = pass;
  const known = isInProgress(service.update) ? service.update : undefined;
  const update = known ?? newUpdate('updating', 'update in progress', nowMs);
  const round = service.round ?? 0;
  const begun = { ...service, round, updatedAtMs: nowMs, update: { ...update, slots } };
  if (slots === 0) draft.save('services', completed(begun, nowMs));
  else {
    draft.save('services', begun);
    rollUpdate(plan, begun);
  }
}

/** Returns the tasks of an earlier update that are up to date, but have not started. */
function leftBehind(tasks: readonly TaskRecord[], service: ServiceRecord): TaskRecord[] {
  return tasks.filter(
    ({ round, upAtMs, taskVersion }) =>
      round !== undefined &&
      round !== service.round &&
      upAtMs === undefined &&
      taskVersion === service.taskVersion,
  );
}

/**
 * Counts the service slots that are still being updated: their new task has not started, or started
 * within the update delay. A start time in the future means that the clock was set back, so that
 * slot does not count.
 */
function countBusy(
  plan: Planning,
  tasks: readonly TaskRecord[],
  { delayMs }: UpdatePolicy,
): number {
  const { nowMs } = plan.pass;
  let busy = 0;
  for (const task of tasks) {
    if (task.upAtMs === undefined) {
      if (isLive(task)) busy += 1;
    } else if (task.upAtMs <= nowMs && task.upAtMs + delayMs > nowMs) {
      plan.pass.wakeAt(task.upAtMs + delayMs);
      busy += 1;
    }
  }
  return busy;
}

/** Creates a slot's new task. Shuts down the old one, unless it runs under `start-first`. */
function renew(plan: Planning, service: ServiceRecord, slot: Slot, policy: UpdatePolicy): void {
  const { draft, pass } = plan;
  const { holder, others } = slot;
  if (holder === undefined) return;
  const startsFirst = policy.startsFirst && isRunning(slot);
  if (!startsFirst) {
    for (const task of [holder, ...others]) {
      retireTask(draft, { ...task, isFinal: false }, 'shutdown', pass.nowMs);
    }
  }
  const replaces = startsFirst ? undefined : predecessorFor(holder);
  createTask(
    draft,
    service,
    {
      ...placeOf(holder),
      startAtMs: pass.nowMs,
      ...(replaces === undefined ? {} : { replaces }),
      round: service.round ?? 0,
    },
    pass,
  );
}

function isRunning({ holder }: Slot): boolean {
  return holder?.status.state === 'running';
}

/** Completes an update once the monitor period after the last replacement has passed. */
function watch(
  plan: Planning,
  service: ServiceRecord,
  update: UpdateRecord,
  { watchMs }: UpdatePolicy,
): void {
  const { draft, pass } = plan;
  const { nowMs } = pass;
  const fromMs = update.watchedFromMs ?? nowMs;
  const wasSetBack = fromMs > nowMs; // If the clock went back, end the monitor period now.
  if (wasSetBack || fromMs + watchMs <= nowMs) {
    draft.save('services', completed(service, nowMs));
    return;
  }
  pass.wakeAt(fromMs + watchMs);
  if (update.watchedFromMs !== undefined) return;
  const watched = { ...update, watchedFromMs: fromMs };
  draft.save('services', { ...service, updatedAtMs: nowMs, update: watched });
}

function completed(service: ServiceRecord, nowMs: number): ServiceRecord {
  const { update } = service;
  if (update === undefined) return service;
  const [state, text] = isRollback(service)
    ? (['rollback_completed', 'rollback completed'] as const)
    : (['completed', 'update completed'] as const);
  const message = update.verdict === undefined ? text : `${text}: ${update.verdict}`;
  return {
    ...service,
    updatedAtMs: nowMs,
    update: { ...update, state, message, completedAtMs: nowMs },
  };
}
