import { meetsPlacement } from '../../protocol/constraints.ts';
import { isGlobal } from '../../protocol/docker/service-spec.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import { isLive, newestFirst, slotKeyOf } from '../state/task-states.ts';

/** Position of one replica: a number, or a node for a global service. */
export interface Slot {
  /** Number of the replica slot within its service. 0 for global services. */
  readonly number: number;
  /** ID of the node that this service slot stands for. Present only for global services. */
  readonly nodeId?: string;
  /** The task that should run, or the last task if the restart policy gave up. */
  readonly holder: TaskRecord | undefined;
  /** Other tasks that should still run, such as the old one during a `start-first` update. */
  readonly others: readonly TaskRecord[];
  /** Earlier tasks of the service slot, which are shut down or shutting down. Unordered. */
  readonly history: readonly TaskRecord[];
}

/**
 * Groups a service's tasks by slot, keyed by slot number or node ID. A slot may be unoccupied. If
 * several tasks of a slot should run, the task with the service's current spec occupies the slot.
 * Failing that, a running task does, or else the newest task.
 */
export function slotsOf(
  tasks: Iterable<TaskRecord>,
  service: ServiceRecord,
): ReadonlyMap<string, Slot> {
  const groups = new Map<string, TaskRecord[]>();
  for (const task of tasks) {
    const key = slotKeyOf(task);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [task]);
    else group.push(task);
  }
  const global = isGlobal(service.spec);
  const slots = new Map<string, Slot>();
  for (const [key, group] of groups) {
    const kept = group.filter((task) => task.desiredState !== 'remove');
    const live = kept.filter(isLive).sort(newestFirst);
    const present = live.find((task) => task.taskVersion === service.taskVersion);
    const holder =
      present ??
      live.find((task) => task.status.state === 'running') ??
      live[0] ??
      kept.find((task) => holdsSlot(task, service));
    const others = live.filter((task) => task !== holder);
    const history = kept.filter((task) => task !== holder && !isLive(task));
    const place = global ? { number: 0, nodeId: key } : { number: Number(key) };
    slots.set(key, { ...place, holder, others, history });
  }
  return slots;
}

/** A task holds its slot if it should run, or if the restart policy forbids replacing it. */
export function holdsSlot(task: TaskRecord, service: ServiceRecord): boolean {
  if (task.desiredState === 'remove') return false;
  return isLive(task) || (task.isFinal && !isRevived(task, service));
}

/**
 * Checks whether a rollback must replace a task on which the restart policy has given up. A
 * rollback to that task's spec must restore all replicas (swarmkit `restart.go`:
 * UpdatableTasksInSlot).
 */
function isRevived(task: TaskRecord, { update, taskVersion }: ServiceRecord): boolean {
  return (
    update?.state === 'rollback_started' &&
    task.taskVersion === taskVersion &&
    task.createdAtMs < update.roundAtMs
  );
}

/**
 * Checks whether a task has another version than its service, or its node violates new constraints
 * (swarmkit `orchestrator/task.go`: IsTaskDirty). `node` is undefined if unassigned or removed.
 */
export function isOutdated(
  task: TaskRecord,
  node: NodeRecord | undefined,
  service: ServiceRecord,
): boolean {
  return task.taskVersion !== service.taskVersion || isMisplaced(task, node, service);
}

/**
 * Checks whether a task must move because a service update changed the placement constraints.
 * Returns false if the node also fails the task's original constraints, because the task is then
 * evicted instead.
 */
export function isMisplaced(
  task: TaskRecord,
  node: NodeRecord | undefined,
  service: ServiceRecord,
): boolean {
  return (
    node !== undefined &&
    node.availability === 'active' &&
    !meetsPlacement(node, service.spec.TaskTemplate.Placement) &&
    meetsPlacement(node, task.spec.Placement)
  );
}
