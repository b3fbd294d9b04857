import { meetsPlacement } from '../../protocol/constraints.ts';
import { isGlobal, isJob, replicasOf } from '../../protocol/docker/service-spec.ts';
import {
  canaryTasksOf,
  hasCanary,
  isCanaryTask,
  stableServiceOf,
} from '../objects/canary-updates.ts';
import { availabilityOf } from '../objects/node-shutdown.ts';
import { createTask, retireTask } from '../objects/task-lifecycle.ts';
import { boundMountsOf } from '../objects/task-volumes.ts';
import { updatePolicyOf } from '../objects/update-policy.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { canarySlotsOf, listCanaries, planCanaries } from './canary-tasks.ts';
import { DeviceNodes } from './device-placement.ts';
import { planJob } from './jobs.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import type { ReplacementReason } from './restart.ts';
import { rollUpdate } from './rolling-update.ts';
import { holdsSlot, isOutdated, type Slot, slotsOf } from './slots.ts';
import { checkMoves } from './task-moves.ts';
import {
  awaitsSuccessor,
  isLastToServe,
  reasonToReplace,
  replaceTask,
} from './task-replacement.ts';
import { checkUpdateFailures } from './update-failures.ts';

/** Reconciles a service's tasks with its spec and policies. The scheduler assigns nodes later. */
export function planService(plan: Planning, recorded: ServiceRecord): void {
  if (isJob(recorded.spec)) {
    planJob(plan, recorded);
    return;
  }
  checkMoves(plan, recorded);
  if (hasCanary(recorded)) {
    const tasks = [...plan.draft.tasksOfService(recorded.id)];
    const old = tasks.filter((task) => !isCanaryTask(task, recorded));
    const spared = canarySlotsOf(plan, recorded);
    planSlots(plan, stableServiceOf(recorded), old, { rolls: false, spared });
    planCanaries(plan, recorded);
    for (const task of canaryTasksOf(plan.draft, recorded)) adoptPolicies(plan, recorded, task);
  } else {
    const service = checkUpdateFailures(plan, recorded);
    planSlots(plan, service, plan.draft.tasksOfService(service.id), { rolls: true });
  }
  listCanaries(plan, recorded.id);
}

/** Gives each slot one task, a current one if `rolls`. Removes the `spared` slots last. */
function planSlots(
  plan: Planning,
  service: ServiceRecord,
  tasks: Iterable<TaskRecord>,
  { rolls, spared }: { readonly rolls: boolean; readonly spared?: ReadonlySet<number> },
): void {
  const slots = slotsOf(tasks, service);
  for (const slot of slots.values()) stopExtraTasks(plan, service, slot);
  const global = isGlobal(service.spec);
  const kept = global
    ? keepEligibleNodes(plan, service, slots)
    : keepReplicas(plan, service, slots, spared);
  for (const { holder } of kept) {
    if (holder === undefined) continue;
    const reason = reasonToReplace(plan, holder);
    if (reason === undefined) adoptPolicies(plan, service, holder);
    else if (!isRolledBack(plan, service, holder, reason) && !isLastToServe(plan, holder)) {
      replaceTask(plan, service, holder, reason);
    }
  }
  if (rolls) rollUpdate(plan, service);
  endRevived(plan, service);
  if (global) fillNodes(plan, service, slots);
  else fillReplicas(plan, service);
}

/** Checks whether a rollback will replace a finished task, instead of the restart policy. */
function isRolledBack(
  plan: Planning,
  service: ServiceRecord,
  holder: TaskRecord,
  reason: ReplacementReason,
): boolean {
  return (
    reason === 'finished' &&
    service.update?.state === 'rollback_started' &&
    isOutdated(holder, nodeOf(plan, holder), service)
  );
}

/**
 * Shuts down all tasks in a service slot except the slot's current task. With `stop-first` order,
 * the extra tasks stop at once. With `start-first` order, an extra task stops when the new task
 * runs, or when it is lost or evicted. The old task of a move stays until the move ends.
 */
function stopExtraTasks(plan: Planning, service: ServiceRecord, slot: Slot): void {
  const { holder, others } = slot;
  if (others.length === 0 || holder?.movesFrom !== undefined) return;
  const awaited =
    holder?.taskVersion === service.taskVersion &&
    holder.status.state !== 'running' &&
    updatePolicyOf(service).startsFirst;
  for (const task of others) {
    const isKept =
      awaited && (reasonToReplace(plan, task) === undefined || awaitsSuccessor(plan, task, holder));
    if (!isKept) retireTask(plan.draft, task, 'shutdown', plan.pass.nowMs);
  }
}

/** Removes the tasks of the surplus slots, and returns the remaining slots. */
function keepReplicas(
  plan: Planning,
  service: ServiceRecord,
  slots: ReadonlyMap<string, Slot>,
  spared: ReadonlySet<number> = new Set(),
): Slot[] {
  const filled = [...slots.values()].filter((slot) => slot.holder !== undefined);
  const count = filled.length - replicasOf(service.spec);
  // The lowest slots are the first to be filled again, so their volumes must be the current ones.
  const surplus = new Set(
    count > 0 && boundMountsOf(service).length > 0
      ? filled.toSorted((a, b) => b.number - a.number).slice(0, count)
      : pickSurplus(plan, filled, count, spared),
  );
  for (const { holder, others, history } of surplus) {
    for (const task of [holder, ...others, ...history]) {
      if (task !== undefined) retireTask(plan.draft, task, 'remove', plan.pass.nowMs);
    }
  }
  return filled.filter((slot) => !surplus.has(slot));
}

/**
 * Chooses the slots to remove when a service scales down. Prefers slots without a running task,
 * then slots that are not `spared`, then slots on the node with the most replicas, then slots with
 * few connections, then the highest slot number.
 */
function pickSurplus(
  { pass }: Planning,
  slots: readonly Slot[],
  count: number,
  spared: ReadonlySet<number>,
): Slot[] {
  if (count <= 0) return [];
  const left = [...slots];
  const perNode = new Map<string, number>();
  const nodeIdOf = (slot: Slot): string => slot.holder?.nodeId ?? '';
  for (const slot of left) perNode.set(nodeIdOf(slot), (perNode.get(nodeIdOf(slot)) ?? 0) + 1);
  const isIdle = ({ holder, others }: Slot): boolean =>
    [holder, ...others].every((task) => task?.status.state !== 'running');
  const loadOf = (slot: Slot): number => perNode.get(nodeIdOf(slot)) ?? 0;
  const open = new Map(left.map((slot) => [slot, slot.holder ? pass.openOf(slot.holder) : 0]));
  const openOf = (slot: Slot): number => open.get(slot) ?? 0;
  const picked: Slot[] = [];
  while (picked.length < count) {
    left.sort(
      (a, b) =>
        Number(isIdle(b)) - Number(isIdle(a)) ||
        Number(spared.has(a.number)) - Number(spared.has(b.number)) ||
        loadOf(b) - loadOf(a) ||
        openOf(a) - openOf(b) ||
        b.number - a.number,
    );
    const slot = left.shift();
    if (slot === undefined) break;
    perNode.set(nodeIdOf(slot), loadOf(slot) - 1);
    picked.push(slot);
  }
  return picked;
}

/** Shuts down a global service's tasks on ineligible nodes, and returns the other slots. */
function keepEligibleNodes(
  plan: Planning,
  service: ServiceRecord,
  slots: ReadonlyMap<string, Slot>,
): Slot[] {
  const deviceNodes = new DeviceNodes(service, plan.nodes);
  return [...slots.values()].filter(({ holder, others }) => {
    if (holder === undefined) return false;
    if (mayStay(plan, service, holder) && !deviceNodes.evicts(holder)) return true;
    // A global service's task cannot move. An eligible node gets a new task later.
    for (const task of [holder, ...others]) {
      retireTask(plan.draft, { ...task, isFinal: false }, 'shutdown', plan.pass.nowMs);
    }
    return false;
  });
}

/** Paused nodes keep their global tasks. Even a down or draining node keeps a final task. */
function mayStay(plan: Planning, service: ServiceRecord, holder: TaskRecord): boolean {
  const node = nodeOf(plan, holder);
  const { Placement } = service.spec.TaskTemplate;
  if (node?.availability === 'active' && !meetsPlacement(node, Placement)) return false;
  if (holder.isFinal) return true;
  if (node === undefined || node.state === 'down' || availabilityOf(node) === 'drain') return false;
  return holder.status.state !== 'orphaned' && !plan.evicted.has(holder.id);
}

/** Copies a changed placement or restart policy into a task, unless it is outdated anyway. */
function adoptPolicies(plan: Planning, service: ServiceRecord, task: TaskRecord): void {
  const { TaskTemplate } = service.spec;
  if (policiesOf(task.spec) === policiesOf(TaskTemplate)) return;
  if (isOutdated(task, nodeOf(plan, task), service)) return;
  plan.draft.save('tasks', { ...task, spec: TaskTemplate, updatedAtMs: plan.pass.nowMs });
}

type TaskSpec = TaskRecord['spec'];

/** Cache of each immutable spec's placement and restart policy, which every pass compares. */
const POLICIES = new WeakMap<TaskSpec, string>();

function policiesOf(spec: TaskSpec): string {
  let text = POLICIES.get(spec);
  if (text === undefined) {
    text = JSON.stringify([spec.Placement, spec.RestartPolicy]);
    POLICIES.set(spec, text);
  }
  return text;
}

/** Frees the slots where the restart policy gave up, so that a rollback can refill them. */
function endRevived(plan: Planning, service: ServiceRecord): void {
  for (const task of [...plan.draft.tasksOfService(service.id)]) {
    if (!task.isFinal || task.desiredState === 'remove' || holdsSlot(task, service)) continue;
    plan.draft.save('tasks', { ...task, isFinal: false, updatedAtMs: plan.pass.nowMs });
  }
}

function fillReplicas(plan: Planning, service: ServiceRecord): void {
  const taken = new Set<number>();
  for (const task of plan.draft.tasksOfService(service.id)) {
    if (holdsSlot(task, service)) taken.add(task.slot);
  }
  let missing = replicasOf(service.spec) - taken.size;
  for (let slot = 1; missing > 0; slot += 1) {
    if (taken.has(slot)) continue;
    if (!plan.pass.takeCreation()) return;
    createTask(plan.draft, service, { slot }, plan.pass);
    missing -= 1;
  }
}

function fillNodes(plan: Planning, service: ServiceRecord, slots: ReadonlyMap<string, Slot>): void {
  const deviceNodes = new DeviceNodes(service, plan.nodes);
  for (const node of plan.nodes.values()) {
    if (slots.get(node.id)?.holder !== undefined || !deviceNodes.includes(node)) continue;
    if (node.state !== 'ready' || availabilityOf(node) !== 'active') continue;
    if (!meetsPlacement(node, service.spec.TaskTemplate.Placement)) continue;
    if (!plan.pass.takeCreation()) return;
    createTask(plan.draft, service, { slot: 0, nodeId: node.id }, plan.pass);
  }
}
