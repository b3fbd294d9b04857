import { increment } from '../../core/collections.ts';
import { portName } from '../objects/port-allocation.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { isLive, occupiesNode, stateOrder } from '../state/task-states.ts';
import { type GenericPool, genericPool, takeAssigned } from './generic-resources.ts';

/** Load and free resources of a node, updated as the scheduler assigns tasks. */
export interface Candidate {
  readonly node: NodeRecord;
  /** Tasks that should run, in total and per service. All maps are BOUNDED by these tasks. */
  tasks: number;
  readonly tasksByService: Map<string, number>;
  /** Host-mode ports that the node's tasks use, such as `tcp/80`. */
  readonly hostPorts: Set<string>;
  /** Unreserved CPU and memory. Negative if the node now has less than its tasks reserve. */
  nanoCpus: number;
  memoryBytes: number;
  generic: GenericPool;
}

export function candidateOf(node: NodeRecord, tasks: Iterable<TaskRecord>): Candidate {
  const candidate: Candidate = {
    node,
    tasks: 0,
    tasksByService: new Map(),
    hostPorts: new Set(),
    nanoCpus: node.description.resources.nanoCpus,
    memoryBytes: node.description.resources.memoryBytes,
    generic: genericPool(node.description.genericResources ?? []),
  };
  for (const task of tasks) {
    // A global service's task has a node ID before it is scheduled, but no resources.
    if (occupiesNode(task) && stateOrder(task.status.state) >= stateOrder('assigned')) {
      occupy(candidate, task);
    }
  }
  return candidate;
}

/** Takes a task's host ports and reservations from a node, and counts the task as load. */
export function occupy(candidate: Candidate, task: TaskRecord): void {
  for (const port of task.hostPorts) {
    if (port.PublishedPort !== 0) candidate.hostPorts.add(portName(port));
  }
  const { NanoCPUs = 0, MemoryBytes = 0 } = task.spec.Resources?.Reservations ?? {};
  candidate.nanoCpus -= NanoCPUs;
  candidate.memoryBytes -= MemoryBytes;
  const { generic } = candidate;
  candidate.generic = takeAssigned(generic, task.genericResources ?? []) ?? generic;
  // A stopping task keeps its host ports and reservations, but does not count as load.
  if (!isLive(task)) return;
  candidate.tasks += 1;
  if (!task.isOneOff) increment(candidate.tasksByService, task.serviceId);
}
