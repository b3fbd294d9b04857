import type { Log } from '../../core/capabilities.ts';
import { HttpError, UNAUTHORIZED } from '../../io/http-client.ts';
import { ManagerClient, type ManagerTrust } from '../../io/manager-client.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import type { GossipKeysReport } from '../../manager/protocol/gossip-protocol.ts';
import {
  type ClusterSide,
  describeRecovery,
  isBefore,
  type RecoveredSide,
  type Recovery,
} from '../../manager/protocol/recovery.ts';
import type {
  AdvertisedAddress,
  AssignmentSet,
  DiscoveredContainer,
  LabelRefusal,
  NodeDescription,
  ReportedManagerState,
  SessionMessage,
  StatusReport,
  TaskStatusReport,
} from '../../manager/protocol/session-protocol.ts';
import { pause } from '../common/pause.ts';
import { applyChange } from './assignment-changes.ts';
import { ClockOffset, clockFault } from './clock-offset.ts';
import { LogAnswers, type ReadTaskLog } from './log-answers.ts';
import { isRefusal } from './manager-requests.ts';
import { readSide } from './recovery-watch.ts';

/** Reconnection backoff, as Swarm's agent has it (swarmkit `agent/agent.go`). */
const BACKOFF_MS_MIN = 100;
const BACKOFF_MS_MAX = 8_000;
/** Status changes are gathered for this long, so that a burst is one report. */
const REPORT_DELAY_MS = 20;
/** Until a manager says otherwise. */
const HEARTBEAT_MS_DEFAULT = 5_000;
/** A session that is silent for so many heartbeats is dead: the manager pings in each. */
const SILENT_HEARTBEATS_MAX = 3;

/** What a session tells its node. */
export interface SessionEvents {
  /** The whole set, each time that anything of it changes. */
  readonly assigned: (assignments: AssignmentSet) => void;
  /** A manager answers, or none does any more. */
  readonly connected: (manager: string | undefined) => void;
  /** The cluster has removed this node. */
  readonly removed: () => void;
  /** The manager's cluster was recovered at some time. */
  readonly recovered?: (side: RecoveredSide) => void;
  /** What the manager does not do for labels of this node's containers. */
  readonly labelsRefused?: (refusals: readonly LabelRefusal[]) => void;
}

/** What {@link SessionClient} works with. */
export interface SessionClientDeps {
  /** What the node proves itself with now. */
  readonly trust: () => ManagerTrust;
  /** What the node says about itself. */
  readonly description: () => NodeDescription;
  readonly log: Log;
  readonly events: SessionEvents;
  /** The address at which other nodes reach this one; undefined leaves the managers' record as it is. */
  readonly advertised?: () => AdvertisedAddress;
  /** Adds addresses at which the managers may be by now to those that they had. */
  readonly locate?: (managers: readonly string[]) => readonly string[];
  /** Statuses of all tasks of this node, for the first report of a session. */
  readonly allStatuses: () => readonly TaskStatusReport[];
  readonly portConflicts: () => StatusReport['portConflicts'];
  readonly gossipKeys: () => GossipKeysReport;
  /** Ids of leased addresses, for the first report of a session; undefined if this node has nothing to do with any. */
  readonly leases?: () => readonly string[] | undefined;
  /** Containers whose labels name services; undefined while that is not known, or nothing to this node. */
  readonly labelled?: () => readonly DiscoveredContainer[] | undefined;
  readonly taskLog: ReadTaskLog;
  /** Returns the state of this host's manager. */
  readonly managerState?: () => ReportedManagerState;
  /** Returns the recovered cluster that this node follows. Managers of earlier clusters do not count. */
  readonly followed?: () => RecoveredSide | undefined;
  /** Last recovery of the cluster that has assigned anything to this node. */
  readonly assignedRecovery?: () => Recovery | undefined;
}

/**
 * The node's connection to whichever manager answers: assignments come down, statuses go up. While none
 * answers it keeps trying, and the node goes on with what it knows.
 */
export class SessionClient {
  readonly clock: ClockOffset;
  readonly #deps: SessionClientDeps;
  readonly #stop = new AbortController();
  /** Ends the pause between two attempts. */
  #wake = new AbortController();
  #managers: readonly string[];
  /** `host:port` of the managers that the node joined by. Names among them outlive a change of all addresses. */
  #joinedBy: readonly string[];
  #connected: ManagerClient | undefined;
  #reportedTo: ManagerClient | undefined;
  /** The manager that is asked now, and what ends its session. */
  #asked: { readonly manager: string; readonly end: AbortController } | undefined;
  #current: AssignmentSet | undefined;
  #heartbeatMs = HEARTBEAT_MS_DEFAULT;
  #timer: NodeJS.Timeout | undefined;
  /** Latest status of each task that changed since the last report. BOUNDED by the node's tasks. */
  readonly #changed = new Map<string, TaskStatusReport>();
  #full = true;
  /** Whether something else than tasks must be told soon. */
  #hasNews = false;
  /** Whether the node's description is among that. */
  #hasNewDescription = false;
  #hasOtherLabels = false;
  /** Reason why the last attempt failed. */
  #failure: string | undefined;
  /** Refusal by a recovered cluster that lacks this node, until the next session. */
  #refusal: string | undefined;
  /** Managers that {@link SessionClient.seek} has named, and that have not been asked since. */
  #sought: string[] = [];
  #loop: Promise<void> = Promise.resolve();

  /** @param managers - `host:port` of those that the node joined by; a session brings the current list. */
  constructor(deps: SessionClientDeps, managers: readonly string[]) {
    this.#deps = deps;
    this.clock = new ClockOffset(deps.log);
    this.#managers = managers;
    this.#joinedBy = [...(deps.followed?.()?.managers ?? []), ...managers];
  }

  /** The last assignments that a manager has sent. The node may not have applied them yet. */
  get assignments(): AssignmentSet | undefined {
    return this.#current;
  }

  /** True once the manager of the present session has taken a report. */
  get hasReported(): boolean {
    return this.#connected !== undefined && this.#reportedTo === this.#connected;
  }

  /** True until the recovered cluster that this node follows has sent assignments. */
  get isOutdated(): boolean {
    return isBefore(this.#current?.recovery, this.#deps.followed?.()?.recovery);
  }

  /** True if a recovered cluster has refused this node, because the node joined an earlier cluster. */
  get isUnknown(): boolean {
    return this.#refusal !== undefined;
  }

  /** Reason why this node has no session; undefined while it has one. */
  get failure(): string | undefined {
    return this.#connected === undefined ? (this.#refusal ?? this.#failure) : undefined;
  }

  /**
   * Starts to connect. Returns at once.
   *
   * @param managers - Those that are known by now.
   */
  start(managers: readonly string[] = this.#managers): void {
    this.#managers = managers;
    this.#loop = this.#run();
  }

  /** Ends the session; statuses that were not reported yet are lost. */
  async close(): Promise<void> {
    this.#stop.abort();
    clearTimeout(this.#timer);
    await this.#loop;
  }

  /** Reports a task's new status as soon as a manager listens. */
  taskChanged(status: TaskStatusReport): void {
    this.#changed.set(status.taskId, status);
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Looks for managers at these addresses, too, and at once. */
  seek(managers: readonly string[]): void {
    this.#joinedBy = managers;
    this.#managers = [...new Set([...managers, ...this.#managers])];
    this.#sought = [...managers];
    this.#asked?.end.abort();
    this.#wake.abort();
  }

  /** Ends the session with a manager that has moved, which is silent from now on. */
  managersMoved(): void {
    if (this.#asked === undefined) return;
    const { manager, end } = this.#asked;
    const located = this.#deps.locate?.([manager]) ?? [manager];
    if (located[0] !== manager) end.abort();
  }

  /** Reports which keys gossip uses as soon as a manager listens. */
  gossipKeysChanged(): void {
    this.#hasNews = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Reports the state of this host's manager as soon as a manager listens. */
  managerChanged(): void {
    this.#hasNews = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Reports what the node says about itself as soon as a manager listens. */
  descriptionChanged(): void {
    this.#hasNewDescription = true;
    this.#hasNews = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Reports which containers are parts of services as soon as a manager listens. */
  labelsChanged(): void {
    this.#hasOtherLabels = true;
    this.#hasNews = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  async #run(): Promise<void> {
    let backoffMs = BACKOFF_MS_MIN;
    let failures = 0;
    for (let turn = 0; !this.#stop.signal.aborted; turn += 1) {
      const managers = this.#candidates(failures);
      const manager = this.#sought.shift() ?? managers[turn % managers.length] ?? '';
      const startedAt = performance.now();
      try {
        await this.#serve(manager);
      } catch (error) {
        if (await this.#isRemoved(error, manager)) return;
        if (this.#stop.signal.aborted) return;
        await this.#failed(error, manager);
      } finally {
        failures = this.#connected === undefined ? failures + 1 : 0;
        this.#disconnected();
      }
      // A session that lasted starts the backoff anew.
      if (performance.now() - startedAt > BACKOFF_MS_MAX) backoffMs = BACKOFF_MS_MIN;
      await this.#backOff(backoffMs);
      backoffMs =
        this.#sought.length > 0 ? BACKOFF_MS_MIN : Math.min(BACKOFF_MS_MAX, backoffMs * 2);
    }
  }

  async #failed(error: unknown, manager: string): Promise<void> {
    const clock = await clockFault(error, manager);
    this.#failure = clock ?? (error instanceof Error ? error.message : String(error));
    this.#deps.log.warn({ manager, error: clock ?? String(error) }, 'session ended');
  }

  /** Waits before the next attempt, unless there are new managers to ask. */
  async #backOff(backoffMs: number): Promise<void> {
    if (this.#sought.length > 0) return;
    this.#wake = new AbortController();
    const signal = AbortSignal.any([this.#stop.signal, this.#wake.signal]);
    await pause(backoffMs * (0.5 + Math.random() / 2), signal);
  }

  /** Managers that the node joined by may be gone for good: they are asked once all others have failed. */
  #candidates(failures: number): readonly string[] {
    const managers = this.#deps.locate?.(this.#managers) ?? this.#managers;
    return failures < managers.length ? managers : [...new Set([...managers, ...this.#joinedBy])];
  }

  async #serve(manager: string): Promise<void> {
    const { trust, log, taskLog } = this.#deps;
    const client = new ManagerClient(manager, trust);
    const logAnswers = new LogAnswers({ client, log, taskLog });
    const silence = new AbortController();
    this.#asked = { manager, end: silence };
    const signal = AbortSignal.any([this.#stop.signal, silence.signal]);
    let watchdog: NodeJS.Timeout | undefined;
    const listen = (): void => {
      clearTimeout(watchdog);
      watchdog = setTimeout(() => silence.abort(), SILENT_HEARTBEATS_MAX * this.#heartbeatMs);
    };
    listen();
    try {
      for await (const message of client.session(signal)) {
        listen();
        if (message.kind === 'logs' || message.kind === 'endLogs') logAnswers.receive(message);
        else if (this.#accept(message, manager, client) === 'removed') return;
      }
    } finally {
      logAnswers.close();
      clearTimeout(watchdog);
    }
  }

  #accept(message: SessionMessage, manager: string, client: ManagerClient): 'removed' | undefined {
    if (message.kind === 'complete') this.#requireLatest(message.assignments.recovery, manager);
    if (message.kind === 'change')
      this.#requireLatest(message.change.recovery ?? this.#current?.recovery, manager);
    if (this.#connected !== client) {
      this.#connected = client;
      this.#refusal = undefined;
      this.#full = true;
      this.#deps.events.connected(manager);
      this.#reportIn(0);
    }
    return this.#receive(message);
  }

  #receive(message: SessionMessage): 'removed' | undefined {
    switch (message.kind) {
      case 'complete':
        this.#current = message.assignments;
        break;
      case 'change':
        if (this.#current === undefined) return undefined;
        this.#current = applyChange(this.#current, message.change);
        break;
      case 'removed':
        this.#stop.abort();
        this.#deps.events.removed();
        return 'removed';
      case 'superseded':
        this.#deps.log.error({}, 'another agent has taken over this node: is it started twice?');
        return undefined;
      default:
        return undefined;
    }
    const { managers, recovery } = this.#current;
    this.#managers = managers;
    if (recovery !== undefined) this.#deps.events.recovered?.({ recovery, managers });
    this.#deps.events.assigned(this.#current);
    return undefined;
  }

  /** Refuses a manager of the cluster as it was before a recovery. @throws {Error} */
  #requireLatest(recovery: Recovery | undefined, manager: string): void {
    const known = this.#deps.followed?.()?.recovery;
    if (known === undefined || !isBefore(recovery, known)) return;
    throw new Error(
      `The manager at ${manager} manages the cluster as it was before it was ${describeRecovery(known)}`,
    );
  }

  /**
   * Says if a manager has refused this node because the cluster has removed the node. A restored cluster does not know
   * a node that joined after the backup. Such a node goes on with its tasks until somebody lets it join again.
   */
  async #isRemoved(error: unknown, manager: string): Promise<boolean> {
    if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') return false;
    if (error.detail.status !== UNAUTHORIZED || this.#stop.signal.aborted) return false;
    if (!(await this.#confirmsRemoval(manager))) return false;
    this.#stop.abort();
    this.#deps.log.error({ error: error.message }, 'the cluster does not know this node any more');
    this.#deps.events.removed();
    return true;
  }

  /** Asks a manager that does not know this node whether a removal or a recovery is the reason. */
  async #confirmsRemoval(manager: string): Promise<boolean> {
    const { trust, followed, assignedRecovery, events, log } = this.#deps;
    let side: ClusterSide;
    try {
      side = await readSide(manager, trust);
    } catch (error) {
      // Older managers do not know the question.
      if (!(error instanceof HttpError && isRefusal(error))) return false;
      side = { managers: [] };
    }
    const { recovery, managers, isRemoved = false } = side;
    if (isBefore(recovery, followed?.()?.recovery)) return false;
    if (recovery === undefined) return true;
    events.recovered?.({ recovery, managers });
    if (isRemoved || recovery.id === assignedRecovery?.()?.id) return true;
    const refusal =
      `The cluster was ${describeRecovery(recovery)}, from a state without this node. ` +
      `To return, run: weft join --token TOKEN ${manager}`;
    if (!this.isUnknown) log.error({}, refusal);
    this.#refusal = refusal;
    return false;
  }

  #disconnected(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#connected === undefined) return;
    this.#connected = undefined;
    this.#deps.events.connected(undefined);
  }

  #reportIn(delayMs: number): void {
    if (this.#connected === undefined) return;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => void this.#report(), delayMs);
  }

  #described(): Pick<StatusReport, 'description' | 'advertised'> {
    const description = this.#deps.description();
    const advertised = this.#deps.advertised?.();
    return { description, ...(advertised === undefined ? {} : { advertised }) };
  }

  #leases(): Pick<StatusReport, 'leases'> {
    const leases = this.#deps.leases?.();
    return leases === undefined ? {} : { leases };
  }

  #labelled(isDue: boolean): Pick<StatusReport, 'labelled'> {
    const labelled = isDue ? this.#deps.labelled?.() : undefined;
    return labelled === undefined ? {} : { labelled };
  }

  /** Converts the times of statuses to the leader's clock, by which people read them. */
  #onLeaderClock(
    statuses: readonly TaskStatusReport[],
  ): Pick<StatusReport, 'tasks' | 'clockOffsetMs'> {
    const clockOffsetMs = this.clock.ms;
    if (clockOffsetMs === 0) return { tasks: statuses };
    const tasks = statuses.map((status) => ({
      ...status,
      timestampMs: Math.max(0, status.timestampMs - clockOffsetMs),
    }));
    return { tasks, clockOffsetMs };
  }

  #compareClocks(leaderMs: number | undefined, sentAtMs: number): void {
    if (leaderMs === undefined) return;
    const roundTripMs = SYSTEM_CLOCK.nowMs() - sentAtMs;
    if (this.clock.measure({ leaderMs, ownMs: SYSTEM_CLOCK.epochMs(), roundTripMs }))
      this.#hasNews = true;
  }

  async #report(): Promise<void> {
    const client = this.#connected;
    if (client === undefined) return;
    const full = this.#full;
    const describes = full || this.#hasNewDescription;
    const tasks = full ? this.#deps.allStatuses() : [...this.#changed.values()];
    this.#changed.clear();
    const labelled = this.#labelled(full || this.#hasOtherLabels);
    const managerState = this.#deps.managerState?.();
    this.#full = false;
    this.#hasNews = false;
    this.#hasNewDescription = false;
    this.#hasOtherLabels = false;
    try {
      const sentAtMs = SYSTEM_CLOCK.nowMs();
      const response = await client.report({
        ...this.#onLeaderClock(tasks),
        ...(managerState !== undefined && { managerState }),
        portConflicts: this.#deps.portConflicts(),
        gossipKeys: this.#deps.gossipKeys(),
        ...labelled,
        ...(describes ? this.#described() : {}),
        ...(full ? this.#leases() : {}),
      });
      this.#reportedTo = client;
      this.#compareClocks(response.nowMs, sentAtMs);
      this.#heartbeatMs = response.heartbeatMs;
      this.#deps.events.labelsRefused?.(response.labelRefusals ?? []);
    } catch (error) {
      if (await this.#isRemoved(error, client.manager)) return;
      this.#full = true; // what this report held must not be lost
      this.#deps.log.warn({ error: String(error) }, 'status report failed');
    }
    if (this.#changed.size > 0 || this.#hasNews) this.#reportIn(REPORT_DELAY_MS);
    else this.#reportIn(this.#heartbeatMs);
  }
}
