import { isGlobal } from '../../protocol/docker/service-spec.ts';
import { VOLUMES_BY_CLAIMANT, volumesOf } from '../objects/task-volumes.ts';
import { Backlog, type Dependencies } from '../state/backlog.ts';
import {
  allTasksOfService,
  type ClusterState,
  type StateView,
  versionsOf,
} from '../state/cluster-state.ts';
import { indexOf, subsetOf } from '../state/record-indexes.ts';
import type { TaskRecord } from '../state/records.ts';
import { slotKeyOf } from '../state/task-states.ts';
import { NodeLoads } from './node-loads.ts';
import type { ReconcilePass } from './reconcile-pass.ts';
import { isUpdating } from './task-moves.ts';

/** Services whose planning also reads the nodes on which they have no task. */
const FOLLOWING_ALL_NODES = subsetOf('services', (one) => isGlobal(one.spec) || isUpdating(one));
const MOUNTING_TASKS = subsetOf('tasks', (task) => volumesOf(task).length > 0);
const MOUNTING_TASKS_BY_SLOT = indexOf('tasks', (task) =>
  volumesOf(task).length > 0 ? [slotOf(task)] : [],
);

/** Inputs of the eviction, reaping and planning of a service. A deleted one may still have tasks. */
const SERVICES: Dependencies = {
  all: (view) => [...idsOf(view.all('services')), ...serviceIdsOf(view.all('tasks'))],
  affectedBy(change, view) {
    switch (change.table) {
      case 'services':
        return [change.id];
      case 'tasks':
        return serviceIdsOf(versionsOf(change));
      case 'nodes':
        return [
          ...serviceIdsOf(view.tasksOfNode(change.id)),
          ...idsOf(view.select(FOLLOWING_ALL_NODES)),
        ];
      case 'networks':
        return change.before && change.after ? 'all' : []; // Otherwise it has no unfinished task.
      default:
        return [];
    }
  },
};

/** Inputs of `VolumeLedger.update`, by the name of the volume. */
const VOLUMES: Dependencies = {
  all: (view) => [...idsOf(view.all('volumes')), ...volumeNamesOf(view.select(MOUNTING_TASKS))],
  affectedBy(change, view) {
    switch (change.table) {
      case 'volumes':
        return [change.id];
      case 'disks':
        return versionsOf(change).flatMap(({ named }) => idsOf(named));
      case 'tasks':
        return versionsOf(change).flatMap((task) => volumesOfSlot(view, task));
      case 'services':
        return versionsOf(change).flatMap(({ id, spec }) => [
          ...idsOf(view.select(VOLUMES_BY_CLAIMANT, spec.Name ?? '')),
          ...volumeNamesOf(allTasksOfService(view, id)),
        ]);
      case 'nodes':
        return 'all'; // Any node can become the successor of a copy's node.
      default:
        return [];
    }
  },
};

/**
 * Knowledge of earlier passes, by which a pass skips what has not changed. It never affects the
 * result: with a new memory, a pass covers the whole state, and makes the same writes.
 */
export class PassMemory {
  /** IDs of the services that need planning. */
  readonly services: Backlog;
  /** Names of the volumes whose records may be outdated. */
  readonly volumes: Backlog;
  readonly loads: NodeLoads;
  /** Unix times at which services need planning without a change. BOUNDED by the services. */
  readonly #deadlines = new Map<string, number>();
  #historyLimit = 0;
  #nowMs = 0;

  /** Follows `state` until `signal` aborts. */
  constructor(state: ClusterState, signal: AbortSignal) {
    this.services = new Backlog(state, signal, SERVICES);
    this.volumes = new Backlog(state, signal, VOLUMES);
    this.loads = new NodeLoads(state, signal);
  }

  /** Makes services due at their deadlines, and all after a new limit or a step back of the clock. */
  addOverdue({ historyLimit, nowMs }: ReconcilePass): void {
    if (historyLimit !== this.#historyLimit || nowMs < this.#nowMs) this.services.addAll();
    this.#historyLimit = historyLimit;
    this.#nowMs = nowMs;
    for (const [id, atMs] of this.#deadlines) if (atMs <= nowMs) this.services.add(id);
  }

  /** Replaces the deadline of a service that was just planned. Infinity means none. */
  planAgainAt(serviceId: string, atMs: number): void {
    if (Number.isFinite(atMs)) this.#deadlines.set(serviceId, atMs);
    else this.#deadlines.delete(serviceId);
  }

  /** Earliest deadline of a service, or infinity. */
  get nextAtMs(): number {
    let nextAtMs = Number.POSITIVE_INFINITY;
    for (const atMs of this.#deadlines.values()) nextAtMs = Math.min(nextAtMs, atMs);
    return nextAtMs;
  }
}

/** Only the newest task of a slot claims volumes, so a task also affects those of its rivals. */
function volumesOfSlot(view: StateView, task: TaskRecord): string[] {
  if (volumesOf(task).length === 0) return [];
  return volumeNamesOf([task, ...view.select(MOUNTING_TASKS_BY_SLOT, slotOf(task))]);
}

function slotOf(task: TaskRecord): string {
  return `${task.serviceId} ${slotKeyOf(task)}`;
}

function idsOf(records: Iterable<{ readonly id: string }>): string[] {
  return Array.from(records, ({ id }) => id);
}

function serviceIdsOf(tasks: Iterable<TaskRecord>): string[] {
  return Array.from(tasks, ({ serviceId }) => serviceId);
}

function volumeNamesOf(tasks: Iterable<TaskRecord>): string[] {
  return [...tasks].flatMap(volumesOf).map(({ name }) => name);
}
