import { increment } from '../../core/collections.ts';
import { portName } from '../objects/port-allocation.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { isLive, occupiesNode, stateOrder } from '../state/task-states.ts';
import { type GenericPool, genericPool, takeAssigned } from './generic-resources.ts';

/** Period for which a failure counts against a node (swarmkit `scheduler.go`: monitorFailures). */
export const FAILURE_WINDOW_MS: number = 5 * 60 * 1_000;
/** Recent failures that make a service avoid a node (swarmkit `scheduler.go`: maxFailures). */
export const FAILURES_MAX = 5;

/** Load and free resources of a node, updated as the scheduler assigns tasks. */
export interface Candidate {
  readonly node: NodeRecord;
  /** Tasks that should run, in total and per service. All maps are BOUNDED by these tasks. */
  tasks: number;
  readonly tasksByService: Map<string, number>;
  /** Recent failures by service and spec version. A new spec starts at zero. */
  readonly failures: Map<string, number>;
  /** Host-mode ports that the node's tasks use, such as `tcp/80`. */
  readonly hostPorts: Set<string>;
  /** Unreserved CPU and memory. Negative if the node now has less than its tasks reserve. */
  nanoCpus: number;
  memoryBytes: number;
  generic: GenericPool;
}

export function failureKey(task: TaskRecord): string {
  return `${task.serviceId}/${task.taskVersion}`;
}

export function candidateOf(
  node: NodeRecord,
  tasks: readonly TaskRecord[],
  nowMs: number,
): Candidate {
  const candidate: Candidate = {
    node,
    tasks: 0,
    tasksByService: new Map(),
    failures: new Map(),
    hostPorts: new Set(),
    nanoCpus: node.description.resources.nanoCpus,
    memoryBytes: node.description.resources.memoryBytes,
    generic: genericPool(node.description.genericResources ?? []),
  };
  for (const task of tasks) {
    // A global service's task has a node ID before it is scheduled, but no resources.
    if (occupiesNode(task) && stateOrder(task.status.state) >= stateOrder('assigned')) {
      occupy(candidate, task);
    } else if (hasFailedSince(task, nowMs - FAILURE_WINDOW_MS)) {
      increment(candidate.failures, failureKey(task));
    }
  }
  return candidate;
}

function hasFailedSince(task: TaskRecord, sinceMs: number): boolean {
  const { state, timestampMs, appliedAtMs = timestampMs, isNodeFault } = task.status;
  if (isNodeFault) return false; // One reboot ends all tasks of a node.
  return (state === 'failed' || state === 'rejected') && !task.isOneOff && appliedAtMs >= sinceMs;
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
