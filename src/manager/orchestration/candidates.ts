import { portName } from '../objects/port-allocation.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { isLive, occupiesNode, stateOrder } from '../state/task-states.ts';
import { type GenericPool, genericPool, takeAssigned } from './generic-resources.ts';

/**
 * Period for which the scheduler counts a task failure against the task's node (swarmkit
 * `scheduler.go`: monitorFailures).
 */
const FAILURE_WINDOW_MS = 5 * 60 * 1_000;

/**
 * The scheduler's view of a node's load and free resources. Updated as the scheduler assigns tasks.
 */
export interface Candidate {
  readonly node: NodeRecord;
  /**
   * Number of tasks that should run on the node, in total and per service. All collections here are
   * BOUNDED by the node's tasks.
   */
  tasks: number;
  readonly tasksByService: Map<string, number>;
  /**
   * Numbers of recent task failures on the node, by service and task spec version. A new task spec
   * starts at zero.
   */
  readonly failures: Map<string, number>;
  /** Host-mode ports that the node's tasks use, such as `tcp/80`. */
  readonly hostPorts: Set<string>;
  /**
   * CPU and memory of the node that no task has reserved. Negative if the node now has less than
   * its tasks reserve.
   */
  nanoCpus: number;
  memoryBytes: number;
  generic: GenericPool;
}

/**
 * Returns the map key under which the scheduler counts a task's failure: the service ID and task
 * spec version.
 */
export function failureKey(task: TaskRecord): string {
  return `${task.serviceId}/${task.taskVersion}`;
}

/** Builds the scheduler's view of a node from the node's tasks. */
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
    // A global service's task has a node ID before it is scheduled, but occupies no resources until
    // then.
    if (occupiesNode(task) && stateOrder(task.status.state) >= stateOrder('assigned')) {
      occupy(candidate, task);
    } else if (hasFailedSince(task, nowMs - FAILURE_WINDOW_MS)) {
      increment(candidate.failures, failureKey(task));
    }
  }
  return candidate;
}

function hasFailedSince(task: TaskRecord, sinceMs: number): boolean {
  const { state, timestampMs, appliedAtMs = timestampMs } = task.status;
  return (state === 'failed' || state === 'rejected') && appliedAtMs >= sinceMs;
}

/**
 * Subtracts a task's host ports and reservations from a node's free resources, and counts the task
 * as load.
 */
export function occupy(candidate: Candidate, task: TaskRecord): void {
  for (const port of task.hostPorts) {
    if (port.PublishedPort !== 0) candidate.hostPorts.add(portName(port));
  }
  const { NanoCPUs = 0, MemoryBytes = 0 } = task.spec.Resources?.Reservations ?? {};
  candidate.nanoCpus -= NanoCPUs;
  candidate.memoryBytes -= MemoryBytes;
  const { generic } = candidate;
  candidate.generic = takeAssigned(generic, task.genericResources ?? []) ?? generic;
  // A stopping task still holds its host ports and resource reservations, but is not included in
  // the node's task counts.
  if (!isLive(task)) return;
  candidate.tasks += 1;
  increment(candidate.tasksByService, task.serviceId);
}

function increment(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
