import type { Hono } from 'hono';
import { shortDuration } from '../../../core/durations.ts';
import { countOf, describeFault, percentOf } from '../../../core/phrases.ts';
import type { ApiContext } from '../../../manager/api/api-context.ts';
import { checkVersion } from '../../../manager/api/request-query.ts';
import {
  type CanaryService,
  canaryCountOf,
  canaryShareOf,
  canaryTasksOf,
  continueCanary,
  hasCanary,
} from '../../../manager/objects/canary-updates.ts';
import { revertService } from '../../../manager/objects/services.ts';
import { updatePolicyOf } from '../../../manager/objects/update-policy.ts';
import type { ReconcilePass } from '../../../manager/orchestration/reconcile-pass.ts';
import type { PartWork, TermContext } from '../../../manager/orchestration/term.ts';
import { findService } from '../../../manager/state/lookup.ts';
import { subsetOf } from '../../../manager/state/record-indexes.ts';
import { recordKey } from '../../../manager/state/record-keys.ts';
import type { TaskRecord, UpdateRecord } from '../../../manager/state/records.ts';
import type { Draft } from '../../../manager/state/state-writer.ts';
import { isLive } from '../../../manager/state/task-states.ts';
import { ManagerError } from '../../../protocol/http/manager-error.ts';
import { serveRoutes } from '../../../protocol/http/route-server.ts';
import { LOAD_INTERVAL_MS } from '../../../protocol/load-protocol.ts';
import type { ConnectionCounts } from '../../../protocol/messages/backend-results.ts';
import type { TaskEjection } from '../../../protocol/messages/ejection.ts';
import { CANARY_ROUTES } from '../../../protocol/messages/service-messages.ts';
import {
  CANARY_BYPASS,
  POLICIES,
  readPolicies,
} from '../../../protocol/options/service-policies.ts';
import {
  type CanaryResults,
  describeResults,
  failsMoreOften,
  isUnreached,
  totalOf,
  withHttpErrors,
} from './canary-verdict.ts';

/**
 * Limits of the interval between two updates of the figures in a canary's status. Each update is a
 * write and an event, so the interval grows with the canary's age.
 */
const REFRESH_MS_MIN = 5_000;
const REFRESH_MS_MAX = 300_000;
const REFRESH_SHARE_OF_AGE = 0.25;

const CANARY_SERVICES = subsetOf('services', hasCanary);

/** Observation of one canary by this leader. The times are on the monotonic clock. */
interface Watch {
  readonly taskVersion: number;
  readonly startedAtMs: number;
  readonly seenAtMs: number;
  /** Time of the last judgment, if all canary tasks ran then. */
  upAtMs: number | undefined;
  /** Total time for which all canary tasks have run. */
  ranMs: number;
  /** Number of the old tasks' connections during that time. */
  oldMeanwhile: number;
  /** True once a canary task has had an established connection or a UDP flow. */
  hadFlow: boolean;
  refreshAtMs: number;
  /** Results as the status shows them until `refreshAtMs`. */
  shown: string;
  /** Results so far. The sums outlast the tasks, which scaling down deletes. */
  results: CanaryResults;
  /** Counts at the last judgment, by task ID. The map is BOUNDED by the service's tasks. */
  counted: ReadonlyMap<string, ConnectionCounts>;
}

/** One canary during one reconciliation pass. */
interface Trial {
  readonly draft: Draft;
  readonly pass: ReconcilePass;
  readonly service: CanaryService;
  readonly watch: Watch;
  readonly tasks: readonly TaskRecord[];
  readonly results: CanaryResults;
  /** Ejection of a canary task, unless an old task is ejected too. */
  readonly ejection: TaskEjection | undefined;
  /** True if a canary task lacks a port that the other tasks serve. */
  readonly isDeaf: boolean;
  readonly isBypassed: boolean;
}

/**
 * Judge of the canary updates during one leadership term. It writes their status, and continues or
 * rolls back those that have a time. A new leader starts that time again, because the new leader
 * has neither the clock nor the load reports of the previous leader.
 */
export class CanaryJudge implements PartWork {
  readonly #term: TermContext;
  /** Observations by service ID. The map is BOUNDED by the services that have a canary. */
  #watches: ReadonlyMap<string, Watch> = new Map();

  constructor(term: TermContext) {
    this.#term = term;
  }

  /** Judges all canaries. The orchestrator has counted their failed tasks by now. */
  afterTasks(draft: Draft, pass: ReconcilePass): void {
    const { clock, load } = this.#term;
    const nowMs = clock.nowMs();
    const watches = new Map<string, Watch>();
    for (const service of [...draft.select(CANARY_SERVICES)].filter(hasCanary)) {
      const watch = this.#watchOf(service, nowMs);
      watches.set(service.id, watch);
      const tasks = canaryTasksOf(draft, service);
      const byTask = new Map(load.resultsOf(service.id));
      const sums = sumResults(draft, service, byTask, watch);
      const results = { canary: withHttpErrors(sums.canary), old: withHttpErrors(sums.old) };
      if (watch.upAtMs !== undefined) {
        watch.ranMs += nowMs - watch.upAtMs;
        watch.oldMeanwhile += totalOf(sums.old) - totalOf(watch.results.old);
      }
      watch.hadFlow ||= tasks.some(({ id }) => load.openOf(service.id, id) > 0);
      watch.results = sums;
      watch.counted = byTask;
      const ejection = this.#ejectionOf(draft, service);
      const isDeaf = tasks.some((task) => isLive(task) && load.isDeaf(task.nodeId ?? '', task.id));
      const isBypassed = load.isBypassed(service.id, watch.seenAtMs);
      judgeTrial(
        { draft, pass, service, watch, tasks, results, ejection, isDeaf, isBypassed },
        nowMs,
      );
    }
    this.#watches = watches;
  }

  #ejectionOf(draft: Draft, service: CanaryService): TaskEjection | undefined {
    let found: TaskEjection | undefined;
    for (const task of draft.tasksOfService(service.id)) {
      const ejection = isLive(task) ? this.#term.ejectionOf?.(service.id, task.id) : undefined;
      if (ejection === undefined || ejection.OnlyOn !== undefined) continue;
      if (task.taskVersion !== service.taskVersion) return undefined;
      found = ejection;
    }
    return found;
  }

  #watchOf({ id, taskVersion, update: { startedAtMs } }: CanaryService, nowMs: number): Watch {
    const known = this.#watches.get(id);
    if (known?.taskVersion === taskVersion && known.startedAtMs === startedAtMs) return known;
    const counted = new Map(this.#term.load.resultsOf(id));
    const results = { canary: { good: 0, failed: 0 }, old: { good: 0, failed: 0 } };
    return {
      ...{ taskVersion, startedAtMs, seenAtMs: nowMs, refreshAtMs: nowMs, results, counted },
      ...{ upAtMs: undefined, ranMs: 0, oldMeanwhile: 0, hadFlow: false, shown: '' },
    };
  }
}

export function canaryRoutes(app: Hono, { state, writer, clock }: ApiContext): void {
  serveRoutes(app, CANARY_ROUTES, {
    ServiceContinue: ({ id, query }) =>
      writer.write((draft) => {
        const service = findService(draft, id);
        checkVersion(query.version, state.revisionOf(recordKey('services', service.id)));
        continueCanary(draft, service, clock.epochMs());
      }),
  });
}

/** Adds the new connections of the canary tasks and of the old tasks to the results so far. */
function sumResults(
  draft: Draft,
  service: CanaryService,
  byTask: ReadonlyMap<string, ConnectionCounts>,
  { results, counted }: Watch,
): CanaryResults {
  const sums = { canary: { ...results.canary }, old: { ...results.old } };
  for (const task of draft.tasksOfService(service.id)) {
    const isCanary = task.taskVersion === service.taskVersion;
    // The canary of an earlier update may still be draining.
    if (!isCanary && !isLive(task) && task.taskVersion !== service.previous.taskVersion) continue;
    const sum = isCanary ? sums.canary : sums.old;
    for (const kind of ['good', 'failed', 'httpErrors'] as const) {
      const increase = (byTask.get(task.id)?.[kind] ?? 0) - (counted.get(task.id)?.[kind] ?? 0);
      sum[kind] = (sum[kind] ?? 0) + increase;
    }
  }
  return sums;
}

function judgeTrial(trial: Trial, nowMs: number): void {
  const { draft, pass, service, watch, tasks, results } = trial;
  const { canaryTimeMs } = readPolicies(service.spec.Labels);
  const isUp = isRunning(trial) && tasks.some(({ status }) => status.state === 'running');
  watch.upAtMs = isUp ? nowMs : undefined;
  const isTimed = canaryTimeMs !== undefined;
  const isOver = isTimed && isUp && watch.ranMs >= canaryTimeMs;
  const awaited = isUp ? missingProofOf(trial) : 'a running canary';
  const fault = isTimed ? faultOf(trial, isOver) : untimedFaultOf(trial);
  const figures = `${countOf(service.update.failures, 'task')} failed, ${describeResults(results)}${noteOf(trial)}`;
  if (fault !== undefined) rollBack(trial, `canary ${fault}: ${figures}`);
  else if (isOver && awaited === undefined)
    continueCanary(draft, service, pass.nowMs, `canary passed: ${figures}`);
  else report(trial, canaryTimeMs, awaited, nowMs);
  const waitMs = isTimed ? LOAD_INTERVAL_MS : Math.max(watch.refreshAtMs - nowMs, LOAD_INTERVAL_MS);
  pass.wakeAt(pass.nowMs + waitMs);
}

/** Names the sign of life that a running canary still owes. A lack of failures alone proves nothing. */
function missingProofOf({ watch, results: { canary }, isDeaf }: Trial): string | undefined {
  if (isDeaf) return 'the canary to listen';
  // The results cover only TCP.
  const hasServed = canary.good > 0 || (watch.hadFlow && canary.failed === 0);
  return hasServed ? undefined : 'a successful connection to the canary';
}

/** Returns the reason to roll back a canary that has a time, if there is one. */
function faultOf(trial: Trial, isOver: boolean): string | undefined {
  const { service, watch, results, ejection } = trial;
  if (hasBadTasks(trial) || failsMoreOften(results, isOver ? 'final' : 'early')) return 'failed';
  // An ejected task gets no connections, so its failures stop. A slow start can cause one ejection.
  if (ejection !== undefined && (isOver || ejection.Count > 1)) {
    return `is ejected as ${describeFault(ejection)}`;
  }
  // Under the method `client`, a few busy clients may all stay with the old tasks.
  if (!isOver || readPolicies(service.spec.Labels).balance === 'client') return undefined;
  const isMissed = isUnreached(results, watch.oldMeanwhile, canaryShareOf(service));
  return isMissed ? 'got no connection' : undefined;
}

function untimedFaultOf(trial: Trial): string | undefined {
  const { failureAction } = updatePolicyOf(trial.service);
  return failureAction === 'rollback' && hasBadTasks(trial) ? 'failed' : undefined;
}

function hasBadTasks({ service, tasks }: Trial): boolean {
  const { maxFailureRatio } = updatePolicyOf(service);
  return service.update.failures > maxFailureRatio * Math.max(1, tasks.length);
}

/** Checks whether all canary tasks run, except for those that the restart policy has given up. */
function isRunning({ service, tasks }: Trial): boolean {
  const settled = tasks.filter((task) => task.isFinal || task.status.state === 'running');
  return settled.length === canaryCountOf(service);
}

function noteOf({ isBypassed }: Trial): string {
  return isBypassed ? `; ${CANARY_BYPASS}` : '';
}

function rollBack(trial: Trial, verdict: string): void {
  const { draft, pass, service } = trial;
  try {
    const message = `update rolled back: ${verdict}`;
    revertService(draft, service, pass.serviceContext, { kind: 'automatic', message, verdict });
  } catch (error) {
    if (!(error instanceof ManagerError)) throw error;
    const message = `canary failed, and cannot be rolled back: ${error.message}`;
    saveStatus(trial, { state: 'paused', message });
  }
}

/**
 * Writes a canary's status. A canary that waits for a person is `paused`, so that Docker's client
 * stops waiting and prints the message.
 *
 * @param awaited - Condition without which a timed canary cannot pass.
 */
function report(
  trial: Trial,
  canaryTimeMs: number | undefined,
  awaited: string | undefined,
  nowMs: number,
): void {
  const { service, watch, tasks } = trial;
  const { spec, update } = service;
  const running = tasks.filter(({ status }) => status.state === 'running').length;
  const obstacle = tasks.find(({ nodeId }) => nodeId === undefined)?.status.err;
  const head = [
    `canary with ${percentOf(canaryShareOf(service))} of the connections: `,
    `${running} of ${countOf(canaryCountOf(service), 'task')} running`,
    obstacle === undefined ? '' : ` (${obstacle})`,
    `, ${update.failures} failed, `,
  ].join('');
  const next =
    canaryTimeMs === undefined
      ? `; roll back, or continue with "weft service update --continue ${spec.Name}" or by removing the label ${POLICIES.canaryShare.label}`
      : `; the leader decides after ${shortDuration(canaryTimeMs)}${awaited === undefined ? '' : `, and waits for ${awaited}`}`;
  const tail = `${noteOf(trial)}${next}`;
  const waits = canaryTimeMs === undefined && (isRunning(trial) || update.failures > 0);
  const state = waits ? 'paused' : 'updating';
  const isCurrent = state === update.state && update.message === `${head}${watch.shown}${tail}`;
  if (isCurrent && nowMs < watch.refreshAtMs) return;
  const intervalMs = Math.max(REFRESH_MS_MIN, (nowMs - watch.seenAtMs) * REFRESH_SHARE_OF_AGE);
  watch.refreshAtMs = nowMs + Math.min(intervalMs, REFRESH_MS_MAX);
  watch.shown = describeResults(trial.results);
  saveStatus(trial, { state, message: `${head}${watch.shown}${tail}` });
}

function saveStatus(
  { draft, pass, service, isBypassed }: Trial,
  status: Pick<UpdateRecord, 'state' | 'message'>,
): void {
  const { update } = service;
  if (update.state === status.state && update.message === status.message) return;
  draft.save('services', {
    ...service,
    updatedAtMs: pass.nowMs,
    update: { ...update, ...status, isBypassed },
  });
}
