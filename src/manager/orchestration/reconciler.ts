import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { Histogram, type HistogramCounts } from '../../core/histogram.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { claimTaskAddresses } from '../objects/addresses.ts';
import { driveRotation } from '../objects/cluster-ca.ts';
import { type LabelNotice, reconcileDiscoveredServices } from '../objects/discovered-services.ts';
import { driveGossipKeys, type KeyProgress } from '../objects/gossip-keys.ts';
import type { Sha256 } from '../objects/join-tokens.ts';
import { dropRemovedNetworks } from '../objects/networks.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft, StateWriter } from '../state/state-writer.ts';
import { isFinished, isLive, withStatus } from '../state/task-states.ts';
import { evictedTasks } from './evictions.ts';
import { planService } from './orchestrator.ts';
import { orphanTasks, reapTasks } from './reaper.ts';
import {
  type CancelSchedule,
  type Planning,
  ReconcilePass,
  type Schedule,
} from './reconcile-pass.ts';
import { scheduleTasks } from './scheduler.ts';
import { type ServiceInputs, UnchangedServices } from './unchanged-services.ts';

/** Delay for batching state changes into one reconciliation pass (swarmkit scheduler: 50 ms). */
const DEBOUNCE_MS = 20;
/** Delay before retrying a failed pass. */
const RETRY_MS = 1_000;
/** Maximum pause after a pass. The pause gives other work time on the event loop. */
const REST_MS_MAX = 500;
/**
 * Histogram buckets for pass durations. An idle pass falls into the first bucket, and a blocking
 * pass into the last buckets.
 */
const PASS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

/** Timeout for a task's predecessor to stop (swarmkit `restart.go`: old task timeout). */
const PREDECESSOR_WAIT_MS = 60_000;

const ROOT_CHANGED: LabelNotice = {
  message: 'all nodes trust the new root certificate',
  fields: {},
  isWarning: false,
};

export interface ReconcilerDeps {
  readonly state: ClusterState;
  readonly writer: StateWriter;
  readonly clock: Clock;
  readonly random: Random;
  readonly sha256: Sha256;
  readonly log: Log;
  readonly schedule: Schedule;
}

/** Runs {@link reconcile} after every change of the state, and when a deadline passes. */
export class Reconciler {
  readonly #deps: ReconcilerDeps;
  readonly #seconds = new Histogram(PASS_SECONDS);
  readonly #unchanged = new UnchangedServices();
  #cancel: CancelSchedule | undefined;
  /** Time of the next pass, on the monotonic clock. Infinite while no pass is scheduled. */
  #dueAtMs = Number.POSITIVE_INFINITY;
  /**
   * End of the pause after the last pass, on the monotonic clock. The pause lasts as long as the
   * pass computed, so that other work can run.
   */
  #restUntilMs = Number.NEGATIVE_INFINITY;
  #running = false;
  #stopped = false;
  #endSubscription: (() => void) | undefined;

  constructor(deps: ReconcilerDeps) {
    this.#deps = deps;
  }

  /** Runs a first pass and subscribes to state changes. */
  start(): void {
    const { state, clock } = this.#deps;
    this.#endSubscription = state.subscribe(() => this.#wakeAt(clock.nowMs() + DEBOUNCE_MS));
    this.#wakeAt(clock.nowMs());
  }

  /** Histogram of pass durations, from reading the state until the changes were durable. */
  get seconds(): HistogramCounts {
    return this.#seconds;
  }

  /** Stops scheduling passes. A running pass still completes. */
  stop(): void {
    this.#stopped = true;
    this.#endSubscription?.();
    this.#cancel?.();
  }

  #wakeAt(atMs: number): void {
    if (this.#stopped || atMs >= this.#dueAtMs) return;
    this.#cancel?.();
    this.#dueAtMs = atMs;
    this.#cancel = this.#deps.schedule(atMs, () => {
      this.#dueAtMs = Number.POSITIVE_INFINITY;
      this.#run().catch((error: unknown) => {
        if (this.#stopped) return; // After stop(), errors from a closed store are expected.
        this.#deps.log.error({ err: error }, 'reconciliation failed, will try again');
        this.#wakeAt(this.#deps.clock.nowMs() + RETRY_MS);
      });
    });
  }

  async #run(): Promise<void> {
    const nowMs = this.#deps.clock.nowMs();
    if (this.#running || nowMs < this.#restUntilMs) {
      this.#wakeAt(Math.max(nowMs + DEBOUNCE_MS, this.#restUntilMs));
      return;
    }
    this.#running = true;
    try {
      const { clock, random, sha256, state, writer } = this.#deps;
      const historyLimit = state.get(CLUSTER_KEY)?.taskHistoryLimit ?? 0;
      let startedAtMs = clock.nowMs();
      let workedMs = 0;
      const { nextAtMs, notices } = await writer.write((draft) => {
        startedAtMs = clock.nowMs(); // The pass duration excludes the time in the write queue.
        const pass = new ReconcilePass({ nowMs: clock.epochMs(), random, historyLimit });
        const wakeAt = (atMs: number): void => pass.wakeAt(atMs);
        const labels = reconcileDiscoveredServices(draft, { nowMs: pass.nowMs, random, wakeAt });
        reconcile(draft, pass, this.#unchanged);
        const roots = driveRotation(draft) ? [ROOT_CHANGED] : [];
        const keys = driveGossipKeys(draft, { nowMs: pass.nowMs, random, sha256 });
        if (keys.wakeAtMs !== undefined) pass.wakeAt(keys.wakeAtMs);
        workedMs = clock.nowMs() - startedAtMs;
        return { nextAtMs: pass.nextAtMs, notices: [...labels, ...roots, ...keys.progress] };
      });
      this.#seconds.observe((clock.nowMs() - startedAtMs) / 1_000);
      this.#restUntilMs = clock.nowMs() + Math.min(workedMs, REST_MS_MAX);
      this.#logNotices(notices);
      if (nextAtMs !== undefined) {
        // Deadlines are wall-clock times because they outlive this process. Timers use the
        // monotonic clock.
        this.#wakeAt(clock.nowMs() + Math.max(0, nextAtMs - clock.epochMs()));
      }
    } finally {
      this.#running = false;
    }
  }

  #logNotices(notices: readonly (KeyProgress | LabelNotice)[]): void {
    const { log } = this.#deps;
    for (const { message, fields, isWarning } of notices) {
      if (isWarning) log.warn(fields, message);
      else log.info(fields, message);
    }
  }
}

/**
 * Moves the cluster's tasks one step toward the desired state. Level-triggered: reads the whole
 * state and needs no history, so it can run at any time. Writes nothing if the state has converged.
 *
 * @param unchanged - Cache from earlier passes. The cache saves work and never affects the result.
 */
export function reconcile(draft: Draft, pass: ReconcilePass, unchanged: UnchangedServices): void {
  const nodes: ReadonlyMap<string, NodeRecord> = new Map(
    Array.from(draft.all('nodes'), (node) => [node.id, node]),
  );
  orphanTasks(draft, nodes, pass);
  const services: ReadonlyMap<string, ServiceRecord> = new Map(
    Array.from(draft.all('services'), (service) => [service.id, service]),
  );
  planServices(
    { draft, nodes, evicted: evictedTasks(draft, nodes, services), pass },
    services,
    unchanged,
  );
  dropRemovedNetworks(draft);
  openStartGates(draft, nodes, pass);
  allocateTasks(draft, pass);
  scheduleTasks(draft, nodes, pass);
}

/**
 * Reaps and reconciles the tasks of every service, skipping services that are known to need no
 * work.
 */
function planServices(
  plan: Planning,
  services: ReadonlyMap<string, ServiceRecord>,
  unchanged: UnchangedServices,
): void {
  const { draft, evicted, nodes, pass } = plan;
  const tasksByService = Map.groupBy(draft.all('tasks'), (task) => task.serviceId);
  unchanged.begin(nodes, pass);
  const due: { readonly inputs: ServiceInputs; readonly isReaped: boolean }[] = [];
  for (const serviceId of new Set([...services.keys(), ...tasksByService.keys()])) {
    const tasks = tasksByService.get(serviceId) ?? [];
    const inputs = { serviceId, service: services.get(serviceId), tasks };
    const untilMs = tasks.some(({ id }) => evicted.has(id))
      ? undefined
      : unchanged.untilMs(inputs, pass.nowMs);
    if (untilMs !== undefined) {
      pass.wakeAt(untilMs);
      continue;
    }
    const changes = draft.changes;
    reapTasks(draft, inputs, nodes, pass); // Reap first: new tasks may need the freed addresses.
    due.push({ inputs, isReaped: draft.changes !== changes });
  }
  for (const { inputs, isReaped } of due) {
    const { service, tasks } = inputs;
    const changes = draft.changes;
    const untilMs = pass.wakesOf(() => {
      if (service !== undefined) planService(plan, service);
    });
    const isUnchanged = !isReaped && draft.changes === changes;
    if (isUnchanged && !tasks.some(({ id }) => evicted.has(id)))
      unchanged.remember(inputs, untilMs);
  }
  unchanged.end((serviceId) => services.has(serviceId) || tasksByService.has(serviceId));
}

/**
 * Starts each `ready` task once its start delay has passed and its predecessor has finished or
 * timed out.
 */
function openStartGates(
  draft: Draft,
  nodes: ReadonlyMap<string, NodeRecord>,
  pass: ReconcilePass,
): void {
  for (const task of [...draft.all('tasks')]) {
    if (task.desiredState !== 'ready') continue;
    const opensAtMs = gateOpensAtMs(draft, task, nodes, pass.nowMs);
    if (opensAtMs > pass.nowMs) pass.wakeAt(opensAtMs);
    else {
      const desiredState = task.jobIteration === undefined ? 'running' : 'complete';
      draft.save('tasks', { ...task, desiredState, updatedAtMs: pass.nowMs });
    }
  }
}

function gateOpensAtMs(
  draft: Draft,
  task: TaskRecord,
  nodes: ReadonlyMap<string, NodeRecord>,
  nowMs: number,
): number {
  // The clock was set back, so the remaining wait is unknown. Start the task now.
  if (task.createdAtMs > nowMs) return nowMs;
  const delayEndsAtMs = task.startAtMs ?? nowMs;
  const predecessor = task.replaces === undefined ? undefined : draft.find('tasks', task.replaces);
  if (predecessor === undefined || isFinished(predecessor.status.state)) return delayEndsAtMs;
  const node = nodes.get(predecessor.nodeId ?? '');
  if (node === undefined || node.state === 'down') return delayEndsAtMs;
  return Math.max(delayEndsAtMs, task.createdAtMs + PREDECESSOR_WAIT_MS);
}

/**
 * Allocates addresses to new tasks and moves the tasks to `pending`. If a network is full, the task
 * stays `new` with an error and holds no addresses. Every pass retries, and releasing an address
 * triggers a pass.
 */
function allocateTasks(draft: Draft, pass: ReconcilePass): void {
  // Cache allocation errors by network list. A full network stays full for the rest of the pass.
  const refusals = new Map<string, string>();
  for (const task of [...draft.all('tasks')]) {
    if (task.status.state !== 'new' || !isLive(task)) continue;
    const networks = task.networkIds.join(' ');
    const refusal = refusals.get(networks);
    if (refusal !== undefined) {
      refuse(draft, task, refusal, pass);
      continue;
    }
    try {
      const attachments = claimTaskAddresses(draft, task);
      const status = { state: 'pending', message: 'pending task scheduling' } as const;
      draft.save('tasks', {
        ...withStatus(task, status, pass.nowMs),
        attachments,
        holdsAddresses: true,
      });
    } catch (error) {
      if (!(error instanceof IpamError)) throw error;
      refusals.set(networks, error.message);
      refuse(draft, task, error.message, pass);
    }
  }
}

function refuse(draft: Draft, task: TaskRecord, err: string, pass: ReconcilePass): void {
  // Saving the same error would trigger endless reconciliation.
  if (task.status.err === err) return;
  const status = { state: 'new', message: 'pending task allocation', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}
