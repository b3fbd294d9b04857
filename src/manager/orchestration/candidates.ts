import { portName } from '../objects/port-allocation.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import { isLive, stateOrder, takesRoom } from '../state/task-states.ts';
import { type GenericPool, genericPool, takeAssigned } from './generic-resources.ts';

/** How long a failure counts against a node (swarmkit `scheduler.go`: monitorFailures). */
const FAILURE_WINDOW_MS = 5 * 60 * 1_000;

/** What the scheduler knows of a node; kept up while it assigns. */
export interface Candidate {
  readonly node: NodeRecord;
  /** Those that are wanted; the same by service. BOUNDED by the node's tasks, as are all below. */
  tasks: number;
  readonly tasksByService: Map<string, number>;
  /** By {@link failureKey}: a changed service begins anew. */
  readonly failures: Map<string, number>;
  /** `tcp/80`. */
  readonly hostPorts: Set<string>;
  /** What is not reserved; below 0 if the node has become smaller. */
  nanoCpus: number;
  memoryBytes: number;
  generic: GenericPool;
}

/** What failures are counted by: the form of a service that failed. */
export function failureKey(task: TaskRecord): string {
  return `${task.serviceId}/${task.taskVersion}`;
}

/** The node as it is with the tasks that it has. */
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
    // A global service's task names its node before it is scheduled: it takes no room yet.
    if (takesRoom(task) && stateOrder(task.status.state) >= stateOrder('assigned')) {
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

/** Takes what `task` holds of the node. */
export function occupy(candidate: Candidate, task: TaskRecord): void {
  for (const port of task.hostPorts) {
    if (port.PublishedPort !== 0) candidate.hostPorts.add(portName(port));
  }
  const { NanoCPUs = 0, MemoryBytes = 0 } = task.spec.Resources?.Reservations ?? {};
  candidate.nanoCpus -= NanoCPUs;
  candidate.memoryBytes -= MemoryBytes;
  const { generic } = candidate;
  candidate.generic = takeAssigned(generic, task.genericResources ?? []) ?? generic;
  // A task on its way out does not count as load, but still holds all the above.
  if (!isLive(task)) return;
  candidate.tasks += 1;
  increment(candidate.tasksByService, task.serviceId);
}

function increment(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
