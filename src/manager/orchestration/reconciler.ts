import { Histogram } from '../../core/histogram.ts';
import { IpamError } from '../../ipam/ipam-error.ts';
import { claimTaskAddresses, settleJournals } from '../objects/addresses.ts';
import { dropRemovedNetworks } from '../objects/networks.ts';
import { isPresent } from '../objects/node-absence.ts';
import type { Notice } from '../state/manager-context.ts';
import { TASKS_BY_STATE } from '../state/record-indexes.ts';
import { CLUSTER_KEY, recordKey } from '../state/record-keys.ts';
import type { NodeRecord, TaskRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { isLive, withStatus } from '../state/task-states.ts';
import { driveRotation } from '../trust/cluster-ca.ts';
import { driveGossipKeys } from '../trust/gossip-keys.ts';
import { ClockSteps } from './clock-steps.ts';
import { evictedTasks } from './evictions.ts';
import { planService } from './orchestrator.ts';
import { PassMemory } from './pass-memory.ts';
import { orphanTasks, reapTasks } from './reaper.ts';
import { type Planning, ReconcilePass } from './reconcile-pass.ts';
import { scheduleTasks } from './scheduler.ts';
import { openStartGates } from './start-gates.ts';
import { rejectFailedTemplates } from './template-checks.ts';
import type { PartWork, TermContext } from './term.ts';
import { VolumeLedger } from './volume-ledger.ts';

/** Delay for batching state changes into one reconciliation pass (swarmkit scheduler: 50 ms). */
const DEBOUNCE_MS = 20;
const RETRY_MS = 1_000;
/** Maximum pause after a reconciliation pass. The pause gives other work time on the event loop. */
const REST_MS_MAX = 500;
/** Histogram buckets, from an idle pass to one that blocks the event loop. */
const PASS_SECONDS = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

const ROOT_CHANGED: Notice = {
  message: 'all nodes trust the new root certificate',
  fields: {},
  isWarning: false,
};

/** Control loop that runs a pass after every change of the cluster state, and at each deadline. */
export class Reconciler {
  /** Durations of the passes, from reading the cluster state until the changes are durable. */
  readonly seconds = new Histogram(PASS_SECONDS);
  readonly #term: TermContext;
  readonly #parts: readonly PartWork[];
  readonly #steps: ClockSteps;
  readonly #memory: PassMemory;
  #isFirstPass = true;
  /** End of the pause after the last pass, which matches its computing time. Monotonic clock. */
  #restUntilMs = Number.NEGATIVE_INFINITY;

  constructor(term: TermContext, parts: readonly PartWork[]) {
    const { scope, state } = term;
    this.#term = term;
    this.#parts = parts;
    this.#steps = new ClockSteps(term.clock);
    this.#memory = new PassMemory(state, scope.signal);
    const loop = scope.loop('reconcile the cluster', () => this.#run(), [RETRY_MS, RETRY_MS]);
    state.subscribe(() => loop.wake(DEBOUNCE_MS), scope.signal);
    loop.wake();
  }

  async #run(): Promise<number | undefined> {
    const { clock, state, writer, log } = this.#term;
    const restMs = this.#restUntilMs - clock.nowMs();
    if (restMs > 0) return Math.max(DEBOUNCE_MS, restMs);
    const { pass, revision, startedAtMs, workedMs } = await writer.write((draft) => {
      const startedAtMs = clock.nowMs(); // The wait behind other writes does not count.
      const pass = this.#pass(draft);
      return { pass, revision: state.revision, startedAtMs, workedMs: clock.nowMs() - startedAtMs };
    });
    this.#isFirstPass = false;
    for (const part of this.#parts) part.reconciled?.(revision);
    this.seconds.observe((clock.nowMs() - startedAtMs) / 1_000);
    this.#restUntilMs = clock.nowMs() + Math.min(workedMs, REST_MS_MAX);
    for (const { message, fields, isWarning } of pass.notices) {
      log[isWarning ? 'warn' : 'info'](fields, message);
    }
    if (pass.nextAtMs === undefined) return undefined;
    // The wall clock may have stepped during the commit.
    return Math.max(0, pass.nextAtMs - pass.nowMs - (clock.nowMs() - startedAtMs));
  }

  #pass(draft: Draft): ReconcilePass {
    const { random, sha256, state, load, rules } = this.#term;
    const pass = new ReconcilePass({
      ...this.#steps.read(),
      random,
      rules,
      historyLimit: state.get(CLUSTER_KEY)?.taskHistoryLimit ?? 0,
      openOf: (task) => load.openOf(task.serviceId, task.id),
    });
    if (this.#isFirstPass) settleJournals(draft);
    for (const part of this.#parts) part.beforeTasks?.(draft, pass);
    reconcile(draft, pass, this.#memory);
    for (const part of this.#parts) part.afterTasks?.(draft, pass);
    if (driveRotation(draft)) pass.notices.push(ROOT_CHANGED);
    const keys = driveGossipKeys(draft, { nowMs: pass.nowMs, random, sha256 }, isPresent);
    if (keys.wakeAtMs !== undefined) pass.wakeAt(keys.wakeAtMs);
    pass.notices.push(...keys.progress);
    return pass;
  }
}

/**
 * Moves the tasks one step toward the desired state. Level-triggered: it needs no history, can run
 * at any time, and writes nothing after convergence. `memory` never affects the result.
 */
export function reconcile(draft: Draft, pass: ReconcilePass, memory: PassMemory): void {
  const nodes: ReadonlyMap<string, NodeRecord> = new Map(
    Array.from(draft.all('nodes'), (node) => [node.id, node]),
  );
  orphanTasks(draft, nodes, pass);
  const volumes = new VolumeLedger(draft, nodes, pass.nowMs);
  // Planning retires and deletes the tasks that this reads.
  memory.volumes.work(draft, (names) => volumes.update(names));
  memory.addOverdue(pass);
  memory.services.work(draft, (serviceIds) => {
    const evicted = evictedTasks(draft, nodes, serviceIds);
    for (const { serviceId } of evicted.values()) {
      serviceIds.add(serviceId);
      memory.services.add(serviceId); // Only a service that is due finds its evicted tasks.
    }
    planServices({ draft, nodes, evicted, pass }, serviceIds, memory);
  });
  pass.wakeAt(memory.nextAtMs);
  dropRemovedNetworks(draft);
  openStartGates(draft, nodes, pass);
  allocateTasks(draft, pass);
  try {
    scheduleTasks({ draft, pass, volumes }, nodes, memory.loads);
  } finally {
    memory.loads.forgetUncommitted(draft);
  }
  rejectFailedTemplates(draft, pass);
}

/** Deletes obsolete tasks and plans the rest. The service that has changed first goes first. */
function planServices(plan: Planning, serviceIds: Iterable<string>, memory: PassMemory): void {
  const { draft, nodes, pass } = plan;
  const ordered = Array.from(serviceIds, (id) => ({
    id,
    revision: draft.revisionOf(recordKey('services', id)) || Number.MAX_SAFE_INTEGER,
  })).sort((a, b) => a.revision - b.revision || (a.id < b.id ? -1 : 1));
  // Reap tasks first to free their addresses.
  for (const { id } of ordered) reapTasks(draft, id, nodes, pass);
  for (const { id } of ordered) {
    const service = draft.peek('services', id);
    const untilMs = pass.wakesOf(() => service && planService(plan, service));
    memory.planAgainAt(id, untilMs);
  }
}

/**
 * Gives new tasks addresses and makes them `pending`. On a full network, a task stays `new` with an
 * error and no addresses. Every pass retries, and releasing an address triggers a pass.
 */
function allocateTasks(draft: Draft, pass: ReconcilePass): void {
  // A full network stays full until this pass ends.
  const refusals = new Map<string, string>();
  for (const task of [...draft.select(TASKS_BY_STATE, 'new')]) {
    if (!isLive(task)) continue;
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
  // Every write triggers another pass, so saving the same error would loop forever.
  if (task.status.err === err) return;
  const status = { state: 'new', message: 'pending task allocation', err } as const;
  draft.save('tasks', withStatus(task, status, pass.nowMs));
}
