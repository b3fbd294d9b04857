import { Selection } from '../../../core/list-changes.ts';
import { isInRanges } from '../../../core/net/port-ranges.ts';
import { abortable } from '../../../core/promises.ts';
import type { Loop, Scope } from '../../../core/scope.ts';
import type { WaitingClients } from '../../../dataplane/waiting-clients.ts';
import type { AssignmentCache } from '../../../node/files/assignment-cache.ts';
import { servedPorts } from '../../../node/tasks/readiness.ts';
import { servedTargetsOf } from '../../../protocol/ingress-ports.ts';
import {
  IDLE_INTERVAL_MS,
  LOAD_INTERVAL_MS,
  type LoadReport,
  type ServiceLoad,
} from '../../../protocol/load-protocol.ts';
import type {
  BackendResults,
  ConnectionCounts,
} from '../../../protocol/messages/backend-results.ts';
import type { ServiceAssignment, TaskAssignment } from '../../../protocol/session-protocol.ts';
import type { TableClock } from '../../../routing-mesh/connections/table-clock.ts';
import type { BackendUsage } from '../../../routing-mesh/flow-usage.ts';
import type { DirectClients } from '../../proxy-delay/node/direct-clients.ts';
import { type LoadMeterDeps, measureLoad } from './load-meter.ts';

/** Minimum time between two reports, however often clients begin to wait. */
const PAUSE_MS_MIN = 100;

type CountsByTask = ReadonlyMap<string, ConnectionCounts>;

export interface LoadReporterDeps extends LoadMeterDeps {
  readonly known: Pick<AssignmentCache, 'network' | 'service' | 'current'>;
  readonly tableClock: TableClock;
  readonly waiting: WaitingClients;
  readonly results: BackendResults;
  readonly directClients: Pick<DirectClients, 'connectedAtMs'>;
  /** Sends a report to the leader. Throws if the report may not have arrived. */
  readonly send: (report: LoadReport) => Promise<void>;
  readonly scope: Scope;
}

/** Sender of a node's load reports. Runs a timer only while the leader needs reports. */
export class LoadReporter {
  readonly #deps: LoadReporterDeps;
  readonly #measured = new Selection<ServiceAssignment>(
    (one) => one.isAutoscaled || one.balancing?.canary !== undefined,
  );
  #isRunning = false;
  #isFailing = false;
  readonly #reports: Loop;
  /** Services for which a client waited since the last report. BOUNDED by the services. */
  readonly #awaited = new Set<string>();
  /** Counts that the leader has received, by service ID. BOUNDED by the canary updates. */
  #sentCounts: ReadonlyMap<string, CountsByTask> = new Map();
  /** Last report that the leader has accepted, with its time on the monotonic clock. */
  #sent = { text: '', atMs: 0 };
  /** End of the period that the leader knows, on the monotonic clock. */
  #measuredAtMs = 0;

  constructor(deps: LoadReporterDeps) {
    this.#deps = deps;
    this.#reports = deps.scope.loop('load reports', () => this.#turn());
    const unwatch = deps.waiting.watch((serviceId) => {
      if (deps.known.service(serviceId)?.isAutoscaled !== true) return;
      this.#awaited.add(serviceId);
      if (this.#isRunning) this.#reports.wake();
    });
    deps.scope.defer(unwatch);
  }

  /** Begins to report if the assignments need reports. */
  assignmentsChanged(): void {
    if (this.#isRunning || !this.#isNeeded()) return;
    this.#isRunning = true;
    this.#measuredAtMs = this.#deps.scope.clock.nowMs() - LOAD_INTERVAL_MS;
    this.#reports.wake();
  }

  #isNeeded(): boolean {
    return this.#services().length + this.#arriving().length > 0;
  }

  #services(): readonly ServiceAssignment[] {
    const { services = [] } = this.#deps.known.current ?? {};
    return this.#measured.of(services);
  }

  #arriving(): TaskAssignment[] {
    return (this.#deps.known.current?.tasks ?? []).filter(({ move }) => move === 'arriving');
  }

  async #turn(): Promise<number | undefined> {
    const { scope } = this.#deps;
    if (!this.#isNeeded()) {
      this.#sentCounts = new Map();
      this.#isRunning = false;
      return undefined;
    }
    try {
      await abortable(this.#report(), scope.signal);
      this.#isFailing = false;
    } catch (error) {
      // A missing leader is no failure of this loop.
      const isNews = !this.#isFailing && !scope.isClosed;
      if (isNews) scope.log.info({ error: String(error) }, 'cannot report the load');
      this.#isFailing = true;
    }
    await scope.pause(PAUSE_MS_MIN);
    return LOAD_INTERVAL_MS - PAUSE_MS_MIN;
  }

  /** Sends the load since the last accepted report, so that a lost report hides no connection. */
  async #report(): Promise<void> {
    const { known, waiting, results, directClients, send } = this.#deps;
    const { clock } = this.#deps.scope;
    const services = this.#services();
    const nowMs = clock.nowMs();
    const awaited = new Set([...this.#awaited, ...waiting.counts().keys()]);
    this.#awaited.clear();
    const ids = services.map(({ id }) => id);
    const period = { endMs: this.#deps.tableClock.nowMs(), lengthMs: nowMs - this.#measuredAtMs };
    const usages = await measureLoad(this.#deps, ids, period);
    const canaries = services.filter(({ balancing }) => balancing?.canary !== undefined);
    // The source changes its counters in place, so a comparison needs a deep copy.
    const counts = new Map(canaries.map(({ id }) => [id, structuredClone(results.counts(id))]));
    // The first counts of a canary update are its baseline.
    this.#sentCounts = new Map(
      Array.from(counts, ([id, now]) => [id, this.#sentCounts.get(id) ?? now]),
    );
    const canaryIds = new Set(
      canaries.flatMap(({ balancing }) => balancing?.canary?.taskIds ?? []),
    );
    const deaf = (known.current?.tasks ?? []).filter(
      (task) => canaryIds.has(task.id) && !this.#isServing(task),
    );
    const isBypassed = (id: string): boolean =>
      counts.has(id) && directClients.connectedAtMs(id) >= this.#measuredAtMs;
    const report: LoadReport = {
      services: ids.map((serviceId) => ({
        serviceId,
        isAwaited: awaited.has(serviceId),
        ...(isBypassed(serviceId) && { isBypassed: true }),
        ...loadOf(usages.get(serviceId), counts.get(serviceId), this.#sentCounts.get(serviceId)),
      })),
      serving: this.#arriving()
        .filter((task) => this.#isServing(task))
        .map(({ id }) => id),
      ...(deaf.length > 0 && { deaf: deaf.map(({ id }) => id) }),
    };
    const text = JSON.stringify(report);
    const isIdle = report.services.every((one) => !one.isUsed && !one.isAwaited && !one.isBypassed);
    if (!isIdle || text !== this.#sent.text || nowMs - this.#sent.atMs >= IDLE_INTERVAL_MS) {
      await send(report);
      this.#sent = { text, atMs: nowMs };
    }
    this.#sentCounts = counts;
    this.#measuredAtMs = nowMs;
  }

  /** Checks whether a local task gets new flows on every port that the other tasks serve. */
  #isServing(task: TaskAssignment): boolean {
    const { view, known } = this.#deps;
    const service = known.service(task.serviceId);
    const ports = [...(service ? servedTargetsOf(service) : []), ...(task.hostPorts ?? [])];
    const served = [
      ...servedPorts(
        view,
        task,
        ports.map(({ targetPort }) => targetPort),
      ),
    ];
    const own = [...view.ofService(task.serviceId)].filter(
      ({ record }) => record.taskId === task.id,
    );
    return (
      own.length >= task.attachments.length &&
      own.every(
        ({ record: { state, closedPorts = [] } }) =>
          state === 'active' && !served.some((port) => isInRanges(closedPorts, port)),
      )
    );
  }
}

function loadOf(
  usages: ReadonlyMap<string, BackendUsage> = new Map(),
  counts: CountsByTask = new Map(),
  sent: CountsByTask = new Map(),
): Pick<ServiceLoad, 'connections' | 'isUsed' | 'tasks'> {
  const tasks = Array.from(new Set([...usages.keys(), ...counts.keys()]), (taskId) => {
    const increase = (field: keyof ConnectionCounts): number =>
      Math.max(0, (counts.get(taskId)?.[field] ?? 0) - (sent.get(taskId)?.[field] ?? 0));
    const open = usages.get(taskId)?.open ?? 0;
    const httpErrors = increase('httpErrors');
    return {
      taskId,
      open,
      good: increase('good'),
      failed: increase('failed'),
      ...(httpErrors > 0 && { httpErrors }),
    };
  });
  const all = [...usages.values()];
  return {
    // Round the sum of fractions, which could otherwise exceed a multiple of the target.
    connections: Math.round(all.reduce((sum, { average }) => sum + average, 0) * 1_000) / 1_000,
    isUsed: all.some(({ isUsed }) => isUsed),
    tasks: tasks.filter(
      ({ open, good, failed, httpErrors = 0 }) => open + good + failed + httpErrors > 0,
    ),
  };
}
