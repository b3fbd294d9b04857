import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, withStatus } from '../state/task-states.ts';
import { type Candidate, candidateOf, occupy } from './candidates.ts';
import { claimGeneric } from './generic-resources.ts';
import { chooseNode } from './node-choice.ts';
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
