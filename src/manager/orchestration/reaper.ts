import { deleteTask, orphanTask } from '../objects/task-lifecycle.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import {
  isFinished,
  isLive,
  isNodeBound,
  newestFirst,
  slotKeyOf,
  takesRoom,
} from '../state/task-states.ts';
import type { ReconcilePass } from './reconcile-pass.ts';
import type { ServiceInputs } from './unchanged-services.ts';

/** A node that is down for so long is taken to be gone with its tasks (swarmkit dispatcher). */
export const ORPHAN_AFTER_MS: number = 24 * 60 * 60 * 1_000;

/** Ends the tasks on nodes that have been down for too long: their addresses become free. */
export function orphanTasks(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  for (const node of nodes.values()) {
    if (node.state !== 'down') continue;
    const held = [...draft.tasksOfNode(node.id)].filter(takesRoom);
    if (held.length === 0) continue;
    const dueAtMs = node.stateSinceMs + ORPHAN_AFTER_MS;
    if (dueAtMs > pass.nowMs) pass.wakeAt(dueAtMs);
    else for (const task of held) orphanTask(draft, task, pass.nowMs);
  }
}

/**
 * Deletes tasks of a service that are over: those to be removed once their agent has confirmed the end, those that
 * went with their node, and of each slot's history all but the newest. What an update has made of a
 * slot is kept until the next update, which it tells how the last one went. A slot that is a node's has
 * no history once the node is gone: nodes come and go without end.
 */
export function reapTasks(
  draft: Draft,
  { service, tasks: all }: ServiceInputs,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  const history = new Map<string, TaskRecord[]>();
  for (const task of all) {
    if (takesRoom(task)) continue;
    const isHomeless = isNodeBound(task) && !nodes.has(task.nodeId ?? '');
    if (isLive(task) && !isHomeless) continue;
    if (isHomeless || task.desiredState === 'remove' || task.status.state === 'orphaned') {
      deleteTask(draft, task);
    } else if (!task.isFinal && isFinished(task.status.state)) {
      if (task.round !== undefined && task.round === service?.round) continue;
      const slot = slotKeyOf(task);
      const tasks = history.get(slot);
      if (tasks === undefined) history.set(slot, [task]);
      else tasks.push(task);
    }
  }
  for (const tasks of history.values()) {
    if (tasks.length <= pass.historyLimit) continue;
    tasks.sort(newestFirst);
    for (const task of tasks.slice(pass.historyLimit)) deleteTask(draft, task);
  }
}
