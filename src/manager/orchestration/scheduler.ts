import { attributeOf } from '../../protocol/constraints.ts';
import { isPresent } from '../objects/node-absence.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, withStatus } from '../state/task-states.ts';
import { type Candidate, candidateOf, failureKey, occupy } from './candidates.ts';
import { claimGeneric } from './generic-resources.ts';
import { Refusals } from './node-filters.ts';
import type { ReconcilePass } from './reconcile-pass.ts';
import { withCheckedTemplates } from './template-checks.ts';

/** Recent failures that make a service avoid a node (swarmkit `scheduler.go`: maxFailures). */
const FAILURES_MAX = 5;
/** Spread descriptors that count. `node.id` does not (swarmkit `scheduler/nodeset.go`). */
const SPREAD_LABEL = /^(?:node|engine)\.labels\../i;

/**
 * Assigns pending tasks to nodes. Prefers the eligible node with the fewest tasks of the same
 * service, then with the fewest tasks overall. A task without an eligible node stays pending with
 * an error message. A node whose agent is absent gets a task only if no other node fits.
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
  const refusals = new Refusals(draft, task);
  const fitting = [...candidates.values()].filter((candidate) => refusals.accepts(candidate));
  const present = fitting.filter(({ node }) => isPresent(node));
  const best = chooseNode(task, present.length > 0 ? present : fitting, candidates.values());
  if (best === undefined) postpone(draft, task, refusals, pass);
  else assign(draft, task, best, 'scheduler assigned task to node', pass);
}

/** Assigns a task to its preassigned node if that passes the filters, or leaves it pending. */
function confirm(
  draft: Draft,
  task: TaskRecord,
  candidate: Candidate | undefined,
  pass: ReconcilePass,
): void {
  const refusals = new Refusals(draft, task);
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
  const checked = withCheckedTemplates(draft, task, candidate.node, pass);
  if (checked === undefined) return;
  const reserved = task.spec.Resources?.Reservations?.GenericResources ?? [];
  const claim = reserved.length === 0 ? undefined : claimGeneric(candidate.generic, reserved);
  const status = { state: 'assigned', message } as const;
  const assigned: TaskRecord = {
    ...withStatus(checked, status, pass.nowMs),
    nodeId: candidate.node.id,
    ...(claim === undefined ? {} : { genericResources: claim.assigned }),
  };
  draft.save('tasks', assigned);
  occupy(candidate, assigned);
}

function postpone(draft: Draft, task: TaskRecord, refusals: Refusals, pass: ReconcilePass): void {
  const err = refusals.explain();
  // Every write triggers another pass, so saving the same error would loop forever.
  if (task.status.err === err) return;
  const status = { state: 'pending', message: 'pending task scheduling', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}

/**
 * Each placement preference, in order, spreads the tasks evenly over a label's values. The best
 * remaining node of `fitting` wins. Tasks on `all` nodes count toward the load of a value.
 */
function chooseNode(
  task: TaskRecord,
  fitting: readonly Candidate[],
  all: Iterable<Candidate>,
): Candidate | undefined {
  const labels = spreadLabelsOf(task);
  let eligible = fitting;
  let counted = labels.length === 0 ? [] : [...all];
  for (const label of labels) {
    // Nodes without the label form a group of their own, as in swarmkit's decision tree.
    const labelOf = ({ node }: Candidate): string => attributeOf(node, label) ?? '';
    const value = leastLoaded(task.serviceId, eligible, counted, labelOf);
    eligible = eligible.filter((candidate) => labelOf(candidate) === value);
    counted = counted.filter((candidate) => labelOf(candidate) === value);
  }
  return eligible.reduce<Candidate | undefined>(
    (best, candidate) => (best === undefined || isBetter(candidate, best, task) ? candidate : best),
    undefined,
  );
}

/** Returns the labels of a task's placement preferences, most important first. */
export function spreadLabelsOf({ spec }: TaskRecord): string[] {
  return (spec.Placement?.Preferences ?? [])
    .map(({ Spread }) => Spread?.SpreadDescriptor ?? '')
    .filter((label) => SPREAD_LABEL.test(label));
}

/** Returns the label's value with the fewest tasks of the service, among eligible nodes. */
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

/** Compares two nodes for a task. The order is total, so scheduling is deterministic. */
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
