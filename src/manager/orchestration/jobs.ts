import { meetsPlacement } from '../../protocol/constraints.ts';
import { isGlobal } from '../../protocol/docker/service-spec.ts';
import { availabilityOf } from '../objects/node-shutdown.ts';
import { createTask, retireTask } from '../objects/task-lifecycle.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { isLive } from '../state/task-states.ts';
import { DeviceNodes } from './device-placement.ts';
import type { Planning } from './reconcile-pass.ts';
import { type Slot, slotsOf } from './slots.ts';
import { reasonToReplace, replaceTask } from './task-replacement.ts';

/**
 * Reconciles the tasks of a job (swarmkit `orchestrator/jobs`). Stops the tasks of earlier runs.
 * Applies the restart policy to tasks that failed or lost their node. Creates new tasks as others
 * complete.
 */
export function planJob(plan: Planning, service: ServiceRecord): void {
  const { draft, pass } = plan;
  const iteration = service.job?.iteration ?? 0;
  const current: TaskRecord[] = [];
  for (const task of [...draft.tasksOfService(service.id)]) {
    if (task.jobIteration === iteration) current.push(task);
    else if (isLive(task) || task.isFinal) endRun(plan, task);
  }
  const slots = slotsOf(current, service);
  for (const { holder } of slots.values()) {
    const reason = holder === undefined ? undefined : reasonToReplace(plan, holder);
    if (holder === undefined || reason === undefined) continue;
    const leavesNode = reason !== 'finished' && reason !== 'interrupted' && isGlobal(service.spec);
    // A global job's task cannot move. An eligible node gets a new task later.
    if (leavesNode) retireTask(draft, holder, 'shutdown', pass.nowMs);
    else replaceTask(plan, service, holder, reason);
  }
  if (isGlobal(service.spec)) fillNodes(plan, service, slots);
  else fillNumbers(plan, service, slots);
}

/** Makes a task of an earlier run history, which swarmkit removes. A waiting retry is no result. */
function endRun({ draft, pass }: Planning, task: TaskRecord): void {
  const isDropped = task.desiredState === 'ready' || task.desiredState === 'remove';
  retireTask(draft, { ...task, isFinal: false }, isDropped ? 'remove' : 'shutdown', pass.nowMs);
}

function fillNumbers(
  plan: Planning,
  service: ServiceRecord,
  slots: ReadonlyMap<string, Slot>,
): void {
  const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } =
    service.spec.Mode?.ReplicatedJob ?? {};
  const held = [...slots.values()].filter((slot) => slot.holder !== undefined);
  const isDone = ({ holder }: Slot): boolean =>
    holder?.isFinal === true || holder?.status.state === 'complete';
  let room = MaxConcurrent - held.filter((slot) => !isDone(slot)).length;
  // A job's slots start at 0, other slots at 1. The docker CLI relies on this.
  for (let slot = 0; slot < TotalCompletions && room > 0; slot += 1) {
    if (slots.get(String(slot))?.holder !== undefined) continue;
    if (!plan.pass.takeCreation()) return;
    createTask(plan.draft, service, { slot }, plan.pass);
    room -= 1;
  }
}

function fillNodes(plan: Planning, service: ServiceRecord, slots: ReadonlyMap<string, Slot>): void {
  const placement = service.spec.TaskTemplate.Placement;
  const deviceNodes = new DeviceNodes(service, plan.nodes);
  for (const node of plan.nodes.values()) {
    const holder = slots.get(node.id)?.holder;
    if (holder?.status.state === 'pending' && deviceNodes.evicts(holder)) {
      retireTask(plan.draft, holder, 'remove', plan.pass.nowMs);
    }
    if (holder !== undefined || !deviceNodes.includes(node)) continue;
    if (node.state !== 'ready' || availabilityOf(node) !== 'active') continue;
    if (!meetsPlacement(node, placement)) continue;
    if (!plan.pass.takeCreation()) return;
    createTask(plan.draft, service, { slot: 0, nodeId: node.id }, plan.pass);
  }
}
