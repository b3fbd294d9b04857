import { requireFeature } from '../../../manager/objects/node-features.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import { taskName } from '../../../manager/state/lookup.ts';
import type { NodeRecord, TaskRecord } from '../../../manager/state/records.ts';
import { isLive, isNodeBound, newestFirst, slotKeyOf } from '../../../manager/state/task-states.ts';
import { ManagerError } from '../../../protocol/http/manager-error.ts';

/** Pattern of a container's short or full ID. Shorter prefixes could be names. */
const CONTAINER_ID = /^[0-9a-f]{12,64}$/;

/** Finds a started task by its container's ID or name, as `SERVICE.SLOT` or as `SERVICE.HOST`. */
export function findTaskAsContainer(view: StateView, reference: string): TaskRecord | undefined {
  const isId = CONTAINER_ID.test(reference);
  if (!isId && !reference.includes('.')) return undefined;
  const isNamed = (task: TaskRecord): boolean => {
    if (isId) return task.status.containerId?.startsWith(reference) === true;
    if (!reference.startsWith(`${task.serviceName}.`)) return false;
    const place = reference.slice(task.serviceName.length + 1);
    const node = isNodeBound(task) ? view.find('nodes', slotKeyOf(task)) : undefined;
    return (
      [slotKeyOf(task), node?.description.hostname].includes(place) || reference === taskName(task)
    );
  };
  const tasks = [...view.all('tasks')].filter((task) => hasStarted(task) && isNamed(task));
  // During an update, a slot has two tasks. The older one serves until the newer one is running.
  const rank = (task: TaskRecord): number =>
    2 * Number(task.status.state === 'running') + Number(isLive(task));
  return tasks.sort((a, b) => rank(b) - rank(a) || newestFirst(a, b))[0];
}

/** Returns the node of a task, or throws why no command can run there. */
export function requireExecNode(view: StateView, task: TaskRecord): NodeRecord {
  const node = view.find('nodes', task.nodeId ?? '');
  if (node === undefined || !hasStarted(task)) {
    throw cannotExec(task, `it is ${task.status.state}, expected a running task`);
  }
  if (node.state === 'down') throw cannotExec(task, `node ${node.description.hostname} is down`);
  requireFeature([node], 'exec', execAction(task));
  return node;
}

export function execAction(task: TaskRecord): string {
  return `run a command in ${taskName(task)}`;
}

export function cannotExec(task: TaskRecord, reason: string): ManagerError {
  return new ManagerError({ code: 'UNAVAILABLE' }, `Cannot ${execAction(task)}: ${reason}`);
}

/** Checks for a process, which a task also has while it waits to become healthy. */
function hasStarted({ status }: TaskRecord): boolean {
  return status.state === 'running' || (status.state === 'starting' && status.pid !== undefined);
}
