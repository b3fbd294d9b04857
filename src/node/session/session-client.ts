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

/** Minimum and maximum reconnection backoff, as in Swarm's agent (swarmkit `agent/agent.go`). */
const BACKOFF_MS_MIN = 100;
const BACKOFF_MS_MAX = 8_000;
/** Delay before reporting a status change, so that a burst of changes becomes one report. */
const REPORT_DELAY_MS = 20;
/** Interval between heartbeats until the leader sets another interval. */
const HEARTBEAT_MS_DEFAULT = 5_000;
/**
 * Maximum number of heartbeat intervals without a message before a session counts as dead. The
 * leader pings once per interval.
 */
const SILENT_HEARTBEATS_MAX = 3;

/** Callbacks from a session to its node. */
export interface SessionEvents {
  /** Called with the complete set of assignments after every change. */
  readonly assigned: (assignments: AssignmentSet) => void;
  /** Called with the manager's address when a session opens, and with undefined when it closes. */
  readonly connected: (manager: string | undefined) => void;
  /** Called when the cluster has removed this node. */
  readonly removed: () => void;
  /** Called when a manager reports that its cluster has been recovered. */
  readonly recovered?: (side: RecoveredSide) => void;
  /** Called with the leader's reasons for rejecting discovered containers of this node. */
  readonly labelsRefused?: (refusals: readonly LabelRefusal[]) => void;
}

export interface SessionClientDeps {
  /** Returns the node's current certificate and trusted CAs. */
  readonly trust: () => ManagerTrust;
  /** Returns the node's description for the leader. */
  readonly description: () => NodeDescription;
  readonly log: Log;
  readonly events: SessionEvents;
  /** Returns the node's advertised address. If absent, the leader keeps the recorded address. */
  readonly advertised?: () => AdvertisedAddress;
  /** Extends a list of manager addresses with the addresses to which those managers have moved. */
  readonly locate?: (managers: readonly string[]) => readonly string[];
  /** Returns the statuses of all tasks of this node, for the first report of a session. */
  readonly allStatuses: () => readonly TaskStatusReport[];
  readonly portConflicts: () => StatusReport['portConflicts'];
  readonly gossipKeys: () => GossipKeysReport;
  /**
   * Returns the IDs of the address leases for the first report of a session. Returns undefined if
   * this node uses no leases.
   */
  readonly leases?: () => readonly string[] | undefined;
  /**
   * Returns this node's discovered containers, or undefined if they are unknown or the node has no
   * engine.
   */
  readonly labelled?: () => readonly DiscoveredContainer[] | undefined;
  readonly taskLog: ReadTaskLog;
  /** Returns the state of this host's manager. */
  readonly managerState?: () => ReportedManagerState;
  /**
   * Returns the recovered cluster that this node follows. The session rejects managers from before
   * that recovery.
   */
  readonly followed?: () => RecoveredSide | undefined;
  /** Returns the cluster recovery that is recorded in the node's current assignments. */
  readonly assignedRecovery?: () => Recovery | undefined;
}

/**
 * Session of a node with the leader, through any reachable manager. Receives assignments and
 * reports statuses. Reconnects until a manager responds, while the node keeps its last assignments.
 */
export class SessionClient {
  readonly clock: ClockOffset;
  readonly #deps: SessionClientDeps;
  readonly #stop = new AbortController();
  /** Controller that ends the backoff between two connection attempts. */
  #wake = new AbortController();
  #managers: readonly string[];
  /**
   * Addresses (`host:port`) through which the node joined. Host names among them still work after
   * all IP addresses change.
   */
  #joinedBy: readonly string[];
  #connected: ManagerClient | undefined;
  #reportedTo: ManagerClient | undefined;
  /**
   * Manager of the current connection attempt or session, and the controller that ends the
   * connection.
   */
  #attempt: { readonly manager: string; readonly end: AbortController } | undefined;
  #current: AssignmentSet | undefined;
  #heartbeatMs = HEARTBEAT_MS_DEFAULT;
  #timer: NodeJS.Timeout | undefined;
  /** Latest status of each task that changed since the last report. BOUNDED by the node's tasks. */
  readonly #changed = new Map<string, TaskStatusReport>();
  #full = true;
  /** True if a change other than a task status must be reported soon. */
  #hasPendingChanges = false;
  /** True if the node's description has changed since the last report. */
  #hasNewDescription = false;
  #hasOtherLabels = false;
  /** Reason why the last connection attempt failed. */
  #failure: string | undefined;
  /**
   * Error message from a recovered cluster that does not know this node. Cleared by the next
   * session.
   */
  #refusal: string | undefined;
  /** Managers from {@link SessionClient.seek} that have not been tried yet. */
  #sought: string[] = [];
  #loop: Promise<void> = Promise.resolve();

  /**
   * @param managers - Addresses (`host:port`) through which the node joined. A session provides the
   *   current list.
   */
  constructor(deps: SessionClientDeps, managers: readonly string[]) {
    this.#deps = deps;
    this.clock = new ClockOffset(deps.log);
    this.#managers = managers;
    this.#joinedBy = [...(deps.followed?.()?.managers ?? []), ...managers];
  }

  /** Latest assignments from the leader. The node may not have applied them yet. */
  get assignments(): AssignmentSet | undefined {
    return this.#current;
  }

  /** True once the leader has accepted a report in the current session. */
  get hasReported(): boolean {
    return this.#connected !== undefined && this.#reportedTo === this.#connected;
  }

  /** True until the recovered cluster that this node follows has sent assignments. */
  get isOutdated(): boolean {
    return isBefore(this.#current?.recovery, this.#deps.followed?.()?.recovery);
  }

  /** True if a recovered cluster has refused this node because its state lacks the node. */
  get isUnknown(): boolean {
    return this.#refusal !== undefined;
  }

  /** Reason why this node has no session. Undefined while a session is open. */
  get failure(): string | undefined {
    return this.#connected === undefined ? (this.#refusal ?? this.#failure) : undefined;
  }

  /**
   * Starts connecting in the background.
   *
   * @param managers - Addresses of the currently known managers.
   */
  start(managers: readonly string[] = this.#managers): void {
    this.#managers = managers;
    this.#loop = this.#run();
  }

  /** Ends the session. Statuses that were not reported yet are lost. */
  async close(): Promise<void> {
    this.#stop.abort();
    clearTimeout(this.#timer);
    await this.#loop;
  }

  /** Queues a task's new status for the next report. */
  taskChanged(status: TaskStatusReport): void {
    this.#changed.set(status.taskId, status);
    this.#reportIn(REPORT_DELAY_MS);
  }

  /**
   * Adds manager addresses, ends the current connection, and tries the new addresses immediately.
   */
  seek(managers: readonly string[]): void {
    this.#joinedBy = managers;
    this.#managers = [...new Set([...managers, ...this.#managers])];
    this.#sought = [...managers];
    this.#attempt?.end.abort();
    this.#wake.abort();
  }

  /**
   * Ends the session if its manager has moved to another address, because the old connection would
   * only time out.
   */
  managersMoved(): void {
    if (this.#attempt === undefined) return;
    const { manager, end } = this.#attempt;
    const located = this.#deps.locate?.([manager]) ?? [manager];
    if (located[0] !== manager) end.abort();
  }

  /** Schedules a report of the gossip keys in use. */
  gossipKeysChanged(): void {
    this.#hasPendingChanges = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Schedules a report of the state of this host's manager. */
  managerChanged(): void {
    this.#hasPendingChanges = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Schedules a report of the node's description. */
  descriptionChanged(): void {
    this.#hasNewDescription = true;
    this.#hasPendingChanges = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Schedules a report of the discovered containers. */
  labelsChanged(): void {
    this.#hasOtherLabels = true;
    this.#hasPendingChanges = true;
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
      // A long-lived session resets the backoff.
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

  /** Waits before the next connection attempt, unless there are new managers to try. */
  async #backOff(backoffMs: number): Promise<void> {
    if (this.#sought.length > 0) return;
    this.#wake = new AbortController();
    const signal = AbortSignal.any([this.#stop.signal, this.#wake.signal]);
    await pause(backoffMs * (0.5 + Math.random() / 2), signal);
  }

  /**
   * Returns the managers to try. Includes the join addresses, which may be obsolete, only after all
   * other managers have failed.
   */
  #candidates(failures: number): readonly string[] {
    const managers = this.#deps.locate?.(this.#managers) ?? this.#managers;
    return failures < managers.length ? managers : [...new Set([...managers, ...this.#joinedBy])];
  }

  async #serve(manager: string): Promise<void> {
    const { trust, log, taskLog } = this.#deps;
    const client = new ManagerClient(manager, trust);
    const logAnswers = new LogAnswers({ client, log, taskLog });
    const silence = new AbortController();
    this.#attempt = { manager, end: silence };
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

  /**
   * Rejects a manager whose cluster state predates the recovery that this node follows.
   *
   * @throws {Error} if the manager is outdated
   */
  #requireLatest(recovery: Recovery | undefined, manager: string): void {
    const known = this.#deps.followed?.()?.recovery;
    if (known === undefined || !isBefore(recovery, known)) return;
    throw new Error(
      `The manager at ${manager} manages the cluster as it was before it was ${describeRecovery(known)}`,
    );
  }

  /**
   * Checks whether a manager refused this node because the cluster removed the node, and ends the
   * session if so. A restored cluster does not know nodes that joined after the backup. Such a node
   * keeps its tasks until an operator rejoins it.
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

  /**
   * Asks a manager that does not know this node for the cause. Returns true for a removal, and
   * false for a recovery or an unknown cause.
   */
  async #confirmsRemoval(manager: string): Promise<boolean> {
    const { trust, followed, assignedRecovery, events, log } = this.#deps;
    let side: ClusterSide;
    try {
      side = await readSide(manager, trust);
    } catch (error) {
      // Older managers lack this route, so their refusal counts as a cluster without a recovery.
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

  /** Converts the timestamps of task statuses to the leader's clock, which users see. */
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
      this.#hasPendingChanges = true;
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
    this.#hasPendingChanges = false;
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
      this.#full = true; // The next report is a full one, so that no change is lost.
      this.#deps.log.warn({ error: String(error) }, 'status report failed');
    }
    if (this.#changed.size > 0 || this.#hasPendingChanges) this.#reportIn(REPORT_DELAY_MS);
    else this.#reportIn(this.#heartbeatMs);
  }
}
