import { append } from '../../core/collections.ts';
import { meetsPlacement } from '../../protocol/constraints.ts';
import { isIsolated, isProtected } from '../objects/access-limits.ts';
import { hasFeature } from '../objects/node-features.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isLive, newestFirst, stateOrder } from '../state/task-states.ts';
import { genericPool, takeAssigned } from './generic-resources.ts';
import { isMisplaced } from './slots.ts';

/**
 * Returns the IDs of the tasks whose nodes no longer meet their constraints or reservations
 * (swarmkit `orchestrator/constraintenforcer`). Skips paused nodes, which keep their tasks, and
 * draining and down nodes, which lose all. On an overcommitted node, the oldest tasks stay.
 */
export function evictedTasks(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  services: ReadonlyMap<string, ServiceRecord>,
): ReadonlySet<string> {
  const evicted = new Set<string>();
  const reserving = new Map<string, TaskRecord[]>();
  for (const task of draft.all('tasks')) {
    const node = task.nodeId === undefined ? undefined : nodes.get(task.nodeId);
    if (node === undefined || node.state === 'down' || !isLive(task) || !isOnNode(task)) continue;
    // A node that was downgraded would let every client reach the task.
    if (!hasFeature(node.description, 'traffic-rules') && isProtected(draft, task))
      evicted.add(task.id);
    if (!hasFeature(node.description, 'http-routes') && isIsolated(draft, task))
      evicted.add(task.id);
    if (node.availability !== 'active') continue;
    if (!mayStay(services.get(task.serviceId), task, node)) evicted.add(task.id);
    else if (task.spec.Resources?.Reservations !== undefined) append(reserving, node.id, task);
  }
  for (const [nodeId, tasks] of reserving) {
    const node = nodes.get(nodeId);
    if (node !== undefined) evictOverload(node, tasks, evicted);
  }
  return evicted;
}

function isOnNode({ status }: TaskRecord): boolean {
  return stateOrder(status.state) >= stateOrder('assigned') && !isFinished(status.state);
}

function mayStay(service: ServiceRecord | undefined, task: TaskRecord, node: NodeRecord): boolean {
  if (service === undefined) return true;
  return (
    meetsPlacement(node, service.spec.TaskTemplate.Placement) || isMisplaced(task, node, service)
  );
}

function evictOverload(node: NodeRecord, tasks: readonly TaskRecord[], evicted: Set<string>): void {
  let { nanoCpus, memoryBytes } = node.description.resources;
  let generic = genericPool(node.description.genericResources ?? []);
  for (const task of [...tasks].sort(newestFirst).reverse()) {
    const { NanoCPUs = 0, MemoryBytes = 0 } = task.spec.Resources?.Reservations ?? {};
    const left = takeAssigned(generic, task.genericResources ?? []);
    if (NanoCPUs > nanoCpus || MemoryBytes > memoryBytes || left === undefined) {
      evicted.add(task.id);
      continue;
    }
    nanoCpus -= NanoCPUs;
    memoryBytes -= MemoryBytes;
    generic = left;
  }
}
