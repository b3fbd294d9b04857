import type { Clock } from '../../core/capabilities.ts';
import { shortDuration } from '../../core/durations.ts';
import { countOf, percentOf } from '../../core/phrases.ts';
import { policyLabel, readPolicies } from '../../core/service-policies.ts';
import {
  type CanaryService,
  canaryCountOf,
  canaryShareOf,
  canaryTasksOf,
  continueCanary,
  hasCanary,
} from '../objects/canary-updates.ts';
import { revertService } from '../objects/services.ts';
import { type ConnectionResults, LOAD_INTERVAL_MS } from '../protocol/load-protocol.ts';
import { ManagerError } from '../spec/manager-error.ts';
import type { TaskRecord, UpdateRecord } from '../state/records.ts';
import type { Draft } from '../state/state-writer.ts';
import { type CanaryResults, describeResults, failsMoreOften } from './canary-verdict.ts';
import type { ReconcilePass } from './reconcile-pass.ts';
import { updatePolicyOf } from './update-policy.ts';

/**
 * Limits of the interval between two updates of the figures in a canary's status. Each update is a
 * write and an event, so the interval grows with the canary's age.
 */
const REFRESH_MS_MIN = 5_000;
const REFRESH_MS_MAX = 300_000;
const REFRESH_SHARE_OF_AGE = 0.25;

const NO_RESULTS: ConnectionResults = { good: 0, failed: 0 };

export interface CanaryJudgeDeps {
  readonly clock: Clock;
  /** Source of the growing counts of each task's connections. */
  readonly load: { resultsOf(taskId: string): ConnectionResults };
}

/** Observation of one canary by this leader. The times are on the monotonic clock. */
interface Watch {
  readonly taskVersion: number;
  readonly startedAtMs: number;
  readonly seenAtMs: number;
  /** Time at which all canary tasks ran for the first time. */
  upAtMs?: number;
  refreshAtMs: number;
  results: CanaryResults;
  /** Counts at the last pass, by task ID. The map is BOUNDED by the service's tasks. */
  counts: ReadonlyMap<string, ConnectionResults>;
}

/** One canary during one reconciliation pass. */
interface Trial {
  readonly draft: Draft;
  readonly pass: ReconcilePass;
  readonly service: CanaryService;
  readonly watch: Watch;
  readonly tasks: readonly TaskRecord[];
}

/**
 * Judge of the canary updates during one leadership term. It writes their status, and continues or
 * rolls back those that have a time. A new leader starts that time again, because the new leader
 * has neither the clock nor the load reports of the previous leader.
 */
export class CanaryJudge {
  readonly #deps: CanaryJudgeDeps;
  /** Observations by service ID. The map is BOUNDED by the services that have a canary. */
  #watches: ReadonlyMap<string, Watch> = new Map();

  constructor(deps: CanaryJudgeDeps) {
    this.#deps = deps;
  }

  /** Judges all canaries. Call this after the orchestrator has counted their failed tasks. */
  judge(draft: Draft, pass: ReconcilePass): void {
    const nowMs = this.#deps.clock.nowMs();
    const watches = new Map<string, Watch>();
    for (const service of [...draft.all('services')].filter(hasCanary)) {
      const watch = this.#watchOf(service, nowMs);
      watches.set(service.id, watch);
      this.#count(draft, service, watch);
      judgeTrial({ draft, pass, service, watch, tasks: canaryTasksOf(draft, service) }, nowMs);
    }
    this.#watches = watches;
  }

  #watchOf({ id, taskVersion, update: { startedAtMs } }: CanaryService, nowMs: number): Watch {
    const known = this.#watches.get(id);
    if (known?.taskVersion === taskVersion && known.startedAtMs === startedAtMs) return known;
    const results = { canary: NO_RESULTS, old: NO_RESULTS };
    const times = { seenAtMs: nowMs, refreshAtMs: nowMs };
    return { taskVersion, startedAtMs, ...times, results, counts: new Map() };
  }

  /** Adds the connections since the last pass. The first count of a task is only its baseline. */
  #count(draft: Draft, service: CanaryService, watch: Watch): void {
    const counts = new Map<string, ConnectionResults>();
    for (const task of draft.tasksOfService(service.id)) {
      const { good, failed } = this.#deps.load.resultsOf(task.id);
      counts.set(task.id, { good, failed });
      const last = watch.counts.get(task.id);
      const side = sideOf(task, service);
      if (last === undefined || side === undefined) continue;
      const sum = {
        good: watch.results[side].good + Math.max(0, good - last.good),
        failed: watch.results[side].failed + Math.max(0, failed - last.failed),
      };
      watch.results = { ...watch.results, [side]: sum };
    }
    watch.counts = counts;
  }
}

/** Returns the side for which a task's connections count. A replaced canary counts for neither. */
function sideOf(task: TaskRecord, service: CanaryService): keyof CanaryResults | undefined {
  if (task.taskVersion === service.taskVersion) return 'canary';
  return task.desiredState === 'running' ? 'old' : undefined;
}

function judgeTrial(trial: Trial, nowMs: number): void {
  const { draft, pass, service, watch, tasks } = trial;
  const { canaryTimeMs } = readPolicies(service.spec.Labels);
  const isUp = isRunning(trial) && tasks.some(({ status }) => status.state === 'running');
  if (isUp) watch.upAtMs ??= nowMs;
  const isTimed = canaryTimeMs !== undefined;
  const isOver = isTimed && nowMs >= (watch.upAtMs ?? Number.POSITIVE_INFINITY) + canaryTimeMs;
  const { failureAction, maxFailureRatio } = updatePolicyOf(service);
  const hasBadTasks = service.update.failures > maxFailureRatio * Math.max(1, tasks.length);
  const hasFailed = isTimed
    ? hasBadTasks || failsMoreOften(watch.results, isOver ? 'final' : 'early')
    : hasBadTasks && failureAction === 'rollback';
  const figures = `${countOf(service.update.failures, 'task')} failed, ${describeResults(watch.results)}`;
  if (hasFailed) rollBack(trial, `canary failed: ${figures}`);
  else if (isOver && isUp) continueCanary(draft, service, pass.nowMs, `canary passed: ${figures}`);
  else report(trial, canaryTimeMs, nowMs);
  const waitMs = isTimed ? LOAD_INTERVAL_MS : Math.max(watch.refreshAtMs - nowMs, LOAD_INTERVAL_MS);
  pass.wakeAt(pass.nowMs + waitMs);
}

/** Checks whether all canary tasks run, except for those that the restart policy has given up. */
function isRunning({ service, tasks }: Trial): boolean {
  const settled = tasks.filter((task) => task.isFinal || task.status.state === 'running');
  return settled.length === canaryCountOf(service);
}

function rollBack(trial: Trial, verdict: string): void {
  const { draft, pass, service } = trial;
  const context = { random: pass.random, nowMs: pass.nowMs, heldPorts: new Set<never>() };
  try {
    const message = `update rolled back: ${verdict}`;
    revertService(draft, service, context, { kind: 'automatic', message, verdict });
  } catch (error) {
    if (!(error instanceof ManagerError)) throw error;
    const message = `canary failed, and cannot be rolled back: ${error.message}`;
    saveStatus(trial, { state: 'paused', message });
  }
}

/**
 * Writes a canary's status. A canary that waits for a person is `paused`, so that Docker's client
 * stops waiting and prints the message.
 */
function report(trial: Trial, canaryTimeMs: number | undefined, nowMs: number): void {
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
  const tail =
    canaryTimeMs === undefined
      ? `; roll back, or continue with "weft service update --continue ${spec.Name}" or by removing the label ${policyLabel('canaryShare')}`
      : `; the leader decides after ${shortDuration(canaryTimeMs)}`;
  const waits = canaryTimeMs === undefined && (isRunning(trial) || update.failures > 0);
  const state = waits ? 'paused' : 'updating';
  const isCurrent =
    state === update.state && update.message.startsWith(head) && update.message.endsWith(tail);
  if (isCurrent && nowMs < watch.refreshAtMs) return;
  const intervalMs = Math.max(REFRESH_MS_MIN, (nowMs - watch.seenAtMs) * REFRESH_SHARE_OF_AGE);
  watch.refreshAtMs = nowMs + Math.min(intervalMs, REFRESH_MS_MAX);
  saveStatus(trial, { state, message: `${head}${describeResults(watch.results)}${tail}` });
}

function saveStatus(
  { draft, pass, service }: Trial,
  status: Pick<UpdateRecord, 'state' | 'message'>,
): void {
  const { update } = service;
  if (update.state === status.state && update.message === status.message) return;
  draft.save('services', { ...service, updatedAtMs: pass.nowMs, update: { ...update, ...status } });
}
