import type { EndingTask } from '../../protocol/messages/confirmation-messages.ts';
import {
  POLICIES,
  proxyDelayBoundMs,
  readPolicy,
} from '../../protocol/options/service-policies.ts';
import { hasCanary } from '../objects/canary-updates.ts';
import { availabilityOf } from '../objects/node-shutdown.ts';
import { conditionsAgainst, hungNodeOf } from '../objects/sick-nodes.ts';
import { drainAndStopMsOf } from '../objects/task-stops.ts';
import { isOutdated } from '../orchestration/slots.ts';
import type { StateView } from '../state/cluster-state.ts';
import { subsetOf } from '../state/record-indexes.ts';
import type { ServiceRecord, TaskRecord } from '../state/records.ts';
import { isLive, occupiesNode, slotKeyOf, stateOrder } from '../state/task-states.ts';

const RETIRED_TASKS = subsetOf(
  'tasks',
  (task) => task.desiredState === 'remove' || (occupiesNode(task) && !isLive(task)),
);
const DRAINED_NODES = subsetOf('nodes', (node) => availabilityOf(node) === 'drain');
const ROLLING_SERVICES = subsetOf('services', isRolling);

/** Lists the tasks that are to end, of the services and nodes in `objectIds` or else of all. */
export function endingTasks(view: StateView, objectIds?: readonly string[]): EndingTask[] {
  const causes =
    objectIds ??
    [...view.select(DRAINED_NODES), ...view.select(ROLLING_SERVICES)].map(({ id }) => id);
  const tasks = causes.flatMap((id) => [...view.tasksOfService(id), ...view.tasksOfNode(id)]);
  return [...new Set(objectIds ? tasks : [...view.select(RETIRED_TASKS), ...tasks])]
    .filter((task) => isEnding(view, task))
    .map((task) => ({
      ID: task.id,
      Name: `${task.serviceName}.${slotKeyOf(task)}`,
      ServiceID: task.serviceId,
      NodeID: task.nodeId ?? '',
      StopMs: stopMsOf(view, task),
      WaitsFor: hungNodeOf(view, task),
    }));
}

/** Includes the tasks whose turn in a drain or a rolling update has not come yet. */
function isEnding(view: StateView, task: TaskRecord): boolean {
  // Listings show a removed task until the pass after its end.
  if (task.desiredState === 'remove') return true;
  if (!occupiesNode(task)) return false;
  const node = view.find('nodes', task.nodeId ?? '');
  // A sick node may not answer for long, but it never starts a task that it has lost.
  const isUnstarted = stateOrder(task.status.state) < stateOrder('starting');
  if (isUnstarted && node !== undefined && conditionsAgainst(node, task).length > 0) return false;
  if (!isLive(task) || availabilityOf(node) === 'drain') return true;
  const service = view.find('services', task.serviceId);
  if (service === undefined || task.isOneOff || hasCanary(service)) return false;
  return isRolling(service) && isOutdated(task, node, service);
}

function isRolling({ update }: ServiceRecord): boolean {
  return update?.state === 'updating' || update?.state === 'rollback_started';
}

function stopMsOf(view: StateView, { serviceId, spec }: TaskRecord): number {
  const labels = view.find('services', serviceId)?.spec.Labels;
  const proxyMs = proxyDelayBoundMs(readPolicy(POLICIES.proxyDelayMs, labels));
  return Math.ceil(proxyMs + drainAndStopMsOf(spec.ContainerSpec));
}
