import { isGlobal } from '../../core/service-spec.ts';
import { meetsPlacement } from '../spec/constraints.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import { isLive, newestFirst, slotKeyOf } from '../state/task-states.ts';

/** One of the places of a service: a number for replicated services, a node for global ones. */
export interface Slot {
  /** 0 for global services. */
  readonly number: number;
  /** Of global services only. */
  readonly nodeId?: string;
  /** The task that fills the slot: one that is wanted, or the last one if its policy has ended. */
  readonly holder: TaskRecord | undefined;
  /** Wanted besides `holder`: what an update that starts first leaves running for a while. */
  readonly others: readonly TaskRecord[];
  /** All else, whose end is settled; in no particular order. */
  readonly history: readonly TaskRecord[];
}

/**
 * Groups a service's tasks by slot, keyed by number or node id. Slots may be empty of holders. Of
 * several tasks that are wanted one of the service's present form is the holder, or else one that runs,
 * or the newest.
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

/** Whether a slot with `task` in it is filled: the task is wanted, or its restart policy has ended. */
export function holdsSlot(task: TaskRecord, service: ServiceRecord): boolean {
  if (task.desiredState === 'remove') return false;
  return isLive(task) || (task.isFinal && !isRevived(task, service));
}

/**
 * Whether a task whose restart policy has ended must not keep its slot filled, since a rollback to its
 * own form of the service is to bring back all tasks (swarmkit `restart.go`: UpdatableTasksInSlot).
 */
function isRevived(task: TaskRecord, { update, taskVersion }: ServiceRecord): boolean {
  return (
    update?.state === 'rollback_started' &&
    task.taskVersion === taskVersion &&
    task.createdAtMs < update.roundAtMs
  );
}

/**
 * Whether `task` is not what the service asks for now: it is made by another form of it, or runs
 * where the service, since it was changed, may not (swarmkit `orchestrator/task.go`: IsTaskDirty).
 *
 * @param node - The task's; undefined if it has none, or is gone.
 */
export function isOutdated(
  task: TaskRecord,
  node: NodeRecord | undefined,
  service: ServiceRecord,
): boolean {
  return task.taskVersion !== service.taskVersion || isMisplaced(task, node, service);
}

/**
 * Whether a task's node meets the constraints that the task was made by, and not those that its
 * service has got since: an update has to move it. If the node does not meet the task's own ones, it
 * is the node that has changed.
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
