import { backoffMs } from '../../core/backoff.ts';
import { errorText } from '../../core/error-text.ts';
import type { Scope } from '../../core/scope.ts';
import { HttpError, UNAUTHORIZED } from '../../io/http-client.ts';
import { ManagerClient, type ManagerTrust } from '../../io/manager-client.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import type { GossipKeysReport } from '../../protocol/gossip-protocol.ts';
import type { LoadReport } from '../../protocol/load-protocol.ts';
import {
  type ClusterSide,
  describeRecovery,
  isBefore,
  type RecoveredSide,
  type Recovery,
} from '../../protocol/recovery.ts';
import type { ReportedManagerState } from '../../protocol/reported-states.ts';
import type {
  AdvertisedAddress,
  AssignmentSet,
  DiscoveredContainer,
  LabelRefusal,
  NodeDescription,
  RulesReport,
  SessionMessage,
  StatusReport,
  TaskStatusReport,
} from '../../protocol/session-protocol.ts';
import { pause } from '../common/pause.ts';
import { applyChange } from './assignment-changes.ts';
import { ClockOffset, clockFault } from './clock-offset.ts';
import { LogAnswers, type ReadTaskLog } from './log-answers.ts';
import { isRefusal } from './manager-requests.ts';
import { readSide } from './recovery-watch.ts';

/** Minimum and maximum reconnection backoff, as in Swarm's agent (swarmkit `agent/agent.go`). */
const BACKOFF_MS_MIN = 100;
const BACKOFF_MS_MAX = 8_000;
/**
 * Delay before a node reports a status change to the leader, so that a burst of changes becomes one
 * report.
 */
const REPORT_DELAY_MS = 20;
/** Default interval between a node's heartbeats, used until the leader sets another interval. */
const HEARTBEAT_MS_DEFAULT = 5_000;
/**
 * Maximum number of heartbeat intervals without a message from the leader before the node
 * reconnects. The leader pings once per interval.
 */
const SILENT_HEARTBEATS_MAX = 3;

/** Callbacks through which a node learns of events on its connection to the leader. */
export interface SessionEvents {
  /**
   * Called with all of the node's assigned tasks, networks and services after every update from the
   * leader.
   */
  readonly assigned: (assignments: AssignmentSet) => void;
  /**
   * Called with the manager's address when the node connects, and with undefined when it
   * disconnects.
   */
  readonly connected: (manager: string | undefined) => void;
  /** Called when the cluster has removed this node. */
  readonly removed: () => void;
  /** Called when a manager reports that its cluster has been recovered. */
  readonly recovered?: (side: RecoveredSide) => void;
  /**
   * Called with the leader's reasons for rejecting containers that tried to join a service by
   * `weft.*` labels.
   */
  readonly labelsRefused?: (refusals: readonly LabelRefusal[]) => void;
}

export interface SessionClientDeps {
  /** Returns the node's current certificate and trusted CAs. */
  readonly trust: () => ManagerTrust;
  /** Returns the node's description for the leader. */
  readonly description: () => NodeDescription;
  readonly scope: Scope;
  readonly events: SessionEvents;
  /**
   * Returns the IP address that the node advertises. Without this callback, the leader keeps the
   * address that it has recorded.
   */
  readonly advertised?: () => AdvertisedAddress;
  /**
   * Extends a list of manager addresses with the new addresses of managers whose IP address has
   * changed.
   */
  readonly locate?: (managers: readonly string[]) => readonly string[];
  /**
   * Returns the statuses of all tasks of this node, for the first report after connecting to the
   * leader.
   */
  readonly allStatuses: () => readonly TaskStatusReport[];
  readonly portConflicts: () => StatusReport['portConflicts'];
  readonly gossipKeys: () => GossipKeysReport;
  /** Returns the traffic rules that are in force on this node. */
  readonly rules?: () => RulesReport;
  /**
   * Returns the IDs of this node's IP address leases, for the first report after connecting.
   * Returns undefined if this node uses no leases.
   */
  readonly leases?: () => readonly string[] | undefined;
  /**
   * Returns this node's containers that join a service by `weft.*` labels. Returns undefined if
   * they are unknown.
   */
  readonly labelled?: () => readonly DiscoveredContainer[] | undefined;
  readonly taskLog: ReadTaskLog;
  /**
   * Returns the status of this host's manager, such as reachable or locked, for reports to the
   * leader.
   */
  readonly managerState?: () => ReportedManagerState;
  /**
   * Returns the last cluster recovery that this node accepted. The node rejects managers whose
   * state predates that recovery.
   */
  readonly followed?: () => RecoveredSide | undefined;
  /**
   * Returns the cluster recovery (`--force-new-cluster` or `--restore`) recorded in this node's
   * current task assignments, if any.
   */
  readonly assignedRecovery?: () => Recovery | undefined;
}

/**
 * Control connection of a node to the leader, through any reachable manager. Receives task
 * assignments and reports task statuses. Reconnects until a manager responds, while the node keeps
 * its last assignments.
 */
export class SessionClient {
  readonly clock: ClockOffset;
  readonly #deps: SessionClientDeps;
  readonly #scope: Scope;
  /** Controller that cuts short the backoff between two attempts to connect to a manager. */
  #wake = new AbortController();
  #managers: readonly string[];
  /**
   * Manager addresses (`host:port`) through which the node joined. Host names among them still work
   * after all IP addresses change.
   */
  #joinedBy: readonly string[];
  #connected: ManagerClient | undefined;
  #reportedTo: ManagerClient | undefined;
  /**
   * Manager to which the node is connected or connecting, and the controller that ends that
   * connection.
   */
  #attempt: { readonly manager: string; readonly end: AbortController } | undefined;
  #current: AssignmentSet | undefined;
  #heartbeatMs = HEARTBEAT_MS_DEFAULT;
  #cancelReport = (): void => {};
  /**
   * Latest status of each task that changed since the last report to the leader. The map is BOUNDED
   * by the number of tasks on this node.
   */
  readonly #changed = new Map<string, TaskStatusReport>();
  #full = true;
  /** True if a change other than a task status must be reported to the leader soon. */
  #hasPendingChanges = false;
  /** True if the node's description has changed since the last report to the leader. */
  #hasNewDescription = false;
  #hasOtherLabels = false;
  /** Reason why the last attempt to connect to a manager failed. */
  #failure: string | undefined;
  /**
   * Error message for a node that is missing from the cluster state after a recovery. Cleared by
   * the next successful connection.
   */
  #refusal: string | undefined;
  /** Manager addresses that {@link SessionClient.seek} added and the node has not tried yet. */
  #sought: string[] = [];

  /**
   * @param managers - Manager addresses (`host:port`) through which the node joined the cluster.
   *   The leader sends the current list after each connect.
   */
  constructor(deps: SessionClientDeps, managers: readonly string[]) {
    this.#deps = deps;
    this.#scope = deps.scope.child();
    this.clock = new ClockOffset(deps.scope.log);
    this.#managers = managers;
    this.#joinedBy = [...(deps.followed?.()?.managers ?? []), ...managers];
  }

  /**
   * Tasks, networks and services that the leader last assigned. The node may not have applied them
   * yet.
   */
  get assignments(): AssignmentSet | undefined {
    return this.#current;
  }

  /** True once the leader has accepted a status report on the current connection. */
  get hasReported(): boolean {
    return this.#connected !== undefined && this.#reportedTo === this.#connected;
  }

  /**
   * True if this node knows of a cluster recovery but has received no assignments from the
   * recovered cluster yet.
   */
  get isOutdated(): boolean {
    return isBefore(this.#current?.recovery, this.#deps.followed?.()?.recovery);
  }

  /**
   * True if the managers refuse this node because it is missing from the cluster state after a
   * recovery.
   */
  get isUnknown(): boolean {
    return this.#refusal !== undefined;
  }

  /** Reason why this node is not connected to the leader. Undefined while it is connected. */
  get failure(): string | undefined {
    return this.#connected === undefined ? (this.#refusal ?? this.#failure) : undefined;
  }

  /**
   * Starts connecting to the leader in the background.
   *
   * @param managers - Addresses of the currently known managers.
   */
  start(managers: readonly string[] = this.#managers): void {
    this.#managers = managers;
    const running = this.#run();
    this.#scope.defer(() => running);
  }

  /** Disconnects from the leader. Task statuses that were not reported yet are lost. */
  async close(): Promise<void> {
    await this.#scope.close();
  }

  /**
   * Sends a load report to the leader.
   *
   * @throws {Error} if the node has no session, or the request fails
   */
  async reportLoad(report: LoadReport): Promise<void> {
    if (this.#connected === undefined) throw new Error('No manager is connected');
    await this.#connected.reportLoad(report);
  }

  /** Queues a task's new status for the next report to the leader. */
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
   * Disconnects if the connected manager's IP address has changed, because the old connection would
   * only time out.
   */
  managersMoved(): void {
    if (this.#attempt === undefined) return;
    const { manager, end } = this.#attempt;
    const located = this.#deps.locate?.([manager]) ?? [manager];
    if (located[0] !== manager) end.abort();
  }

  /** Reports soon, because the gossip keys, the rules in force or the manager's state changed. */
  stateChanged(): void {
    this.#hasPendingChanges = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Schedules a report to the leader of the node's changed description. */
  descriptionChanged(): void {
    this.#hasNewDescription = true;
    this.stateChanged();
  }

  /** Schedules a report to the leader of the containers that join a service by `weft.*` labels. */
  labelsChanged(): void {
    this.#hasOtherLabels = true;
    this.stateChanged();
  }

  async #run(): Promise<void> {
    let pauses = 0;
    let failures = 0;
    for (let turn = 0; !this.#scope.isClosed; turn += 1) {
      const managers = this.#candidates(failures);
      const manager = this.#sought.shift() ?? managers[turn % managers.length] ?? '';
      const startedAt = performance.now();
      try {
        await this.#serve(manager);
      } catch (error) {
        if (await this.#isRemoved(error, manager)) return;
        if (this.#scope.isClosed) return;
        await this.#failed(error, manager);
      } finally {
        failures = this.#connected === undefined ? failures + 1 : 0;
        this.#disconnected();
      }
      // A long-lived connection to a manager resets the reconnection backoff.
      if (performance.now() - startedAt > BACKOFF_MS_MAX) pauses = 0;
      pauses += 1;
      await this.#backOff(backoffMs([BACKOFF_MS_MIN, BACKOFF_MS_MAX], pauses));
      if (this.#sought.length > 0) pauses = 0;
    }
  }

  async #failed(error: unknown, manager: string): Promise<void> {
    const clock = await clockFault(error, manager);
    this.#failure = clock ?? errorText(error);
    this.#scope.log.warn({ manager, error: clock ?? String(error) }, 'session ended');
  }

  /** Waits before the next connection attempt, unless there are new managers to try. */
  async #backOff(backoffMs: number): Promise<void> {
    if (this.#sought.length > 0) return;
    this.#wake = new AbortController();
    const signal = AbortSignal.any([this.#scope.signal, this.#wake.signal]);
    await pause(backoffMs * (0.5 + Math.random() / 2), signal);
  }

  /**
   * Returns the manager addresses to try. Adds the addresses used for joining, which may be
   * obsolete, only after all others have failed.
   */
  #candidates(failures: number): readonly string[] {
    const managers = this.#deps.locate?.(this.#managers) ?? this.#managers;
    return failures < managers.length ? managers : [...new Set([...managers, ...this.#joinedBy])];
  }

  async #serve(manager: string): Promise<void> {
    const { trust, taskLog } = this.#deps;
    const client = new ManagerClient(manager, trust);
    const logAnswers = new LogAnswers({ client, log: this.#scope.log, taskLog });
    const silence = new AbortController();
    this.#attempt = { manager, end: silence };
    const signal = AbortSignal.any([this.#scope.signal, silence.signal]);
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
        void this.close();
        this.#deps.events.removed();
        return 'removed';
      case 'superseded':
        this.#scope.log.error({}, 'another agent has taken over this node: is it started twice?');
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
   * Rejects a manager whose cluster state predates the last cluster recovery that this node
   * accepted.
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
   * Checks whether a manager's 401 response means that this node was removed from the cluster. If
   * so, stops reconnecting.
   *
   * A restored cluster also responds with 401 to nodes that joined after the backup. Such a node
   * keeps its tasks until an operator rejoins it.
   */
  async #isRemoved(error: unknown, manager: string): Promise<boolean> {
    if (!(error instanceof HttpError) || error.detail.code !== 'STATUS') return false;
    if (error.detail.status !== UNAUTHORIZED || this.#scope.isClosed) return false;
    if (!(await this.#confirmsRemoval(manager))) return false;
    void this.close();
    this.#scope.log.error({ error: error.message }, 'the cluster does not know this node any more');
    this.#deps.events.removed();
    return true;
  }

  /**
   * Asks a manager why it does not know this node. Returns true if the node was removed, and false
   * after a cluster recovery or for an unknown cause.
   */
  async #confirmsRemoval(manager: string): Promise<boolean> {
    const { trust, followed, assignedRecovery, events } = this.#deps;
    let side: ClusterSide;
    try {
      side = await readSide(manager, trust);
    } catch (error) {
      // Older managers lack the `/weft/v1/recovery` route, so treat their 4xx response as "never
      // recovered".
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
    if (!this.isUnknown) this.#scope.log.error({}, refusal);
    this.#refusal = refusal;
    return false;
  }

  #disconnected(): void {
    this.#cancelReport();
    if (this.#connected === undefined) return;
    this.#connected = undefined;
    this.#deps.events.connected(undefined);
  }

  #reportIn(delayMs: number): void {
    if (this.#connected === undefined) return;
    this.#cancelReport();
    this.#cancelReport = this.#scope.after(delayMs, () => void this.#report());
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
        ...(this.#deps.rules && { rules: this.#deps.rules() }),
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
      this.#full = true; // After a failed status report, the next report includes every task, so that no change is lost.
      this.#scope.log.warn({ error: String(error) }, 'status report failed');
    }
    if (this.#changed.size > 0 || this.#hasPendingChanges) this.#reportIn(REPORT_DELAY_MS);
    else this.#reportIn(this.#heartbeatMs);
  }
}
