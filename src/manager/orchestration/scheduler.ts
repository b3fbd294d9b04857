import { attributeOf } from '../../protocol/constraints.ts';
import { isPresent } from '../objects/node-absence.ts';
import { commonOffsetMs, hasWrongClock } from '../objects/sick-nodes.ts';
import { taskName } from '../state/lookup.ts';
import { TASKS_BY_STATE } from '../state/record-indexes.ts';
import type { NodeRecord, TaskRecord, TaskStatus } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, withStatus } from '../state/task-states.ts';
import { type Candidate, occupy } from './candidates.ts';
import { claimGeneric } from './generic-resources.ts';
import { Refusals } from './node-filters.ts';
import type { NodeLoads } from './node-loads.ts';
import type { ReconcilePass } from './reconcile-pass.ts';
import { countFailures, type FailureCount, withoutFailedStarts } from './slot-failures.ts';
import { withCheckedTemplates } from './template-checks.ts';
import { awaitReports, checkCopies, notePassedOver } from './volume-doubts.ts';
import type { VolumeLedger } from './volume-ledger.ts';
import { chooseByVolumes, stoppingWriterOf } from './volume-placement.ts';

/** Time after which the wait for a volume's last writer becomes an error, which commands show. */
const WRITER_OVERDUE_MS = 60_000;
/** Spread descriptors that count. `node.id` does not (swarmkit `scheduler/nodeset.go`). */
const SPREAD_LABEL = /^(?:node|engine)\.labels\../i;

interface Scheduling {
  readonly draft: Draft;
  readonly pass: ReconcilePass;
  readonly volumes: VolumeLedger;
}

/**
 * Assigns pending tasks to nodes. Prefers the eligible node with the fewest tasks of the same
 * service, then with the fewest tasks overall. A task without an eligible node stays pending with
 * an error message. A node whose agent is absent gets a task only if no other node fits. A task
 * with local volumes needs their node.
 */
export function scheduleTasks(
  scheduling: Scheduling,
  nodes: ReadonlyMap<string, NodeRecord>,
  loads: NodeLoads,
): void {
  const { draft, pass } = scheduling;
  const pending = [...draft.select(TASKS_BY_STATE, 'pending')].filter(isLive);
  if (pending.length === 0) return;
  const candidates = loads.candidates(draft, nodes);
  const serviceIds = [...new Set(pending.map(({ serviceId }) => serviceId))];
  const failures = countFailures(
    serviceIds.flatMap((id) => [...draft.tasksOfService(id)]),
    pass.nowMs,
  );
  const commonMs = commonOffsetMs(nodes.values());
  pending.sort(
    (a, b) => a.createdAtMs - b.createdAtMs || a.slot - b.slot || (a.id < b.id ? -1 : 1),
  );
  for (const task of pending) {
    const wait = awaitReports(scheduling, task);
    if (wait !== undefined) postpone(scheduling, task, wait);
    else if (task.nodeId === undefined)
      spread(scheduling, task, candidates, { failures, commonMs });
    else confirm(scheduling, task, candidates.get(task.nodeId));
  }
}

function spread(
  scheduling: Scheduling,
  task: TaskRecord,
  all: ReadonlyMap<string, Candidate>,
  { failures, commonMs }: { readonly failures: FailureCount; readonly commonMs: number },
): void {
  const { draft, pass, volumes } = scheduling;
  const refusals = new Refusals(draft, task);
  const fitting = [...all.values()].filter((candidate) => refusals.accepts(candidate));
  const choice = chooseByVolumes(draft, volumes, task, { fitting, all });
  if (!('nodes' in choice)) {
    if ('writer' in choice) awaitWriter(scheduling, task, choice.writer);
    else postpone(scheduling, task, choice);
    return;
  }
  const best = chooseNode(task, preferred(task, choice.nodes, commonMs), all.values(), failures);
  if (best === undefined) postpone(scheduling, task, refusals.explain());
  else assign(scheduling, task, best, 'scheduler assigned task to node');
  if (best !== undefined && choice.notice !== undefined) pass.notices.push(choice.notice);
}

/** Omits the nodes that get a task only if no other node fits. */
function preferred(
  task: TaskRecord,
  fitting: readonly Candidate[],
  commonMs: number,
): readonly Candidate[] {
  const present = fitting.filter(({ node }) => isPresent(node));
  const nodes = withoutFailedStarts(task, present.length > 0 ? present : fitting);
  const punctual = nodes.filter(({ node }) => !hasWrongClock(node, commonMs));
  // If few clocks agree, those few nodes must not get all tasks.
  return 2 * punctual.length >= nodes.length ? punctual : nodes;
}

/** Assigns a task to its preassigned node if that passes the filters, or leaves it pending. */
function confirm(scheduling: Scheduling, task: TaskRecord, candidate: Candidate | undefined): void {
  const { draft, volumes } = scheduling;
  const refusals = new Refusals(draft, task);
  if (candidate === undefined || !refusals.accepts(candidate)) {
    postpone(scheduling, task, refusals.explain());
    return;
  }
  const writer = stoppingWriterOf(draft, volumes, task, [candidate]);
  if (writer !== undefined) awaitWriter(scheduling, task, writer);
  else assign(scheduling, task, candidate, 'scheduler confirmed task can run on preassigned node');
}

function assign(
  { draft, pass, volumes }: Scheduling,
  task: TaskRecord,
  candidate: Candidate,
  message: string,
): void {
  const err = checkCopies({ draft, pass, volumes }, task, candidate.node);
  if (err !== undefined) {
    postpone({ draft, pass, volumes }, task, { err, doubtsVolume: true });
    return;
  }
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
  volumes.bind(assigned);
  notePassedOver({ draft, pass, volumes }, assigned);
}

function awaitWriter(scheduling: Scheduling, task: TaskRecord, writer: TaskRecord): void {
  const { pass } = scheduling;
  const reason = `waiting for ${taskName(writer)} to stop`;
  const isOverdue = pass.hasWaited(task.createdAtMs, WRITER_OVERDUE_MS);
  postpone(scheduling, task, isOverdue ? { err: reason } : { message: reason });
}

function postpone(
  { draft, pass }: Scheduling,
  task: TaskRecord,
  reason: Partial<Pick<TaskStatus, 'message' | 'err' | 'doubtsVolume' | 'lacksEngine'>>,
): void {
  const status = { state: 'pending', message: 'pending task scheduling', ...reason } as const;
  // Every write triggers another pass, so saving the same status would loop forever.
  if (task.status.err === status.err && task.status.message === status.message) return;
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
  failures: FailureCount,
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
    (best, candidate) =>
      best === undefined || isBetter(candidate, best, task, failures) ? candidate : best,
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
function isBetter(a: Candidate, b: Candidate, task: TaskRecord, failures: FailureCount): boolean {
  const failuresOf = ({ node }: Candidate): number => failures(task, node.id);
  const ofService = ({ tasksByService }: Candidate): number =>
    tasksByService.get(task.serviceId) ?? 0;
  const order = failuresOf(a) - failuresOf(b) || ofService(a) - ofService(b) || a.tasks - b.tasks;
  return order === 0 ? a.node.id < b.node.id : order < 0;
}
