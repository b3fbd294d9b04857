import type { CancelSchedule } from '../../core/capabilities.ts';
import type { Peer } from '../../pki/node-identity.ts';
import { ManagerError, nodeRemoved } from '../../protocol/http/manager-error.ts';
import type {
  JoinRequest,
  JoinResponse,
  LogSessionMessage,
  RestartNotice,
  SessionMessage,
  StatusReport,
  StatusResponse,
} from '../../protocol/session-protocol.ts';
import { releaseNode, setNodeState } from '../objects/nodes.ts';
import { RuleConfirmations } from '../parts/access/rule-confirmations.ts';
import { clusterOf, heartbeatMsOf } from '../state/cluster.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import { WriteBatcher } from '../state/write-batcher.ts';
import { Admission, type AdmissionDeps } from './admission.ts';
import { AssignmentBuilder, type Assignments, changeBetween, completeSet } from './assignments.ts';
import { LeaseRequests } from './lease-requests.ts';
import { NodeMonitor, type NodeMonitorDeps } from './node-monitor.ts';
import { applyReport, applyRestart, hasChanges } from './status-reports.ts';

/**
 * Delay for batching cluster state changes into one assignment update to each node (swarmkit: 100
 * ms).
 */
const ASSIGNMENT_BATCH_MS = 50;
/**
 * Maximum jitter subtracted from the heartbeat interval, so that nodes do not report in lockstep.
 */
const HEARTBEAT_EPSILON_MS = 500;

/**
 * Maximum number of messages that the leader queues for a slow node. Further updates are merged
 * into one message until the node catches up.
 */
const QUEUED_MESSAGES_MAX = 4;

/**
 * Maximum number of extra messages that the leader queues for a slow node to request or cancel task
 * logs. Allows one message per concurrent log request.
 */
const LOG_MESSAGES_MAX = 500;

export interface DispatcherDeps
  extends AdmissionDeps,
    Pick<NodeMonitorDeps, 'schedule' | 'probeHost'> {
  /** Returns the `host:port` of every manager. */
  readonly managers: () => readonly string[];
  /** Reports the end of a node's session, whatever the cause. */
  readonly onSessionEnd: (nodeId: string) => void;
}

interface QueuedReport {
  readonly nodeId: string;
  readonly report: StatusReport;
}

/**
 * Leader's side of the node sessions, like swarmkit's dispatcher. Sends assignments, stores status
 * reports and monitors the nodes. session-protocol.ts defines the messages.
 */
export class Dispatcher {
  /** Admission and authentication of nodes. */
  readonly admission: Admission;
  /** Handler of the nodes' requests for address leases. */
  readonly leases: LeaseRequests;
  readonly rules: RuleConfirmations;
  readonly #deps: DispatcherDeps;
  readonly #builder: AssignmentBuilder;
  readonly #monitor: NodeMonitor;
  /** Open sessions by node ID. The map is BOUNDED by the nodes of the cluster. */
  readonly #sessions = new Map<string, Session>();
  readonly #reports: WriteBatcher<QueuedReport>;
  readonly #cancels = new Map<'update' | 'ping', CancelSchedule>();
  #endSubscription: (() => void) | undefined;
  #stopped = false;
  /** Interval between the leader's keepalive pings to the nodes, as currently scheduled. */
  #pingMs = 0;

  constructor(deps: DispatcherDeps) {
    this.#deps = deps;
    this.admission = new Admission(deps);
    this.leases = new LeaseRequests(deps);
    this.rules = new RuleConfirmations(deps.state);
    this.#builder = new AssignmentBuilder(deps.state, deps.managers);
    this.#monitor = new NodeMonitor({
      ...deps,
      onLost: (nodeId, isRemoved) => this.#drop(nodeId)?.end(isRemoved ? 'removed' : undefined),
    });
    this.#reports = new WriteBatcher((reports) =>
      deps.writer.write((draft) => {
        const nowMs = deps.clock.epochMs();
        for (const { nodeId, report } of reports) {
          applyReport(draft, nodeId, report, { nowMs, claimed: this.leases.claimedBy(nodeId) });
          this.#monitor.applyVerdict(draft, nodeId);
        }
      }),
    );
  }

  /** Starts the dispatcher's timers and waits for the known nodes to reconnect. */
  start(): void {
    this.#monitor.start();
    this.#endSubscription = this.#deps.state.subscribe(() => this.#stateChanged());
    this.#planPing();
  }

  /** Closes all sessions. The nodes keep running their tasks and look for another manager. */
  stop(): void {
    this.#stopped = true;
    this.#endSubscription?.();
    this.#monitor.stop();
    for (const cancel of this.#cancels.values()) cancel();
    for (const session of this.#sessions.values()) session.end();
    this.#sessions.clear();
  }

  /**
   * Adds a node to the cluster (see {@link Admission.join}) and starts the timeout for its first
   * session.
   */
  async join(request: JoinRequest, peer?: Peer, nodeId?: string): Promise<JoinResponse> {
    const joined = await this.admission.join(request, peer, nodeId);
    this.#monitor.liveness.expect(joined.nodeId, this.#deps.clock.nowMs(), { isUnknown: true });
    this.#monitor.check();
    return joined;
  }

  /**
   * Opens a node's session and marks the node as ready. Closes the node's previous session, if any.
   */
  async openSession(nodeId: string, request?: AbortSignal): Promise<ReadableStream<Uint8Array>> {
    const { state, writer, clock } = this.#deps;
    // Count the session request as a heartbeat now, so that the node cannot time out during a slow
    // store write.
    this.#monitor.liveness.recordSession(nodeId, clock.nowMs());
    this.#monitor.check();
    const node = await writer.write((draft) => {
      const known = draft.find('nodes', nodeId);
      if (known === undefined || known.hasLeft === true) throw nodeRemoved();
      setNodeState(draft, known, 'ready', '', clock.epochMs());
      return known;
    });
    // A canceled session request must not replace a newer session that the node has opened since.
    if (this.#stopped || request?.aborted === true) {
      throw new ManagerError({ code: 'UNAVAILABLE' }, 'the session was cancelled before it opened');
    }
    this.#sessions.get(nodeId)?.end('superseded');
    const session = new Session({
      node: () => state.find('nodes', nodeId) ?? node,
      clusterId: clusterOf(state).id,
      assignments: () => ({ ...this.#builder.build(node), rulesRevision: this.rules.revision }),
      onEnd: () => {
        if (this.#sessions.get(nodeId) === session) this.#sessions.delete(nodeId);
        this.leases.sessionEnded(nodeId);
        this.#deps.onSessionEnd(nodeId);
      },
    });
    this.leases.sessionOpened(nodeId);
    this.#sessions.set(nodeId, session);
    this.#monitor.liveness.recordHeartbeat(nodeId, clock.nowMs());
    this.#monitor.check();
    return session.stream;
  }

  /**
   * Stores a node's status report and resolves once the report is durable. Reports that arrive
   * during a write share the next write.
   *
   * @throws {ManagerError} NO_SESSION if the node has no open session
   */
  async report(node: NodeRecord, report: StatusReport): Promise<StatusResponse> {
    if (!this.#sessions.has(node.id)) {
      throw new ManagerError(
        { code: 'NO_SESSION' },
        `node ${node.id} has no session: open one before reporting`,
      );
    }
    this.#monitor.liveness.recordHeartbeat(node.id, this.#deps.clock.nowMs());
    this.rules.record(node.id, report.rules);
    if (hasChanges(this.#deps.state, node, report))
      await this.#reports.add({ nodeId: node.id, report });
    const earlyMs = Math.floor(this.#deps.random.next() * HEARTBEAT_EPSILON_MS);
    const labelRefusals = this.#deps.state.find('labelled', node.id)?.refusals ?? [];
    return {
      heartbeatMs: this.#heartbeatMs - earlyMs,
      nowMs: this.#deps.clock.epochMs(),
      ...(labelRefusals.length === 0 ? {} : { labelRefusals }),
    };
  }

  /**
   * Records that a node's agent exits and will return. Resolves once the record is durable, so that
   * the next leader knows of the restart, too.
   */
  async restart(nodeId: string, notice: RestartNotice): Promise<void> {
    const { writer, clock, log } = this.#deps;
    this.#monitor.liveness.recordRestart(nodeId, clock.nowMs());
    await writer.write((draft) => {
      applyRestart(draft, nodeId, notice, clock.epochMs());
      this.#monitor.applyVerdict(draft, nodeId);
    });
    log.info({ nodeId }, 'node restarts its agent');
  }

  /** Records that a node has left the cluster, and closes its session. */
  async leave(nodeId: string): Promise<void> {
    const { writer, clock, log } = this.#deps;
    await writer.write((draft) => {
      const node = draft.find('nodes', nodeId);
      if (node !== undefined) releaseNode(draft, node, clock.epochMs());
    });
    this.#drop(nodeId)?.end();
    log.info({ nodeId }, 'node left');
  }

  /**
   * Shortens the timeout of a node that gossip reports as failed, from three missed heartbeats to
   * one.
   */
  nodeSuspected(nodeId: string): void {
    this.#monitor.liveness.suspect(nodeId);
    this.#monitor.check();
  }

  /**
   * Sends a node a request for a task's log, or its cancellation. Returns false if the node has no
   * session or the session's queue is full.
   */
  sendLogMessage(nodeId: string, message: LogSessionMessage): boolean {
    return this.#sessions.get(nodeId)?.sendLogMessage(message) ?? false;
  }

  #drop(nodeId: string): Session | undefined {
    const session = this.#sessions.get(nodeId);
    this.#sessions.delete(nodeId);
    this.#monitor.liveness.forget(nodeId);
    return session;
  }

  get #heartbeatMs(): number {
    return heartbeatMsOf(this.#deps.state.get(CLUSTER_KEY));
  }

  #stateChanged(): void {
    this.#planUpdate();
    if (this.#pingMs === this.#heartbeatMs) return;
    // A node would sleep through a shorter heartbeat interval, but reports when it reconnects.
    if (this.#heartbeatMs < this.#pingMs) {
      for (const session of this.#sessions.values()) session.end();
    }
    // Nodes expect the leader's keepalive pings at the new interval, too.
    this.#planPing();
  }

  #planUpdate(): void {
    if (this.#cancels.has('update')) return;
    this.#plan('update', this.#deps.clock.nowMs() + ASSIGNMENT_BATCH_MS, () => {
      this.#monitor.stateChanged();
      for (const session of this.#sessions.values()) session.update();
    });
  }

  #planPing(): void {
    this.#pingMs = this.#heartbeatMs;
    this.#cancels.get('ping')?.();
    this.#plan('ping', this.#deps.clock.nowMs() + this.#pingMs, () => {
      for (const session of this.#sessions.values()) session.ping();
      this.#planPing();
    });
  }

  #plan(name: 'update' | 'ping', atMs: number, task: () => void): void {
    if (this.#stopped) return;
    const dueMs = Math.max(atMs, this.#deps.clock.nowMs());
    const cancel = this.#deps.schedule(atMs, () => {
      this.#cancels.delete(name);
      this.#monitor.timerFired(dueMs);
      task();
    });
    this.#cancels.set(name, cancel);
  }
}

/** A session message without its sequence number. */
type Unnumbered<M> = M extends unknown ? Omit<M, 'sequence'> : never;

export interface SessionOptions {
  /** Returns the node's current record. */
  readonly node: () => NodeRecord;
  readonly clusterId: string;
  /**
   * Returns the tasks, networks, services and secrets that the node should have. Called for every
   * update to the node.
   */
  readonly assignments: () => Assignments;
  /**
   * Reports the end of the node's session. Called once, when the node disconnects or the leader
   * closes the session.
   */
  readonly onEnd: () => void;
}

/**
 * Stream from the leader to one node, as newline-delimited {@link SessionMessage}. The first
 * message carries all of the node's tasks, networks, services and secrets. Later messages carry
 * changes. Memory is BOUNDED, because the changes for a slow node are merged into one later
 * message.
 */
export class Session {
  readonly stream: ReadableStream<Uint8Array>;
  readonly #options: SessionOptions;
  readonly #encoder = new TextEncoder();
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  #sent: Assignments;
  /** Record of the node at the time of the last complete set of assignments. */
  #sentNode: NodeRecord;
  #sequence = 0;
  #isBehind = false;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#sent = options.assignments();
    this.#sentNode = options.node();
    const source = {
      start: (controller: ReadableStreamDefaultController<Uint8Array>) => {
        this.#controller = controller;
        this.#sendComplete();
      },
      pull: () => {
        if (this.#isBehind) this.update();
      },
      cancel: () => {
        // The session may have ended already: a node can disconnect before reading the last
        // messages.
        if (this.#controller === undefined) return;
        this.#controller = undefined;
        options.onEnd();
      },
    };
    this.stream = new ReadableStream(source, { highWaterMark: QUEUED_MESSAGES_MAX });
  }

  /**
   * Sends the node the changes to its tasks, networks, services and secrets. For a slow node,
   * defers the changes until the node has caught up.
   */
  update(): void {
    if (this.#controller === undefined) return;
    this.#isBehind = (this.#controller.desiredSize ?? 0) <= 0;
    if (this.#isBehind) return;
    const next = this.#options.assignments();
    const change = changeBetween(this.#sent, next);
    this.#sent = next;
    const node = this.#options.node();
    const { ingressAddress, ingressAddress6 } = this.#sentNode;
    // Only a complete set carries the node's own addresses, which a new ingress network changes.
    if (node.ingressAddress !== ingressAddress || node.ingressAddress6 !== ingressAddress6) {
      this.#sentNode = node;
      this.#sendComplete();
    } else if (change !== undefined) this.#send({ kind: 'change', change });
  }

  #sendComplete(): void {
    const assignments = completeSet(this.#sent, this.#sentNode, this.#options.clusterId);
    this.#send({ kind: 'complete', assignments });
  }

  /**
   * Sends the node a keepalive ping, unless the session's send queue is full. Queued messages
   * already show that the connection is alive.
   */
  ping(): void {
    if ((this.#controller?.desiredSize ?? 0) > 0) this.#send({ kind: 'ping' });
  }

  /**
   * Queues a message that asks the node to start or stop uploading a task's log.
   *
   * @returns false if the session has ended or its queue is full
   */
  sendLogMessage(message: LogSessionMessage): boolean {
    if ((this.#controller?.desiredSize ?? -Infinity) <= -LOG_MESSAGES_MAX) return false;
    this.#send(message);
    return true;
  }

  /**
   * Closes the session stream.
   *
   * @param reason - Final message for the node. Omit it if the node should simply reconnect.
   */
  end(reason?: 'superseded' | 'removed'): void {
    if (this.#controller === undefined) return;
    if (reason !== undefined) this.#send({ kind: reason });
    this.#controller.close();
    this.#controller = undefined;
    this.#options.onEnd();
  }

  #send(message: Unnumbered<SessionMessage>): void {
    const line = JSON.stringify({ ...message, sequence: this.#sequence });
    this.#sequence += 1;
    this.#controller?.enqueue(this.#encoder.encode(`${line}\n`));
  }
}
