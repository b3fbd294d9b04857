import type { CancelSchedule, Clock, Log, Random, Schedule } from '../../core/capabilities.ts';
import type { EjectionLookup } from '../../core/ejection.ts';
import { Histogram, type HistogramCounts } from '../../core/histogram.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { claimTaskAddresses } from '../objects/addresses.ts';
import { dropRemovedNetworks } from '../objects/networks.ts';
import { CanaryJudge } from '../parts/canaries/canary-judge.ts';
import {
  type LabelNotice,
  reconcileDiscoveredServices,
} from '../parts/discovery/discovered-services.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord, ServiceRecord, TaskRecord } from '../state/records.ts';
import type { Draft, StateWriter } from '../state/state-writer.ts';
import { isFinished, isLive, withStatus } from '../state/task-states.ts';
import { driveRotation } from '../trust/cluster-ca.ts';
import { driveGossipKeys, type KeyProgress } from '../trust/gossip-keys.ts';
import type { Sha256 } from '../trust/join-tokens.ts';
import type { ClusterLoad } from './cluster-load.ts';
import { evictedTasks } from './evictions.ts';
import { planService } from './orchestrator.ts';
import { orphanTasks, reapTasks } from './reaper.ts';
import { type Planning, ReconcilePass } from './reconcile-pass.ts';
import { scheduleTasks } from './scheduler.ts';
import { rejectFailedTemplates } from './template-checks.ts';
import { type ServiceInputs, UnchangedServices } from './unchanged-services.ts';

/** Delay for batching state changes into one reconciliation pass (swarmkit scheduler: 50 ms). */
const DEBOUNCE_MS = 20;
/** Delay before retrying a failed reconciliation pass. */
const RETRY_MS = 1_000;
/** Maximum pause after a reconciliation pass. The pause gives other work time on the event loop. */
const REST_MS_MAX = 500;
/**
 * Histogram buckets for the duration of a reconciliation pass, in seconds. They range from an idle
 * pass to a pass that blocks the event loop.
 */
const PASS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

/**
 * Timeout for an old task to stop before its replacement starts anyway (swarmkit `restart.go`: old
 * task timeout).
 */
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
  readonly load: ClusterLoad;
  readonly ejectionOf: EjectionLookup | undefined;
}

/**
 * Control loop that reconciles the cluster after every change of the cluster state, and whenever a
 * deadline expires.
 */
export class Reconciler {
  readonly #deps: ReconcilerDeps;
  readonly #seconds = new Histogram(PASS_SECONDS);
  readonly #unchanged = new UnchangedServices();
  readonly #canaries: CanaryJudge;
  #cancel: CancelSchedule | undefined;
  /**
   * Time of the next reconciliation pass, on the monotonic clock. Infinite while no pass is
   * scheduled.
   */
  #dueAtMs = Number.POSITIVE_INFINITY;
  /**
   * End of the pause after the last reconciliation pass, on the monotonic clock. The pause matches
   * the pass's computing time, up to a limit, so that other work can run.
   */
  #restUntilMs = Number.NEGATIVE_INFINITY;
  #running = false;
  #stopped = false;
  #endSubscription: (() => void) | undefined;

  constructor(deps: ReconcilerDeps) {
    this.#deps = deps;
    this.#canaries = new CanaryJudge(deps);
  }

  /** Schedules the first reconciliation pass and subscribes to changes of the cluster state. */
  start(): void {
    const { state, clock } = this.#deps;
    this.#endSubscription = state.subscribe(() => this.#wakeAt(clock.nowMs() + DEBOUNCE_MS));
    this.#wakeAt(clock.nowMs());
  }

  /**
   * Histogram of the durations of reconciliation passes, from reading the cluster state until the
   * changes are durable.
   */
  get seconds(): HistogramCounts {
    return this.#seconds;
  }

  /** Stops scheduling reconciliation passes. A running pass still completes. */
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
        if (this.#stopped) return; // Errors from a closed cluster store are expected after stop().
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
      const openOf = (task: TaskRecord): number => this.#deps.load.openOf(task.serviceId, task.id);
      let startedAtMs = clock.nowMs();
      let workedMs = 0;
      const { nextAtMs, notices } = await writer.write((draft) => {
        startedAtMs = clock.nowMs(); // Do not measure the wait behind other cluster store writes.
        const pass = new ReconcilePass({ nowMs: clock.epochMs(), random, historyLimit, openOf });
        const wakeAt = (atMs: number): void => pass.wakeAt(atMs);
        const labels = reconcileDiscoveredServices(draft, { nowMs: pass.nowMs, random, wakeAt });
        reconcile(draft, pass, this.#unchanged);
        this.#canaries.judge(draft, pass);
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
 * cluster state and needs no history, so it can run at any time. Writes nothing if the cluster has
 * converged.
 *
 * @param unchanged - Cache of the services that needed no work earlier. The cache never affects the
 *   result.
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
  rejectFailedTemplates(draft, pass);
}

/**
 * Deletes obsolete tasks and reconciles the remaining tasks of every service. Skips services that
 * are known to need no work.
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
    reapTasks(draft, inputs, nodes, pass); // Reap tasks first to free their addresses.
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
 * Starts each task whose desired state is `ready` once its start delay has passed. Also waits, with
 * a timeout, for the task that it replaces to stop.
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
  // The clock was set back, so the task's remaining start delay is unknown. Start the task now.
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
 * stays `new` with an error and holds no addresses. Every reconciliation pass retries, and
 * releasing an address triggers a pass.
 */
function allocateTasks(draft: Draft, pass: ReconcilePass): void {
  // Remember each failed address allocation. A full network stays full until this reconciliation
  // pass ends.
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
  // Do not save an unchanged task error: every write triggers another reconciliation pass, which
  // would loop forever.
  if (task.status.err === err) return;
  const status = { state: 'new', message: 'pending task allocation', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}
