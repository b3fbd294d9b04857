import { rejoinedAs } from '../objects/node-absence.ts';
import { deleteTask, orphanTask } from '../objects/task-lifecycle.ts';
import { allTasksOfService } from '../state/cluster-state.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import {
  isFinished,
  isLive,
  isNodeBound,
  newestFirst,
  occupiesNode,
  slotKeyOf,
} from '../state/task-states.ts';
import type { ReconcilePass } from './reconcile-pass.ts';

/** Timeout after which the tasks of a down node are orphaned, as in swarmkit's dispatcher. */
const ORPHAN_AFTER_MS: number = 24 * 60 * 60 * 1_000;

/** Orphans the tasks of down nodes that will not report again, which releases their addresses. */
export function orphanTasks(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  for (const node of nodes.values()) {
    if (node.state !== 'down') continue;
    const held = [...draft.tasksOfNode(node.id)].filter(occupiesNode);
    if (held.length === 0) continue;
    const isOverdue = pass.hasWaited(node.stateSinceMs, ORPHAN_AFTER_MS, { spansTerms: true });
    if (!isOverdue && rejoinedAs(draft.all('nodes'), node) === undefined) continue;
    for (const task of held) orphanTask(draft, task, pass.nowMs);
  }
}

/**
 * Deletes a service's obsolete tasks, like swarmkit's task reaper:
 * - tasks marked for removal, once their agent has confirmed the stop
 * - orphaned tasks
 * - finished tasks beyond each slot's history limit, oldest first
 * - finished tasks of a job's runs beyond the history limit
 * - tasks of a global service or job whose node was removed, which would otherwise accumulate
 *
 * The history limit spares the tasks of the latest service update, which record that update's
 * progress. It also spares a slot's result of each earlier run of a job, which the retries of a
 * later run would otherwise displace.
 */
export function reapTasks(
  draft: Draft,
  serviceId: string,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  const service = draft.peek('services', serviceId);
  const history = new Map<string, TaskRecord[]>();
  for (const task of allTasksOfService(draft, serviceId)) {
    if (occupiesNode(task)) continue;
    const isNodeRemoved = isNodeBound(task) && !nodes.has(task.nodeId ?? '');
    if (isLive(task) && !isNodeRemoved) continue;
    if (isNodeRemoved || task.desiredState === 'remove' || task.status.state === 'orphaned') {
      deleteTask(draft, task);
    } else if (!task.isFinal && isFinished(task.status.state)) {
      if (task.round !== undefined && task.round === service?.round) continue;
      const slot = slotKeyOf(task);
      const tasks = history.get(slot);
      if (tasks === undefined) history.set(slot, [task]);
      else tasks.push(task);
    }
  }
  const run = service?.job?.iteration;
  for (const tasks of history.values()) {
    for (const task of beyondLimit(tasks, run, pass)) deleteTask(draft, task);
  }
}

/** Selects the finished tasks of one slot that are too old. `run` is a job's current iteration. */
function beyondLimit(
  tasks: TaskRecord[],
  run: number | undefined,
  pass: ReconcilePass,
): TaskRecord[] {
  const limit = pass.historyLimit;
  // The tasks from before a step back of the clock must not displace all later ones.
  const rankOf = ({ createdAtMs }: TaskRecord): number => Number(pass.isAhead(createdAtMs));
  tasks.sort((a, b) => rankOf(a) - rankOf(b) || newestFirst(a, b));
  if (run === undefined) return tasks.slice(limit);
  const expired: TaskRecord[] = [];
  const retried: TaskRecord[] = [];
  for (const [own = 0, ofRun] of Map.groupBy(tasks, (task) => task.jobIteration)) {
    if (run - own > limit) expired.push(...ofRun);
    else retried.push(...ofRun.slice(own === run ? 0 : 1));
  }
  return [...expired, ...retried.slice(limit)];
}
