import { attributeOf } from '../spec/constraints.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, withStatus } from '../state/task-states.ts';
import { type Candidate, candidateOf, failureKey, occupy } from './candidates.ts';
import { claimGeneric } from './generic-resources.ts';
import { Refusals } from './node-filters.ts';
import type { ReconcilePass } from './reconcile-pass.ts';

/**
 * Assigns pending tasks to nodes: each to the fitting node with the fewest tasks of its service, then
 * with the fewest tasks. A task that fits nowhere stays pending and says why.
 */
export function scheduleTasks(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  const tasks = [...draft.all('tasks')];
  const pending = tasks.filter((task) => task.status.state === 'pending' && isLive(task));
  if (pending.length === 0) return;
  const byNode = Map.groupBy(tasks, (task) => task.nodeId);
  const candidates = new Map(
    Array.from(nodes.values(), (node) => [
      node.id,
      candidateOf(node, byNode.get(node.id) ?? [], pass.nowMs),
    ]),
  );
  pending.sort(
    (a, b) => a.createdAtMs - b.createdAtMs || a.slot - b.slot || (a.id < b.id ? -1 : 1),
  );
  for (const task of pending) {
    if (task.nodeId === undefined) spread(draft, task, candidates, pass);
    else confirm(draft, task, candidates.get(task.nodeId), pass);
  }
}

function spread(
  draft: Draft,
  task: TaskRecord,
  candidates: ReadonlyMap<string, Candidate>,
  pass: ReconcilePass,
): void {
  const refusals = new Refusals(task);
  const fitting = [...candidates.values()].filter((candidate) => refusals.accepts(candidate));
  const best = chooseNode(task, fitting, candidates.values());
  if (best === undefined) postpone(draft, task, refusals, pass);
  else assign(draft, task, best, 'scheduler assigned task to node', pass);
}

/** Looks whether a task can run on the node that it is made for; one that is gone is not there. */
function confirm(
  draft: Draft,
  task: TaskRecord,
  candidate: Candidate | undefined,
  pass: ReconcilePass,
): void {
  const refusals = new Refusals(task);
  if (candidate === undefined || !refusals.accepts(candidate)) {
    postpone(draft, task, refusals, pass);
  } else {
    assign(draft, task, candidate, 'scheduler confirmed task can run on preassigned node', pass);
  }
}

function assign(
  draft: Draft,
  task: TaskRecord,
  candidate: Candidate,
  message: string,
  pass: ReconcilePass,
): void {
  const reserved = task.spec.Resources?.Reservations?.GenericResources ?? [];
  const claim = reserved.length === 0 ? undefined : claimGeneric(candidate.generic, reserved);
  const status = { state: 'assigned', message } as const;
  const assigned: TaskRecord = {
    ...withStatus(task, status, pass.nowMs),
    nodeId: candidate.node.id,
    ...(claim === undefined ? {} : { genericResources: claim.assigned }),
  };
  draft.save('tasks', assigned);
  occupy(candidate, assigned);
}

function postpone(draft: Draft, task: TaskRecord, refusals: Refusals, pass: ReconcilePass): void {
  const err = refusals.explain();
  if (task.status.err === err) return; // Said already: an endless loop otherwise.
  const status = { state: 'pending', message: 'pending task scheduling', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}

/** Failures of a service on a node from which on they decide (swarmkit `scheduler.go`: maxFailures). */
const FAILURES_MAX = 5;

/**
 * Chooses a node for a task: by its placement preferences, each spreading the tasks of the service
 * evenly over the values of a label and the first one counting most, and then the best node.
 *
 * @param fitting - The nodes that can take the task; not empty.
 * @param all - Those and all others: their tasks count for the values of labels, too.
 */
export function chooseNode(
  task: TaskRecord,
  fitting: readonly Candidate[],
  all: Iterable<Candidate>,
): Candidate | undefined {
  const preferences = task.spec.Placement?.Preferences ?? [];
  let eligible = fitting;
  let counted = preferences.length === 0 ? [] : [...all];
  for (const { Spread } of preferences) {
    if (Spread === undefined) continue;
    // Nodes without the label are a group of their own, as in swarmkit's decision tree.
    const labelOf = ({ node }: Candidate): string =>
      attributeOf(node, Spread.SpreadDescriptor) ?? '';
    const value = leastLoaded(task.serviceId, eligible, counted, labelOf);
    eligible = eligible.filter((candidate) => labelOf(candidate) === value);
    counted = counted.filter((candidate) => labelOf(candidate) === value);
  }
  return eligible.reduce<Candidate | undefined>(
    (best, candidate) => (best === undefined || isBetter(candidate, best, task) ? candidate : best),
    undefined,
  );
}

/** The value with the fewest tasks of the service, among those of nodes that can take one more. */
function leastLoaded(
  serviceId: string,
  eligible: readonly Candidate[],
  counted: readonly Candidate[],
  labelOf: (candidate: Candidate) => string,
): string | undefined {
  const load = new Map<string, number>(eligible.map((candidate) => [labelOf(candidate), 0]));
  for (const candidate of counted) {
    const known = load.get(labelOf(candidate));
    if (known === undefined) continue;
    load.set(labelOf(candidate), known + (candidate.tasksByService.get(serviceId) ?? 0));
  }
  const [least] = [...load].sort(([a, one], [b, other]) => one - other || (a < b ? -1 : 1));
  return least?.[0];
}

/** The order of preference among nodes that can take a task; total, so that a run can be replayed. */
function isBetter(a: Candidate, b: Candidate, task: TaskRecord): boolean {
  const key = failureKey(task);
  const failuresOf = ({ failures }: Candidate): number => {
    const count = failures.get(key) ?? 0;
    return count >= FAILURES_MAX ? count : 0;
  };
  const ofService = ({ tasksByService }: Candidate): number =>
    tasksByService.get(task.serviceId) ?? 0;
  const order = failuresOf(a) - failuresOf(b) || ofService(a) - ofService(b) || a.tasks - b.tasks;
  return order === 0 ? a.node.id < b.node.id : order < 0;
}
