import { isPresent } from '../../../manager/objects/node-absence.ts';
import { availabilityOf } from '../../../manager/objects/node-shutdown.ts';
import { type Candidate, candidateOf } from '../../../manager/orchestration/candidates.ts';
import { Refusals } from '../../../manager/orchestration/node-filters.ts';
import { spreadLabelsOf } from '../../../manager/orchestration/scheduler.ts';
import { isOutdated } from '../../../manager/orchestration/slots.ts';
import { isUpdating } from '../../../manager/orchestration/task-moves.ts';
import type { StateView } from '../../../manager/state/cluster-state.ts';
import type { ServiceRecord, TaskRecord } from '../../../manager/state/records.ts';
import { isLive, newestFirst, occupiesNode } from '../../../manager/state/task-states.ts';
import { attributeOf } from '../../../protocol/constraints.ts';
import { replicasOf } from '../../../protocol/docker/service-spec.ts';
import { readPolicies } from '../../../protocol/options/service-policies.ts';

export interface Move {
  readonly service: ServiceRecord;
  readonly task: TaskRecord;
  /** ID of the node that gets the new task. */
  readonly nodeId: string;
}

export interface MoveOptions {
  /** Checks whether a node may get a task of a service now. */
  readonly mayReceive: (serviceId: string, nodeId: string) => boolean;
}

/** A node with the numbers that the scheduler compares, most important first. */
interface Place {
  readonly candidate: Candidate;
  /** Nested groups of the node: one per placement preference, and then the node itself. */
  readonly groups: readonly string[];
  /** Number of the service's tasks in each of these groups. */
  readonly counts: readonly number[];
}

/**
 * Chooses a move that improves the scheduler's spread. The spread of a service comes first, and
 * then the number of all tasks per node.
 *
 * Each move lowers the sum of the squared task counts on one level, and raises none on a more
 * important level. The moves therefore end, and no series of moves returns to its start.
 */
export function chooseMove(
  view: StateView,
  services: readonly ServiceRecord[],
  { mayReceive }: MoveOptions,
): Move | undefined {
  const nodes = Array.from(view.all('nodes'), (node) =>
    candidateOf(node, [...view.tasksOfNode(node.id)]),
  );
  const steady = new Set([...view.all('services')].filter(hasSteadyCount).map(({ id }) => id));
  const totals = new Map(nodes.map((node) => [node, steadyTasksOf(node, steady)]));
  const totalOf = ({ candidate }: Place): number => totals.get(candidate) ?? 0;
  let fallback: Move | undefined;
  for (const service of services) {
    const tasks = settledTasksOf(view, service);
    const [sample] = tasks;
    if (sample === undefined) continue;
    const places = placesOf(sample, nodes).sort(
      (a, b) => compare(a.counts, b.counts) || totalOf(a) - totalOf(b),
    );
    const refusals = new Refusals(view, sample);
    const targets = places.filter(
      ({ candidate }) => mayReceive(service.id, candidate.node.id) && refusals.accepts(candidate),
    );
    for (const source of places.toReversed()) {
      const { node, tasks: all } = source.candidate;
      const task = tasks.find(({ nodeId }) => nodeId === node.id);
      if (task === undefined || !isPresent(node) || availabilityOf(node) !== 'active') continue;
      for (const target of targets) {
        const gain = gainOf(source, target);
        const nodeId = target.candidate.node.id;
        if (gain > 0) return { service, task, nodeId };
        const isEmptier = totalOf(target) + 1 < totalOf(source) && target.candidate.tasks + 1 < all;
        if (gain === 0 && isEmptier && steady.has(service.id))
          fallback ??= { service, task, nodeId };
      }
    }
  }
  return fallback;
}

/** Checks whether only users change a service's size. Other sizes must not cause moves. */
function hasSteadyCount({ spec, job }: ServiceRecord): boolean {
  return job === undefined && readPolicies(spec.Labels).replicas === undefined;
}

function steadyTasksOf({ tasksByService }: Candidate, steady: ReadonlySet<string>): number {
  let sum = 0;
  for (const [serviceId, count] of tasksByService) if (steady.has(serviceId)) sum += count;
  return sum;
}

/** Returns a service's tasks, newest first. Returns none while a task starts, stops or is due to. */
function settledTasksOf(view: StateView, service: ServiceRecord): TaskRecord[] {
  const nodeOf = ({ nodeId = '' }: TaskRecord) => view.find('nodes', nodeId);
  const tasks = [...view.tasksOfService(service.id)].filter(
    (task) => isLive(task) || (occupiesNode(task) && nodeOf(task)?.state === 'ready'),
  );
  const isSettled =
    !isUpdating(service) &&
    tasks.length === replicasOf(service.spec) &&
    tasks.every(
      (task) =>
        isLive(task) && task.status.state === 'running' && !isOutdated(task, nodeOf(task), service),
    );
  return isSettled ? tasks.sort(newestFirst) : [];
}

function placesOf(task: TaskRecord, nodes: readonly Candidate[]): Place[] {
  const labels = spreadLabelsOf(task);
  const sums = new Map<string, number>();
  const grouped = nodes.map((candidate) => {
    const { node, tasksByService } = candidate;
    const path = [...labels.map((label) => attributeOf(node, label) ?? ''), node.id];
    const groups = path.map((_, level) => JSON.stringify(path.slice(0, level + 1)));
    const count = tasksByService.get(task.serviceId) ?? 0;
    for (const group of groups) sums.set(group, (sums.get(group) ?? 0) + count);
    return { candidate, groups };
  });
  return grouped.map((place) => ({
    ...place,
    counts: place.groups.map((group) => sums.get(group) ?? 0),
  }));
}

/** Returns a positive number if a move improves a service's spread, and 0 if it changes nothing. */
function gainOf(source: Place, target: Place): number {
  for (const [level, group] of source.groups.entries()) {
    if (group === target.groups[level]) continue;
    const gain = (source.counts[level] ?? 0) - 1 - (target.counts[level] ?? 0);
    if (gain !== 0) return gain;
  }
  return 0;
}

function compare(a: readonly number[], b: readonly number[]): number {
  return a.map((count, level) => count - (b[level] ?? 0)).find((step) => step !== 0) ?? 0;
}
