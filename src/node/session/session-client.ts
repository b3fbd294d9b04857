import { backoffMs } from '../../core/backoff.ts';
import { errorText } from '../../core/coded-error.ts';
import { splitHostPort } from '../../core/net/ip.ts';
import type { Scope } from '../../core/scope.ts';
import { HttpError, UNAUTHORIZED } from '../../io/http/http-client.ts';
import type { Caller } from '../../io/pki/tls-options.ts';
import { SYSTEM_CLOCK } from '../../io/system.ts';
import { applyChange } from '../../protocol/assignment-changes.ts';
import type { GossipKeysReport } from '../../protocol/gossip-protocol.ts';
import type { LoadReport } from '../../protocol/load-protocol.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import { PEER_ROUTES } from '../../protocol/peer-routes.ts';
import {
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
  FeatureMessage,
  LabelRefusal,
  LogSessionMessage,
  NodeDescription,
  RevisionReport,
  SessionMessage,
  StatusReport,
  TaskStatusReport,
} from '../../protocol/session-protocol.ts';
import { pause } from '../common/pause.ts';
import { ClockOffset, clockFault } from './clock-offset.ts';
import type { IdentityClaim } from './identity-claim.ts';
import { LogAnswers, type ReadTaskLog } from './log-answers.ts';
import { ManagerClient } from './manager-client.ts';
import { askStanding, unknownAdvice } from './node-standing.ts';

/** HTTP status of a report for which the leader has no session. */
const NO_SESSION_STATUS = 409;
/** Minimum and maximum reconnection backoff, as in Swarm's agent (swarmkit `agent/agent.go`). */
const BACKOFF_MS_MIN = 100;
const BACKOFF_MS_MAX = 8_000;
/** Delay of a report, so that a burst of changes becomes one report. */
const REPORT_DELAY_MS = 20;
/** Default interval between a node's heartbeats, used until the leader sets another interval. */
const HEARTBEAT_MS_DEFAULT = 5_000;
/** Maximum number of silent intervals before a reconnect. The leader pings once in each. */
const SILENT_HEARTBEATS_MAX = 3;

type AcceptedMessage = Exclude<SessionMessage, LogSessionMessage>;

export interface SessionEvents {
  /** Called with the complete assignments after every update. */
  readonly assigned: (assignments: AssignmentSet) => void;
  /** Called with the manager's address, and with undefined after a disconnect. */
  readonly connected: (manager: string | undefined) => void;
  readonly removed: () => void;
  /** Called when a manager reports that its cluster has been recovered. */
  readonly recovered?: (side: RecoveredSide) => void;
  /** Called with the leader's reasons for rejecting the `weft.*` labels of containers. */
  readonly labelsRefused?: (refusals: readonly LabelRefusal[]) => void;
  /** Called with each message that the session itself does not know. */
  readonly requested?: (message: FeatureMessage) => void;
}

export interface SessionClientDeps {
  readonly trust: () => Caller;
  readonly description: () => NodeDescription;
  readonly scope: Scope;
  readonly events: SessionEvents;
  /** Without this, the session replaces that of any other host. */
  readonly claim?: IdentityClaim;
  /** Without this, the leader keeps the address that it has recorded. */
  readonly advertised?: () => AdvertisedAddress;
  /** Adds the new addresses of managers that have moved. */
  readonly locate?: (managers: readonly string[]) => readonly string[];
  /** Returns the statuses of all tasks, for the first report of a session. */
  readonly allStatuses: () => readonly TaskStatusReport[];
  readonly portConflicts: () => StatusReport['portConflicts'];
  readonly gossipKeys: () => GossipKeysReport;
  readonly revision?: () => RevisionReport;
  /** Returns the IDs of the address leases, if used, for the first report of a session. */
  readonly leases?: () => readonly string[] | undefined;
  /** Returns the containers that join a service by labels, or undefined while unknown. */
  readonly labelled?: () => readonly DiscoveredContainer[] | undefined;
  /** Returns the node's volumes, which accompany each description. */
  readonly volumes?: () => StatusReport['volumes'];
  readonly taskLog: ReadTaskLog;
  readonly managerState?: () => ReportedManagerState;
  /** Returns the last accepted recovery. Managers whose state predates it are rejected. */
  readonly followed?: () => RecoveredSide | undefined;
  /** Returns the recovery that this node's current assignments record. */
  readonly assignedRecovery?: () => Recovery | undefined;
}

/**
 * Connection to the leader through any manager, for assignments and task statuses. Reconnects until
 * a manager responds, while the node keeps its last assignments.
 */
export class SessionClient {
  readonly clock: ClockOffset;
  readonly #deps: SessionClientDeps;
  readonly #scope: Scope;
  /** Controller that cuts short the backoff between two attempts to connect to a manager. */
  #wake = new AbortController();
  #managers: readonly string[];
  /** Addresses of the join. Host names among them still work after all IP addresses change. */
  #joinedBy: readonly string[];
  #connected: ManagerClient | undefined;
  #reportedTo: ManagerClient | undefined;
  /** Connection whose report has no answer yet. A second report could overtake that one. */
  #reportingTo: ManagerClient | undefined;
  /** Current connection or attempt. */
  #attempt: { readonly manager: string; readonly end: AbortController } | undefined;
  #current: AssignmentSet | undefined;
  #heartbeatMs = HEARTBEAT_MS_DEFAULT;
  #cancelReport = (): void => {};
  /** Statuses since the last report. BOUNDED by the tasks of this node. */
  readonly #changed = new Map<string, TaskStatusReport>();
  #full = true;
  /** Number of the last liveness check on the current connection. */
  #livenessCheck: number | undefined;
  /** True if a change other than a task status must be reported to the leader soon. */
  #hasPendingChanges = false;
  #hasNewDescription = false;
  #hasOtherLabels = false;
  #failure: string | undefined;
  /** Error for a node that the cluster's state lacks. The next session clears it. */
  #refusal: string | undefined;
  /** Manager addresses that {@link SessionClient.seek} added and the node has not tried yet. */
  #sought: string[] = [];

  /** @param managers - `host:port` of the join. Each session brings the current list. */
  constructor(deps: SessionClientDeps, managers: readonly string[]) {
    this.#deps = deps;
    this.#scope = deps.scope.child();
    this.clock = new ClockOffset(deps.scope.log);
    this.#managers = managers;
    this.#joinedBy = [...(deps.followed?.()?.managers ?? []), ...managers];
  }

  /** Latest assignments, which the node may not have applied yet. */
  get assignments(): AssignmentSet | undefined {
    return this.#current;
  }

  /** True once the leader has accepted a status report on the current connection. */
  get hasReported(): boolean {
    return this.#connected !== undefined && this.#reportedTo === this.#connected;
  }

  /** True if no change of the description waits for a report, and no report for its answer. */
  get isDescribed(): boolean {
    return !this.#hasNewDescription && this.#reportingTo !== this.#connected;
  }

  /** True if this node knows of a recovery, but has no assignments from after it. */
  get isOutdated(): boolean {
    return isBefore(this.#current?.recovery, this.#deps.followed?.()?.recovery);
  }

  /** True if the managers refuse this node, because their state lacks it. */
  get isUnknown(): boolean {
    return this.#refusal !== undefined;
  }

  /** Reason why this node is not connected to the leader. Undefined while it is connected. */
  get failure(): string | undefined {
    if (this.#connected !== undefined) return undefined;
    return this.#deps.claim?.refusal ?? this.#refusal ?? this.#failure;
  }

  start(managers: readonly string[] = this.#managers): void {
    this.#managers = managers;
    const running = this.#run();
    this.#scope.defer(() => running);
  }

  /** Disconnects from the leader. Task statuses that were not reported yet are lost. */
  async close(): Promise<void> {
    await this.#scope.close();
  }

  /** @throws {Error} if the node has no session, or the request fails */
  async reportLoad(report: LoadReport): Promise<void> {
    if (this.#connected === undefined) throw new Error('No manager is connected');
    await this.#connected.call(PEER_ROUTES.LoadReport, { body: report });
  }

  taskChanged(status: TaskStatusReport): void {
    this.#changed.set(status.taskId, status);
    this.#reportIn(REPORT_DELAY_MS);
  }

  /** Adds manager addresses, ends the connection, and tries them at once. */
  seek(managers: readonly string[]): void {
    this.#joinedBy = managers;
    this.#managers = [...new Set([...managers, ...this.#managers])];
    this.#sought = [...managers];
    this.#attempt?.end.abort();
    this.#wake.abort();
  }

  /** Disconnects from a manager that has moved, because the connection would only time out. */
  managersMoved(): void {
    if (this.#attempt === undefined) return;
    const { manager, end } = this.#attempt;
    const located = this.#deps.locate?.([manager]) ?? [manager];
    if (located[0] !== manager) end.abort();
  }

  /** Connects again at once if the manager has this advertised address, whose route has changed. */
  rerouted(address: string): void {
    const manager = this.#attempt?.manager;
    if (manager === undefined || splitHostPort(manager, MANAGER_PORT).host !== address) return;
    this.#sought.push(manager);
    this.#attempt?.end.abort();
    this.#wake.abort();
  }

  /** Reports soon, because the gossip keys, the applied revision or the manager's state changed. */
  stateChanged(): void {
    this.#hasPendingChanges = true;
    this.#reportIn(REPORT_DELAY_MS);
  }

  descriptionChanged(): void {
    this.#hasNewDescription = true;
    this.stateChanged();
  }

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
    this.#deps.claim?.failed(error);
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

  /** Adds the addresses of the join, which may be obsolete, only after all others failed. */
  #candidates(failures: number): readonly string[] {
    const managers = this.#deps.locate?.(this.#managers) ?? this.#managers;
    return failures < managers.length ? managers : [...new Set([...managers, ...this.#joinedBy])];
  }

  async #serve(manager: string): Promise<void> {
    const { trust, taskLog, claim } = this.#deps;
    const client = new ManagerClient(manager, trust);
    if (claim?.refusal) {
      const reminder = { body: claim.claimant, signal: this.#scope.signal };
      return await client.call(PEER_ROUTES.CloneReport, reminder);
    }
    const logAnswers = new LogAnswers({ client, log: this.#scope.log, taskLog });
    const silence = new AbortController();
    this.#attempt = { manager, end: silence };
    const signal = AbortSignal.any([this.#scope.signal, silence.signal]);
    let cancelWatch = (): void => {};
    // The answer to a report can bring a longer interval, so an expired timer checks again.
    const listen = (heardMs = this.#scope.clock.nowMs()): void => {
      cancelWatch();
      const dueMs = heardMs + SILENT_HEARTBEATS_MAX * this.#heartbeatMs;
      if (dueMs <= this.#scope.clock.nowMs()) silence.abort();
      else cancelWatch = this.#scope.at(dueMs, () => listen(heardMs));
    };
    listen();
    try {
      for await (const message of client.session(signal, claim?.claimant)) {
        listen();
        if (message.kind === 'logs' || message.kind === 'endLogs') logAnswers.receive(message);
        else if (this.#accept(message, manager, client) === 'removed') return;
      }
    } finally {
      logAnswers.close();
      cancelWatch();
    }
  }

  #accept(message: AcceptedMessage, manager: string, client: ManagerClient): 'removed' | undefined {
    if (message.kind === 'complete') this.#requireLatest(message.assignments.recovery, manager);
    if (message.kind === 'change')
      this.#requireLatest(message.change.recovery ?? this.#current?.recovery, manager);
    if (this.#connected !== client) {
      this.#connected = client;
      this.#failure = undefined;
      this.#refusal = undefined;
      this.#full = true;
      this.#livenessCheck = undefined;
      this.#deps.claim?.release();
      this.#deps.events.connected(manager);
      this.#reportIn(0);
    }
    return this.#receive(message);
  }

  #receive(message: AcceptedMessage): 'removed' | undefined {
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
      case 'rollCall':
        this.#livenessCheck = message.number;
        this.stateChanged();
        return undefined;
      case 'superseded':
        this.#scope.log.error({}, 'another agent has taken over this node: is it started twice?');
        return undefined;
      case 'ping':
        return undefined;
      default:
        this.#deps.events.requested?.(message);
        return undefined;
    }
    const { managers, recovery } = this.#current;
    this.#managers = managers;
    if (recovery !== undefined) this.#deps.events.recovered?.({ recovery, managers });
    this.#deps.events.assigned(this.#current);
    return undefined;
  }

  /** Throws for a manager whose state predates the last accepted recovery. */
  #requireLatest(recovery: Recovery | undefined, manager: string): void {
    const known = this.#deps.followed?.()?.recovery;
    if (known === undefined || !isBefore(recovery, known)) return;
    throw new Error(
      `The manager at ${manager} manages the cluster as it was before it was ${describeRecovery(known)}`,
    );
  }

  /**
   * Stops reconnecting if a 401 means that this node was removed. A manager from a backup or a
   * snapshot also sends 401 to the nodes that joined later. Those keep their identity and tasks.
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

  /** Asks why a manager refuses this node. True only if the manager knows of its removal. */
  async #confirmsRemoval(manager: string): Promise<boolean> {
    const { trust, followed, assignedRecovery, events } = this.#deps;
    const side = await askStanding(manager, trust, assignedRecovery?.());
    // The host may have left and joined again meanwhile.
    if (this.#scope.isClosed) return false;
    if (side === undefined || isBefore(side.recovery, followed?.()?.recovery)) return false;
    const { recovery, managers, standing } = side;
    if (recovery !== undefined) events.recovered?.({ recovery, managers });
    if (standing !== 'unknown') return standing === 'removed';
    const refusal = unknownAdvice(manager, recovery, assignedRecovery?.());
    if (!this.isUnknown) this.#scope.log.error({ refusal }, 'the managers do not know this node');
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
    if (this.#connected === undefined || this.#connected === this.#reportingTo) return;
    this.#cancelReport();
    this.#cancelReport = this.#scope.after(delayMs, () => void this.#report());
  }

  #described(): Pick<StatusReport, 'description' | 'advertised' | 'volumes'> {
    const description = this.#deps.description();
    const advertised = this.#deps.advertised?.();
    const volumes = this.#deps.volumes?.();
    return { description, ...(advertised && { advertised }), ...(volumes && { volumes }) };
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
    this.#reportingTo = client;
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
    const sentAtMs = SYSTEM_CLOCK.nowMs();
    try {
      const response = await client.report({
        ...this.#onLeaderClock(tasks),
        ...(managerState !== undefined && { managerState }),
        ...(this.#livenessCheck !== undefined && { rollCall: this.#livenessCheck }),
        portConflicts: this.#deps.portConflicts(),
        gossipKeys: this.#deps.gossipKeys(),
        ...(this.#deps.revision && { rules: this.#deps.revision() }),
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
      // The session's end has not arrived, for example because a router has lost its mapping.
      const detail = error instanceof HttpError ? error.detail : undefined;
      const isOver = detail?.code === 'STATUS' && detail.status === NO_SESSION_STATUS;
      if (isOver && this.#connected === client) this.#attempt?.end.abort();
    }
    if (this.#connected !== client) return;
    this.#reportingTo = undefined;
    // The round trip counts toward the interval, but a slow leader still gets a pause.
    const tookMs = Math.min(SYSTEM_CLOCK.nowMs() - sentAtMs, this.#heartbeatMs / 4);
    if (this.#changed.size > 0 || this.#hasPendingChanges) this.#reportIn(REPORT_DELAY_MS);
    else this.#reportIn(this.#heartbeatMs - tookMs);
  }
}
