// Effects of sick nodes on the tasks that they already have. node-filters.ts keeps new tasks away.

import { meetsPlacement } from '../../protocol/constraints.ts';
import { isPresent } from '../objects/node-absence.ts';
import { hostPortsOf } from '../objects/service-access.ts';
import { conditionsAgainst, describeSick, hungNodeOf } from '../objects/sick-nodes.ts';
import { predecessorFor } from '../objects/task-lifecycle.ts';
import { boundMountsOf } from '../objects/task-volumes.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import { isLive, isNodeBound } from '../state/task-states.ts';
import { candidateOf } from './candidates.ts';
import { Refusals } from './node-filters.ts';
import { nodeOf, type Planning } from './reconcile-pass.ts';

/** Time without progress after which a sick node loses a task that it has not started. */
const SICK_PROGRESS_MS = 10_000;
/** Time in which any agent must take up a task. The node has the deadlines of the later states. */
const ACCEPT_MS = 120_000;

/** Checks whether a task has missed its deadline for progress, and has certainly not started. */
export function isStuck({ pass }: Planning, task: TaskRecord, node: NodeRecord): boolean {
  const { state } = task.status;
  const isUntouched = state === 'assigned' || state === 'accepted';
  if (!isUntouched && state !== 'preparing' && state !== 'ready') return false;
  if (isNodeBound(task) || !isPresent(node)) return false;
  const isSick = conditionsAgainst(node, task).length > 0;
  if (task.desiredState === 'ready') return isSick;
  if (isSick) return pass.hasWaited(task.updatedAtMs, SICK_PROGRESS_MS);
  // An agent's return changes its node's record, and starts the time again.
  return isUntouched && [task, node].every((one) => pass.hasWaited(one.updatedAtMs, ACCEPT_MS));
}

/**
 * Names the node for which an update must leave a running task alone: its own node cannot stop
 * it, or its successor could not be placed.
 */
export function obstacleToUpdate(
  plan: Planning,
  service: ServiceRecord,
  task: TaskRecord,
): string | undefined {
  const own = nodeOf(plan, task);
  if (own === undefined) return undefined;
  const hung = hungNodeOf(plan.draft, task);
  if (hung !== undefined) return hung;
  const { TaskTemplate: spec, Labels: serviceLabels = {} } = service.spec;
  const successor = { ...task, spec, serviceLabels, hostPorts: hostPortsOf(service) };
  const hasVolumes = boundMountsOf(service).length > 0;
  const silent = plan.pass.unreported.find(({ id }) => !isNodeBound(task) || id === own.id);
  if (hasVolumes && silent)
    return `${silent.description.hostname}, which has not reported its volumes`;
  const stays = isNodeBound(task) || hasVolumes;
  const nodes = (stays ? [own] : [...plan.nodes.values()]).filter(
    (node) => node.availability === 'active' && meetsPlacement(node, spec.Placement),
  );
  const [obstacle] = nodes.flatMap((node) =>
    conditionsAgainst(node, successor).map((one) => describeSick(node, one)),
  );
  return obstacle === undefined || fitsAny(plan, successor, nodes) ? undefined : obstacle;
}

/** Names a node that has hung since an update began to replace a task by one of `successors`. */
export function obstacleToStart(
  { draft }: Planning,
  successors: readonly TaskRecord[],
): string | undefined {
  return successors
    .filter((task) => isLive(task) && task.upAtMs === undefined)
    .map((task) => hungNodeOf(draft, draft.find('tasks', predecessorFor(task) ?? '')))
    .find(Boolean);
}

/** Checks for a node that takes `successor` once the task with the same ID has stopped. */
function fitsAny(
  { draft }: Planning,
  successor: TaskRecord,
  nodes: readonly NodeRecord[],
): boolean {
  const refusals = new Refusals(draft, successor);
  return nodes.some((node) => {
    const others = [...draft.tasksOfNode(node.id)].filter(({ id }) => id !== successor.id);
    return refusals.accepts(candidateOf(node, others));
  });
}
