import type { CancelSchedule } from '../../core/capabilities.ts';
import type { Claimant } from '../../protocol/claimant.ts';
import { ManagerError, nodeRemoved } from '../../protocol/http/manager-error.ts';
import type {
  FeatureMessage,
  JoinRequest,
  JoinResponse,
  LogSessionMessage,
  RestartNotice,
  StatusReport,
  StatusResponse,
} from '../../protocol/session-protocol.ts';
import { releaseNode, setNodeState } from '../objects/nodes.ts';
import type { PartWork } from '../orchestration/term.ts';
import { heartbeatMsOf } from '../state/cluster.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import { WriteBatcher } from '../state/write-batcher.ts';
import { Admission, type AdmissionContext, type Joiner } from './admission.ts';
import { AssignmentBuilder } from './assignments.ts';
import { CloneGuard } from './clone-guard.ts';
import { LeaseRequests } from './lease-requests.ts';
import { LogRelay } from './log-relay.ts';
import { type MonitorContext, NodeMonitor } from './node-monitor.ts';
import { Session } from './session-stream.ts';
import { applyReport, applyRestart, hasChanges } from './status-reports.ts';

/** Delay for batching changes into one update to each node (swarmkit: 100 ms). */
const ASSIGNMENT_BATCH_MS = 50;
/** Pause per session between two updates of all nodes, and its limit. Each costs a message per node. */
const BROADCAST_PAUSE_MS_PER_NODE = 4;
const BROADCAST_PAUSE_MS_MAX = 1_000;
/** Maximum jitter of the heartbeat interval, so that nodes do not report in lockstep. */
const HEARTBEAT_EPSILON_MS = 500;

interface DispatcherContext
  extends Omit<MonitorContext, 'onLost' | 'hasSession'>,
    AdmissionContext {
  readonly parts: readonly PartWork[];
  readonly isStateShared: () => boolean;
  /** Returns the `host:port` of every manager. */
  readonly managers: () => readonly string[];
}

interface QueuedReport {
  readonly nodeId: string;
  readonly report: StatusReport;
}

/** Leader's side of the sessions in session-protocol.ts, like swarmkit's dispatcher. */
export class Dispatcher {
  readonly admission: Admission;
  readonly clones: CloneGuard;
  readonly leases: LeaseRequests;
  readonly logRelay: LogRelay;
  readonly #context: DispatcherContext;
  readonly #builder: AssignmentBuilder;
  readonly #monitor: NodeMonitor;
  /** Open sessions by node ID. The map is BOUNDED by the nodes of the cluster. */
  readonly #sessions = new Map<string, Session>();
  readonly #reports: WriteBatcher<QueuedReport>;
  #isUpdatePlanned = false;
  /** Shared assignments at the last update of all nodes, and the earliest time of the next. */
  #broadcast: { readonly shared?: object; readonly nextAtMs: number } = { nextAtMs: 0 };
  #cancelBroadcast: CancelSchedule | undefined;
  #cancelPing: CancelSchedule | undefined;
  /** Interval between the leader's keepalive pings to the nodes, as currently scheduled. */
  #pingMs = 0;

  /** Waits for the known nodes to reconnect. All sessions end as soon as the scope closes. */
  constructor(context: DispatcherContext) {
    const { scope, state, writer, clock, random, managers, parts } = context;
    this.#context = context;
    this.admission = new Admission(context, context.isStateShared);
    this.leases = new LeaseRequests(context);
    this.logRelay = new LogRelay(scope, random, (nodeId, message) => this.request(nodeId, message));
    this.#builder = new AssignmentBuilder(state, scope.signal, { managers, parts });
    this.#monitor = new NodeMonitor({
      ...context,
      hasSession: (nodeId) => this.#sessions.has(nodeId),
      onLost: (nodeId, isRemoved) => this.#drop(nodeId)?.end(isRemoved ? 'removed' : undefined),
    });
    this.clones = new CloneGuard({
      ...context,
      isPresent: (nodeId) => this.#monitor.liveness.verdictOf(nodeId) === 'present',
      checkLiveness: (nodeId, number) =>
        this.#sessions.get(nodeId)?.request({ kind: 'rollCall', number }),
    });
    this.#reports = new WriteBatcher((reports) =>
      writer.write((draft) => {
        const nowMs = clock.epochMs();
        for (const { nodeId, report } of reports) {
          applyReport(draft, nodeId, report, { nowMs, claimed: this.leases.claimedBy(nodeId) });
          this.#monitor.applyVerdict(draft, nodeId);
        }
      }),
    );
    this.#monitor.start();
    state.subscribe(() => this.#stateChanged(), scope.signal);
    scope.signal.addEventListener('abort', () => this.#endSessions());
    this.#planPing();
  }

  /** Admits a node, and starts the timeout for its first session. */
  async join(request: JoinRequest, joiner: Joiner, nodeId?: string): Promise<JoinResponse> {
    const joined = await this.admission.join(request, joiner, nodeId);
    this.#monitor.liveness.expect(joined.nodeId, this.#context.clock.nowMs(), { isUnknown: true });
    this.#monitor.check();
    return joined;
  }

  /** Marks the node as ready, and closes its previous session. See {@link CloneGuard.contest}. */
  async openSession(
    claimed: NodeRecord,
    claimant: Claimant | undefined,
    sessionId: string | undefined,
    request: AbortSignal,
  ): Promise<ReadableStream<Uint8Array>> {
    const { scope, writer, clock } = this.#context;
    const nodeId = claimed.id;
    const rival = this.clones.rivalOf(nodeId, claimant);
    if (claimant && rival) await this.clones.contest(claimed, claimant);
    // This counts as a heartbeat now, so that the node cannot time out during a slow write.
    this.#monitor.liveness.recordSession(nodeId, clock.nowMs());
    this.#monitor.check();
    const node = await writer.write((draft) => {
      const known = draft.find('nodes', nodeId);
      if (known === undefined || known.hasLeft === true) throw nodeRemoved();
      setNodeState(draft, known, 'ready', this.#monitor.reachOf(nodeId), clock.epochMs());
      return known;
    });
    const hasNewRival = (this.clones.rivalOf(nodeId, claimant) ?? rival) !== rival;
    // A canceled session request must not replace a newer session that the node has opened since.
    if (scope.isClosed || request.aborted || hasNewRival) {
      throw new ManagerError({ code: 'UNAVAILABLE' }, 'the session was cancelled before it opened');
    }
    this.#sessions.get(nodeId)?.end('superseded');
    const session = new Session({
      id: sessionId,
      assignments: () => this.#builder.build(node),
      onEnd: () => {
        if (this.#sessions.get(nodeId) === session) this.#sessions.delete(nodeId);
        this.clones.ended(nodeId);
        this.leases.sessionEnded(nodeId);
        this.logRelay.sessionEnded(nodeId);
      },
    });
    this.clones.opened(nodeId, claimant);
    this.leases.sessionOpened(nodeId);
    this.#sessions.set(nodeId, session);
    this.#monitor.liveness.recordHeartbeat(nodeId, clock.nowMs());
    this.#monitor.check();
    return session.stream;
  }

  /** Resolves once the report is durable. Throws NO_SESSION unless the node's session admits it. */
  async report(node: NodeRecord, report: StatusReport): Promise<StatusResponse> {
    const session = this.#sessions.get(node.id);
    if (session === undefined) {
      throw new ManagerError(
        { code: 'NO_SESSION' },
        `node ${node.id} has no session: open one before reporting`,
      );
    }
    if (!session.admit(report))
      throw new ManagerError(
        { code: 'NO_SESSION' },
        `node ${node.id} has a later session or report`,
      );
    this.#monitor.liveness.recordHeartbeat(node.id, this.#context.clock.nowMs());
    if (report.rollCall !== undefined) this.clones.answered(node.id, report.rollCall);
    for (const part of this.#context.parts) part.reported?.(node.id, report);
    if (hasChanges(this.#context.state, node, report))
      await this.#reports.add({ nodeId: node.id, report });
    const earlyMs = Math.floor(this.#context.random.next() * HEARTBEAT_EPSILON_MS);
    const labelRefusals = this.#context.state.find('labelled', node.id)?.refusals ?? [];
    return {
      heartbeatMs: this.#heartbeatMs - earlyMs,
      nowMs: this.#context.clock.epochMs(),
      ...(labelRefusals.length === 0 ? {} : { labelRefusals }),
    };
  }

  /** Sends a request on a node's session. Returns false if it has none, or its queue is full. */
  request(nodeId: string, message: LogSessionMessage | FeatureMessage): boolean {
    return this.#sessions.get(nodeId)?.request(message) ?? false;
  }

  /** Records that an agent will return. The record is durable, for the next leader. */
  async restart(nodeId: string, notice: RestartNotice): Promise<void> {
    const { writer, clock, log } = this.#context;
    this.#monitor.liveness.recordRestart(nodeId, clock.nowMs());
    await writer.write((draft) => {
      applyRestart(draft, nodeId, notice, clock.epochMs());
      this.#monitor.applyVerdict(draft, nodeId);
    });
    log.info({ nodeId }, 'node restarts its agent');
  }

  /** Records that a node has left the cluster, and closes its session. */
  async leave(nodeId: string): Promise<void> {
    const { writer, clock, log } = this.#context;
    await writer.write((draft) => {
      const node = draft.find('nodes', nodeId);
      if (node !== undefined) releaseNode(draft, node, clock.epochMs());
    });
    this.#drop(nodeId)?.end();
    log.info({ nodeId }, 'node left');
  }

  /** Shortens the timeout of a node that gossip reports as failed to one missed heartbeat. */
  nodeSuspected(nodeId: string): void {
    this.#monitor.liveness.suspect(nodeId, this.#context.clock.nowMs());
    this.#monitor.check();
  }

  /** The nodes keep running their tasks, and reconnect. */
  #endSessions(): void {
    for (const session of this.#sessions.values()) session.end();
  }

  #drop(nodeId: string): Session | undefined {
    const session = this.#sessions.get(nodeId);
    this.#sessions.delete(nodeId);
    this.#monitor.liveness.forget(nodeId);
    return session;
  }

  get #heartbeatMs(): number {
    return heartbeatMsOf(this.#context.state.get(CLUSTER_KEY));
  }

  #stateChanged(): void {
    this.planUpdate();
    if (this.#pingMs === this.#heartbeatMs) return;
    // A node would sleep through a shorter heartbeat interval, but reports when it reconnects.
    if (this.#heartbeatMs < this.#pingMs) this.#endSessions();
    // Nodes expect the leader's keepalive pings at the new interval, too.
    this.#planPing();
  }

  /** Sends each node its changed assignments, after a short delay that batches changes. */
  planUpdate(): void {
    this.#builder.expire();
    if (this.#isUpdatePlanned) return;
    this.#isUpdatePlanned = true;
    this.#after(ASSIGNMENT_BATCH_MS, () => {
      this.#isUpdatePlanned = false;
      this.#monitor.stateChanged();
      this.#update();
    });
  }

  /** In a burst of changes, only the nodes whose own tasks have changed get each update. */
  #update(): void {
    const nowMs = this.#context.clock.nowMs();
    const { shared } = this.#builder;
    const waitMs = shared === this.#broadcast.shared ? undefined : this.#broadcast.nextAtMs - nowMs;
    this.#cancelBroadcast?.();
    if (waitMs !== undefined && waitMs <= 0) {
      const pauseMs = BROADCAST_PAUSE_MS_PER_NODE * this.#sessions.size;
      this.#broadcast = { shared, nextAtMs: nowMs + Math.min(pauseMs, BROADCAST_PAUSE_MS_MAX) };
      for (const session of this.#sessions.values()) session.update();
      return;
    }
    if (waitMs !== undefined) this.#cancelBroadcast = this.#after(waitMs, () => this.#update());
    for (const [nodeId, session] of this.#sessions) {
      if (this.#builder.hasOwnChanges(nodeId)) session.update();
    }
  }

  #planPing(): void {
    this.#pingMs = this.#heartbeatMs;
    this.#cancelPing?.();
    this.#cancelPing = this.#after(this.#pingMs, () => {
      for (const session of this.#sessions.values()) session.ping();
      this.#planPing();
    });
  }

  /** Sets a timer whose lateness tells the monitor of a stall. */
  #after(delayMs: number, task: () => void): CancelSchedule {
    const { scope, clock } = this.#context;
    const dueMs = clock.nowMs() + delayMs;
    return scope.after(delayMs, () => {
      this.#monitor.timerFired(dueMs);
      task();
    });
  }
}
