import { isGlobal, isJob, replicasOf } from '../../core/service-spec.ts';
import { createTask, retireTask } from '../objects/task-lifecycle.ts';
import { meetsPlacement } from '../spec/constraints.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { planJob } from './jobs.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';
import type { ReplacementReason } from './restart.ts';
import { rollUpdate } from './rolling-update.ts';
import { holdsSlot, isOutdated, type Slot, slotsOf } from './slots.ts';
import { reasonToReplace, replaceTask } from './task-replacement.ts';
import { judgeUpdate } from './update-failures.ts';
import { updatePolicyOf } from './update-policy.ts';

/**
 * Brings the tasks of a service to what its spec wants: surplus slots go, tasks that ended or lost
 * their node are replaced by the restart policy, outdated ones by the update policy, missing ones
 * are created. Only tasks and the course of an update are written; where tasks run is the scheduler's
 * to say.
 */
export function planService(plan: Planning, recorded: ServiceRecord): void {
  if (isJob(recorded.spec)) {
    planJob(plan, recorded);
    return;
  }
  const service = judgeUpdate(plan, recorded);
  const slots = slotsOf(plan.draft.tasksOfService(service.id), service);
  for (const slot of slots.values()) thinOut(plan, service, slot);
  const global = isGlobal(service.spec);
  const kept = global
    ? keepEligibleNodes(plan, service, slots)
    : keepReplicas(plan, service, slots);
  for (const { holder } of kept) {
    if (holder === undefined) continue;
    const reason = reasonToReplace(plan, holder);
    if (reason === undefined) adoptPolicies(plan, service, holder);
    else if (!isRolledBack(plan, service, holder, reason)) {
      replaceTask(plan, service, holder, reason);
    }
  }
  rollUpdate(plan, service);
  endRevived(plan, service);
  if (global) fillNodes(plan, service, slots);
  else fillReplicas(plan, service);
}

/** Whether what an update has broken is the rollback's to replace: that is no restart. */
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
 * Shuts down the tasks of a slot besides its holder: at once where tasks are stopped first, and where
 * they are started first when the holder runs, or when their node is lost to them.
 */
function thinOut(plan: Planning, service: ServiceRecord, slot: Slot): void {
  const { holder, others } = slot;
  if (others.length === 0) return;
  const awaited =
    holder?.taskVersion === service.taskVersion &&
    holder.status.state !== 'running' &&
    updatePolicyOf(service).startsFirst;
  for (const task of others) {
    const isKept = awaited && reasonToReplace(plan, task) === undefined;
    if (!isKept) retireTask(plan.draft, task, 'shutdown', plan.pass.nowMs);
  }
}

/** Removes the slots beyond the replicas that are wanted; returns those that stay. */
function keepReplicas(
  plan: Planning,
  service: ServiceRecord,
  slots: ReadonlyMap<string, Slot>,
): Slot[] {
  const filled = [...slots.values()].filter((slot) => slot.holder !== undefined);
  const surplus = new Set(pickSurplus(filled, filled.length - replicasOf(service.spec)));
  for (const { holder, others, history } of surplus) {
    for (const task of [holder, ...others, ...history]) {
      if (task !== undefined) retireTask(plan.draft, task, 'remove', plan.pass.nowMs);
    }
  }
  return filled.filter((slot) => !surplus.has(slot));
}

/**
 * Chooses which slots a smaller service gives up: first those that do not run, then those on the
 * node with the most of them, and of these the highest number.
 */
function pickSurplus(slots: readonly Slot[], count: number): Slot[] {
  if (count <= 0) return [];
  const left = [...slots];
  const perNode = new Map<string, number>();
  const nodeIdOf = (slot: Slot): string => slot.holder?.nodeId ?? '';
  for (const slot of left) perNode.set(nodeIdOf(slot), (perNode.get(nodeIdOf(slot)) ?? 0) + 1);
  const isIdle = ({ holder, others }: Slot): boolean =>
    [holder, ...others].every((task) => task?.status.state !== 'running');
  const loadOf = (slot: Slot): number => perNode.get(nodeIdOf(slot)) ?? 0;
  const picked: Slot[] = [];
  while (picked.length < count) {
    left.sort(
      (a, b) =>
        Number(isIdle(b)) - Number(isIdle(a)) || loadOf(b) - loadOf(a) || b.number - a.number,
    );
    const slot = left.shift();
    if (slot === undefined) break;
    perNode.set(nodeIdOf(slot), loadOf(slot) - 1);
    picked.push(slot);
  }
  return picked;
}

/** Shuts down a global service's tasks on nodes that may not hold them; returns the other slots. */
function keepEligibleNodes(
  plan: Planning,
  service: ServiceRecord,
  slots: ReadonlyMap<string, Slot>,
): Slot[] {
  return [...slots.values()].filter(({ holder, others }) => {
    if (holder === undefined) return false;
    if (mayStay(plan, service, holder)) return true;
    // A task of this node cannot move: it is created anew when the node is fit again.
    for (const task of [holder, ...others]) {
      retireTask(plan.draft, { ...task, isFinal: false }, 'shutdown', plan.pass.nowMs);
    }
    return false;
  });
}

/** Paused nodes keep what they have, and a task whose policy has ended is not to run again. */
function mayStay(plan: Planning, service: ServiceRecord, holder: TaskRecord): boolean {
  const node = nodeOf(plan, holder);
  const { Placement } = service.spec.TaskTemplate;
  if (node?.availability === 'active' && !meetsPlacement(node, Placement)) return false;
  if (holder.isFinal) return true;
  if (node === undefined || node.state === 'down' || node.availability === 'drain') return false;
  return holder.status.state !== 'orphaned' && !plan.evicted.has(holder.id);
}

/**
 * Placement and restart policy hold for the tasks that are there, without new ones being made, if
 * these are where they may be.
 */
function adoptPolicies(plan: Planning, service: ServiceRecord, task: TaskRecord): void {
  const { TaskTemplate } = service.spec;
  if (policiesOf(task.spec) === policiesOf(TaskTemplate)) return;
  if (isOutdated(task, nodeOf(plan, task), service)) return;
  plan.draft.save('tasks', { ...task, spec: TaskTemplate, updatedAtMs: plan.pass.nowMs });
}

type TaskSpec = TaskRecord['spec'];

/** What policies say, by the spec that they are in: records do not change, and passes are many. */
const POLICIES = new WeakMap<TaskSpec, string>();

function policiesOf(spec: TaskSpec): string {
  let text = POLICIES.get(spec);
  if (text === undefined) {
    text = JSON.stringify([spec.Placement, spec.RestartPolicy]);
    POLICIES.set(spec, text);
  }
  return text;
}

/** Final tasks whose slots a rollback fills again are history from then on. */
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
  for (const node of plan.nodes.values()) {
    if (slots.get(node.id)?.holder !== undefined) continue;
    if (node.state !== 'ready' || node.availability !== 'active') continue;
    if (!meetsPlacement(node, service.spec.TaskTemplate.Placement)) continue;
    if (!plan.pass.takeCreation()) return;
    createTask(plan.draft, service, { slot: 0, nodeId: node.id }, plan.pass);
  }
}
