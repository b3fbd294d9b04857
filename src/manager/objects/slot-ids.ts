// Identities of service slots, for the policy `client`. A slot's ID is the ID of its first task.
// Older agents hash clients by task ID, so they agree with newer agents until a task is replaced.

import type { SlotAssignment } from '../../protocol/balancing-protocol.ts';
import { meetsPlacement } from '../../protocol/constraints.ts';
import type { StateView } from '../state/cluster-state.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { isFinished, isLive, isNodeBound, newestFirst, slotKeyOf } from '../state/task-states.ts';

/** Returns the slot ID that a new task takes over, or undefined if no task of the slot has run. */
export function inheritedSlotId(view: StateView, task: TaskRecord): string | undefined {
  const key = slotKeyOf(task);
  return slotIdOf(keptTasks(view, task.serviceId).filter((one) => slotKeyOf(one) === key));
}

/**
 * Lists the slots that have had a running task, and that will have one again. A global service
 * keeps the slot of a drained or failed node, so that the node gets its clients back.
 */
export function slotAssignmentsOf(view: StateView, service: ServiceRecord): SlotAssignment[] {
  const isAwaited = (task: TaskRecord): boolean => {
    const node = isNodeBound(task) ? view.find('nodes', task.nodeId ?? '') : undefined;
    return node !== undefined && meetsPlacement(node, service.spec.TaskTemplate.Placement);
  };
  const slots = [...Map.groupBy(keptTasks(view, service.id), slotKeyOf).values()].flatMap((all) => {
    const id = slotIdOf(all);
    if (id === undefined || !(all.some(isLive) || all.some(isAwaited))) return [];
    const tasks = all
      .sort(inOrderOfClaim)
      .filter((task) => isLive(task) || !isFinished(task.status.state));
    const nodeId = all.find((task) => task.nodeId !== undefined)?.nodeId;
    return { id, ...(nodeId && { nodeId }), taskIds: tasks.map((task) => task.id) };
  });
  return slots.sort((a, b) => (a.id < b.id ? -1 : 1));
}

function keptTasks(view: StateView, serviceId: string): TaskRecord[] {
  return [...view.tasksOfService(serviceId)].filter((task) => task.desiredState !== 'remove');
}

function slotIdOf(tasks: readonly TaskRecord[]): string | undefined {
  const sorted = tasks.toSorted(inOrderOfClaim);
  const inherited = sorted.find(({ slotId }) => slotId !== undefined)?.slotId;
  return inherited ?? sorted.find(({ upAtMs }) => upAtMs !== undefined)?.id;
}

/** Sorts the tasks that should run first, from the oldest. The other tasks follow, from the newest. */
function inOrderOfClaim(a: TaskRecord, b: TaskRecord): number {
  if (isLive(a) !== isLive(b)) return isLive(a) ? -1 : 1;
  return isLive(a) ? newestFirst(b, a) : newestFirst(a, b);
}
