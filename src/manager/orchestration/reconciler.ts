import type { Clock, Log, Random } from '../../core/capabilities.ts';
import { Histogram, type HistogramCounts } from '../../core/histogram.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { claimTaskAddresses } from '../objects/addresses.ts';
import { driveRotation } from '../objects/cluster-ca.ts';
import { driveLabelledServices, type LabelNotice } from '../objects/discovered-services.ts';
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

/** Changes that come within this time are looked at together (swarmkit scheduler: 50 ms). */
const DEBOUNCE_MS = 20;
/** After a failure of the store. */
const RETRY_MS = 1_000;
/** How long the manager is left to others after a pass, at the most. */
const REST_MS_MAX = 500;
/** A pass that has nothing to do takes a part of the first bucket, one that blocks others the last ones. */
const PASS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

/**
 * Brings the cluster's tasks one step nearer to what its services and nodes call for. Level-triggered:
 * it looks at the whole state and needs no history, so it may run at any time and as often as wanted;
 * when everything is as it should be it writes nothing.
 *
 * @param quiet - Of the passes before: what it knows saves work, and changes nothing that is written.
 */
export function reconcile(draft: Draft, pass: ReconcilePass, quiet: UnchangedServices): void {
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
    quiet,
  );
  dropRemovedNetworks(draft);
  openStartGates(draft, nodes, pass);
  allocateTasks(draft, pass);
  scheduleTasks(draft, nodes, pass);
}

/** Reaps and plans all services but those that need nothing for certain. */
function planServices(
  plan: Planning,
  services: ReadonlyMap<string, ServiceRecord>,
  quiet: UnchangedServices,
): void {
  const { draft, evicted, nodes, pass } = plan;
  const tasksByService = Map.groupBy(draft.all('tasks'), (task) => task.serviceId);
  quiet.begin(nodes, pass);
  const due: { readonly inputs: ServiceInputs; readonly isReaped: boolean }[] = [];
  for (const serviceId of new Set([...services.keys(), ...tasksByService.keys()])) {
    const tasks = tasksByService.get(serviceId) ?? [];
    const inputs = { serviceId, service: services.get(serviceId), tasks };
    const untilMs = tasks.some(({ id }) => evicted.has(id))
      ? undefined
      : quiet.untilMs(inputs, pass.nowMs);
    if (untilMs !== undefined) {
      pass.wakeAt(untilMs);
      continue;
    }
    const changes = draft.changes;
    reapTasks(draft, inputs, nodes, pass); // All before allocation, which may need the addresses.
    due.push({ inputs, isReaped: draft.changes !== changes });
  }
  for (const { inputs, isReaped } of due) {
    const { service, tasks } = inputs;
    const changes = draft.changes;
    const untilMs = pass.wakesOf(() => {
      if (service !== undefined) planService(plan, service);
    });
    const isQuiet = !isReaped && draft.changes === changes;
    if (isQuiet && !tasks.some(({ id }) => evicted.has(id))) quiet.remember(inputs, untilMs);
  }
  quiet.end((serviceId) => services.has(serviceId) || tasksByService.has(serviceId));
}

const ROOT_CHANGED: LabelNotice = {
  message: 'all nodes trust the new root certificate',
  fields: {},
  isWarning: false,
};

/** What a {@link Reconciler} needs. */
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
  readonly #quiet = new UnchangedServices();
  #cancel: CancelSchedule | undefined;
  /** On the monotonic clock; infinite while nothing is planned. */
  #dueAtMs = Number.POSITIVE_INFINITY;
  /** On the monotonic clock: as long as the last pass has worked, nobody else is kept waiting by one. */
  #restUntilMs = Number.NEGATIVE_INFINITY;
  #running = false;
  #stopped = false;
  #endSubscription: (() => void) | undefined;

  constructor(deps: ReconcilerDeps) {
    this.#deps = deps;
  }

  /** Starts to follow the state. */
  start(): void {
    const { state, clock } = this.#deps;
    this.#endSubscription = state.subscribe(() => this.#wakeAt(clock.nowMs() + DEBOUNCE_MS));
    this.#wakeAt(clock.nowMs());
  }

  /** How long passes took, from the look at the state until what they changed was durable. */
  get seconds(): HistogramCounts {
    return this.#seconds;
  }

  /** Plans no more passes; one that runs ends by itself. */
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
        if (this.#stopped) return; // The store may be closed already.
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
        startedAtMs = clock.nowMs(); // Other writers' turns before this one are not its own.
        const pass = new ReconcilePass({ nowMs: clock.epochMs(), random, historyLimit });
        const wakeAt = (atMs: number): void => pass.wakeAt(atMs);
        const labels = driveLabelledServices(draft, { nowMs: pass.nowMs, random, wakeAt });
        reconcile(draft, pass, this.#quiet);
        const roots = driveRotation(draft) ? [ROOT_CHANGED] : [];
        const keys = driveGossipKeys(draft, { nowMs: pass.nowMs, random, sha256 });
        if (keys.wakeAtMs !== undefined) pass.wakeAt(keys.wakeAtMs);
        workedMs = clock.nowMs() - startedAtMs;
        return { nextAtMs: pass.nextAtMs, notices: [...labels, ...roots, ...keys.progress] };
      });
      this.#seconds.observe((clock.nowMs() - startedAtMs) / 1_000);
      this.#restUntilMs = clock.nowMs() + Math.min(workedMs, REST_MS_MAX);
      this.#tell(notices);
      if (nextAtMs !== undefined) {
        // Deadlines are wall-clock times, since they outlive this process; timers are not.
        this.#wakeAt(clock.nowMs() + Math.max(0, nextAtMs - clock.epochMs()));
      }
    } finally {
      this.#running = false;
    }
  }

  #tell(notices: readonly (KeyProgress | LabelNotice)[]): void {
    const { log } = this.#deps;
    for (const { message, fields, isWarning } of notices) {
      if (isWarning) log.warn(fields, message);
      else log.info(fields, message);
    }
  }
}

/**
 * Gives new tasks their addresses, all of a task's or none, and makes them pending. A task that a
 * network has no address for stays new and says so; each pass tries again, and there is one whenever
 * anything is released.
 */
export function allocateTasks(draft: Draft, pass: ReconcilePass): void {
  // By the networks that had none: within a pass addresses become only fewer.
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
  if (task.status.err === err) return; // Said already: an endless loop otherwise.
  const status = { state: 'new', message: 'pending task allocation', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}

/** A task waits this long for the one it replaces (swarmkit `restart.go`: old task timeout). */
export const PREDECESSOR_WAIT_MS = 60_000;

/**
 * Lets waiting tasks start: when their delay is over, and the task that they replace has ended or
 * had its time.
 */
export function openStartGates(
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
  // The clock was set back: when a wait that began then would end nobody knows.
  if (task.createdAtMs > nowMs) return nowMs;
  const delayEndsAtMs = task.startAtMs ?? nowMs;
  const predecessor = task.replaces === undefined ? undefined : draft.find('tasks', task.replaces);
  if (predecessor === undefined || isFinished(predecessor.status.state)) return delayEndsAtMs;
  const node = nodes.get(predecessor.nodeId ?? '');
  if (node === undefined || node.state === 'down') return delayEndsAtMs;
  return Math.max(delayEndsAtMs, task.createdAtMs + PREDECESSOR_WAIT_MS);
}
