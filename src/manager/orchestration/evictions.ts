import { meetsPlacement } from '../../protocol/constraints.ts';
import { isIsolated, isProtected } from '../objects/access-limits.ts';
import { hasFeature } from '../objects/node-features.ts';
import { allTasksOfService } from '../state/cluster-state.ts';
import { indexOf } from '../state/record-indexes.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isLive, newestFirst, stateOrder } from '../state/task-states.ts';
import { genericPool, takeAssigned } from './generic-resources.ts';
import { isMisplaced } from './slots.ts';

const RESERVING_TASKS_BY_NODE = indexOf('tasks', ({ nodeId, spec }) =>
  nodeId === undefined || spec.Resources?.Reservations === undefined ? [] : [nodeId],
);

/**
 * Returns the tasks whose nodes no longer meet their constraints or reservations (swarmkit
 * `orchestrator/constraintenforcer`), by ID. Skips paused nodes, which keep their tasks, and
 * draining and down nodes, which lose all. On an overcommitted node, the oldest tasks stay.
 *
 * Examines the tasks of `serviceIds`, and those with which they compete for a node's resources.
 */
export function evictedTasks(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  serviceIds: Iterable<string>,
): ReadonlyMap<string, TaskRecord> {
  const evicted: TaskRecord[] = [];
  const reserved = new Set<NodeRecord>();
  for (const serviceId of serviceIds) {
    for (const task of allTasksOfService(draft, serviceId)) {
      const node = nodes.get(task.nodeId ?? '');
      if (node === undefined || node.state === 'down' || !isOnNode(task)) continue;
      if (isExposed(draft, task, node)) evicted.push(task);
      if (node.availability !== 'active') continue;
      if (!mayStay(draft, task, node)) evicted.push(task);
      if (task.spec.Resources?.Reservations !== undefined) reserved.add(node);
    }
  }
  for (const node of reserved) {
    const tasks = [...draft.select(RESERVING_TASKS_BY_NODE, node.id)];
    const staying = tasks.filter((task) => isOnNode(task) && mayStay(draft, task, node));
    evicted.push(...overloadOf(node, staying));
  }
  return new Map(evicted.map((task) => [task.id, task]));
}

/** A node that was downgraded would let every client reach the task. */
function isExposed(draft: Draft, task: TaskRecord, { description }: NodeRecord): boolean {
  return (
    (!hasFeature(description, 'traffic-rules') && isProtected(draft, task)) ||
    (!hasFeature(description, 'http-routes') && isIsolated(draft, task))
  );
}

function isOnNode(task: TaskRecord): boolean {
  const { status } = task;
  return (
    isLive(task) && stateOrder(status.state) >= stateOrder('assigned') && !isFinished(status.state)
  );
}

function mayStay(draft: Draft, task: TaskRecord, node: NodeRecord): boolean {
  const service = draft.peek('services', task.serviceId);
  if (service === undefined) return true;
  return (
    meetsPlacement(node, service.spec.TaskTemplate.Placement) || isMisplaced(task, node, service)
  );
}

/** Selects the tasks that do not fit beside the older ones. */
function overloadOf(node: NodeRecord, tasks: readonly TaskRecord[]): TaskRecord[] {
  const evicted: TaskRecord[] = [];
  let { nanoCpus, memoryBytes } = node.description.resources;
  let generic = genericPool(node.description.genericResources ?? []);
  for (const task of [...tasks].sort(newestFirst).reverse()) {
    const { NanoCPUs = 0, MemoryBytes = 0 } = task.spec.Resources?.Reservations ?? {};
    const left = takeAssigned(generic, task.genericResources ?? []);
    if (NanoCPUs > nanoCpus || MemoryBytes > memoryBytes || left === undefined) {
      evicted.push(task);
      continue;
    }
    nanoCpus -= NanoCPUs;
    memoryBytes -= MemoryBytes;
    generic = left;
  }
  return evicted;
}
