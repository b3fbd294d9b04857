import { hasWritableMount } from '../../protocol/docker/named-volumes.ts';
import {
  POLICIES,
  proxyDelayBoundMs,
  readPolicy,
} from '../../protocol/options/service-policies.ts';
import { isPresent } from '../objects/node-absence.ts';
import { drainAndStopMsOf } from '../objects/task-stops.ts';
import { taskName } from '../state/lookup.ts';
import { subsetOf } from '../state/record-indexes.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isFinished, isLive, withStatus } from '../state/task-states.ts';
import type { ReconcilePass } from './reconcile-pass.ts';

/** Time by which a stop may be overdue before the successor starts (swarmkit `restart.go`). */
const OVERDUE_MS = 60_000;

const WAITING_TASKS = subsetOf('tasks', ({ desiredState }) => desiredState === 'ready');

/** Starts each `ready` task after its delay and its predecessor's stop. */
export function openStartGates(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  const { nowMs } = pass;
  for (const task of [...draft.select(WAITING_TASKS)]) {
    if (awaitsPredecessor(draft, task, nodes, pass)) continue;
    const startAtMs = startTimeOf(task, nowMs);
    if (startAtMs > nowMs) pass.wakeAt(startAtMs);
    else {
      const desiredState = task.jobIteration === undefined ? 'running' : 'complete';
      draft.save('tasks', { ...task, desiredState, updatedAtMs: nowMs });
    }
  }
}

/** Returns the end of a task's delay. After a step back of the clock, its rest is unknown. */
export function startTimeOf({ startAtMs, createdAtMs }: TaskRecord, nowMs: number): number {
  return startAtMs === undefined || createdAtMs > nowMs ? nowMs : startAtMs;
}

/** Gives up on an overdue predecessor, unless both tasks could write to the same data. */
function awaitsPredecessor(
  draft: Draft,
  task: TaskRecord,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): boolean {
  const old = task.replaces === undefined ? undefined : draft.find('tasks', task.replaces);
  if (old === undefined || isFinished(old.status.state)) return false;
  const node = nodes.get(old.nodeId ?? '');
  if (node === undefined || node.state === 'down') return false;
  // An absent agent begins the stop at its return, which changes the node's record.
  if (!isPresent(node)) return true;
  const waitMs = stopMsOf(draft, old) + OVERDUE_MS;
  if (!pass.hasWaited(task.createdAtMs, waitMs) || !pass.hasWaited(node.updatedAtMs, waitMs))
    return true;
  if (!hasWritableMount(old.spec.ContainerSpec.Mounts)) return false;
  const err = `waiting for ${taskName(old)} to stop`;
  if (task.status.state === 'assigned' && task.status.err !== err) {
    draft.save('tasks', withStatus(task, { ...task.status, err }, pass.nowMs));
  }
  return true;
}

function stopMsOf(draft: Draft, { serviceId, spec }: TaskRecord): number {
  return proxyWaitMs(draft, serviceId) + drainAndStopMsOf(spec.ContainerSpec);
}

/** Returns the time for which a stopping task may serve proxies. A service's last task does not. */
function proxyWaitMs(draft: Draft, serviceId: string): number {
  for (const task of draft.tasksOfService(serviceId)) {
    if (!isLive(task) || task.status.state !== 'running') continue;
    const labels = draft.find('services', serviceId)?.spec.Labels;
    return proxyDelayBoundMs(readPolicy(POLICIES.proxyDelayMs, labels));
  }
  return 0;
}
