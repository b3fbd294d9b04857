import type { Peer } from '../../pki/node-identity.ts';
import { HEARTBEAT_FAILURE, releaseNode, setNodeState } from '../objects/nodes.ts';
import type { CancelSchedule, Schedule } from '../orchestration/reconcile-pass.ts';
import type {
  JoinRequest,
  JoinResponse,
  LogSessionMessage,
  SessionMessage,
  StatusReport,
  StatusResponse,
} from '../protocol/session-protocol.ts';
import { ManagerError, nodeRemoved } from '../spec/manager-error.ts';
import { clusterOf, heartbeatMsOf } from '../state/cluster.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { NodeRecord } from '../state/records.ts';
import { WriteBatcher } from '../state/write-batcher.ts';
import { Admission, type AdmissionDeps } from './admission.ts';
import { AssignmentBuilder, type Assignments, changeBetween, completeSet } from './assignments.ts';
import { LeaseRequests } from './lease-requests.ts';
import { NodeLiveness } from './node-liveness.ts';
import { applyReport, isNews } from './status-reports.ts';

/** Changes that come within this time go to the nodes in one message (swarmkit: 100 ms). */
const ASSIGNMENT_BATCH_MS = 50;
/** Each heartbeat is asked for up to this much early, so that nodes do not report in step. */
const HEARTBEAT_EPSILON_MS = 500;
/** After a failure of the store. */
const RETRY_MS = 1_000;
/** Maximum delay of a timer on a manager that keeps up with its work. */
const TIMER_DELAY_MS_MAX = 250;

/** What a {@link Dispatcher} needs. */
export interface DispatcherDeps extends AdmissionDeps {
  readonly schedule: Schedule;
  /** `host:port` of every manager. */
  readonly managers: () => readonly string[];
  /** Told of every session that ends, for whatever reason. */
  readonly onSessionEnd: (nodeId: string) => void;
}

interface QueuedReport {
  readonly nodeId: string;
  readonly report: StatusReport;
}

/**
 * The managers' side of the sessions with nodes: what they must do, and how they are.
 * {@link module:session-protocol} says what travels.
 */
export class Dispatcher {
  /** Who the nodes are. */
  readonly admission: Admission;
  /** What nodes ask of addresses. */
  readonly leases: LeaseRequests;
  readonly #deps: DispatcherDeps;
  readonly #builder: AssignmentBuilder;
  readonly #liveness = new NodeLiveness(() => this.#heartbeatMs);
  /** By node: one each. BOUNDED by the nodes of the cluster. */
  readonly #sessions = new Map<string, Session>();
  readonly #reports: WriteBatcher<QueuedReport>;
  readonly #cancels = new Map<'update' | 'ping' | 'liveness', CancelSchedule>();
  #endSubscription: (() => void) | undefined;
  #stopped = false;
  /** The period of the pings that are planned. */
  #pingMs = 0;

  constructor(deps: DispatcherDeps) {
    this.#deps = deps;
    this.admission = new Admission(deps);
    this.leases = new LeaseRequests(deps);
    this.#builder = new AssignmentBuilder(deps.state, deps.managers);
    this.#reports = new WriteBatcher((reports) =>
      deps.writer.write((draft) => {
        const nowMs = deps.clock.epochMs();
        for (const { nodeId, report } of reports) {
          applyReport(draft, nodeId, report, { nowMs, claimed: this.leases.claimedBy(nodeId) });
        }
      }),
    );
  }

  /**
   * Waits for the nodes of before: what they are is unknown to a manager that has just started, so
   * they get twice the usual time.
   */
  start(): void {
    const { state, clock } = this.#deps;
    for (const node of state.all('nodes')) {
      const extraMs = Math.max(0, (node.awaited?.untilMs ?? 0) - clock.epochMs());
      if (node.state !== 'down') this.#liveness.expect(node.id, clock.nowMs() + extraMs);
    }
    this.#endSubscription = state.subscribe(() => this.#stateChanged());
    this.#planPing();
    this.#planLivenessCheck();
  }

  /** Ends all sessions: the nodes go on by themselves, and look for another manager. */
  stop(): void {
    this.#stopped = true;
    this.#endSubscription?.();
    for (const cancel of this.#cancels.values()) cancel();
    for (const session of this.#sessions.values()) session.end();
    this.#sessions.clear();
  }

  /** Makes a node a member, see {@link Admission.join}, and waits for its session. */
  async join(request: JoinRequest, peer?: Peer, nodeId?: string): Promise<JoinResponse> {
    const joined = await this.admission.join(request, peer, nodeId);
    this.#liveness.expect(joined.nodeId, this.#deps.clock.nowMs());
    this.#planLivenessCheck();
    return joined;
  }

  /** Opens a node's session; one that is open already ends, and the node counts as ready. */
  async openSession(nodeId: string, request?: AbortSignal): Promise<ReadableStream<Uint8Array>> {
    const { state, writer, clock } = this.#deps;
    // A sign of life, though it may take time to note it: the node must not count as silent meanwhile.
    this.#liveness.heard(nodeId, clock.nowMs());
    const node = await writer.write((draft) => {
      const known = draft.find('nodes', nodeId);
      if (known === undefined || known.hasLeft === true) throw nodeRemoved();
      setNodeState(draft, known, 'ready', '', clock.epochMs());
      return known;
    });
    // A late request must not replace the session that the node has opened since.
    if (this.#stopped || request?.aborted === true) {
      throw new ManagerError({ code: 'UNAVAILABLE' }, 'the session has ended before its start');
    }
    this.#sessions.get(nodeId)?.end('superseded');
    const session = new Session({
      node,
      clusterId: clusterOf(state).id,
      assignments: () => this.#builder.build(node),
      onEnd: () => {
        if (this.#sessions.get(nodeId) === session) this.#sessions.delete(nodeId);
        this.leases.sessionEnded(nodeId);
        this.#deps.onSessionEnd(nodeId);
      },
    });
    this.leases.sessionOpened(nodeId);
    this.#sessions.set(nodeId, session);
    this.#liveness.heard(nodeId, clock.nowMs());
    this.#planLivenessCheck();
    return session.stream;
  }

  /**
   * Takes a node's report; the answer comes once it is durable. Reports that arrive during a write
   * share the next one.
   *
   * @throws {ManagerError} NO_SESSION if the node must open one first
   */
  async report(node: NodeRecord, report: StatusReport): Promise<StatusResponse> {
    if (!this.#sessions.has(node.id)) {
      throw new ManagerError(
        { code: 'NO_SESSION' },
        `node ${node.id} has no session: open one before reporting`,
      );
    }
    this.#liveness.heard(node.id, this.#deps.clock.nowMs());
    if (isNews(this.#deps.state, node, report))
      await this.#reports.add({ nodeId: node.id, report });
    const earlyMs = Math.floor(this.#deps.random.next() * HEARTBEAT_EPSILON_MS);
    const labelRefusals = this.#deps.state.find('labelled', node.id)?.refusals ?? [];
    return {
      heartbeatMs: this.#heartbeatMs - earlyMs,
      nowMs: this.#deps.clock.epochMs(),
      ...(labelRefusals.length === 0 ? {} : { labelRefusals }),
    };
  }

  /** Takes a node's leave. */
  async leave(nodeId: string): Promise<void> {
    const { writer, clock, log } = this.#deps;
    await writer.write((draft) => {
      const node = draft.find('nodes', nodeId);
      if (node !== undefined) releaseNode(draft, node, clock.epochMs());
    });
    this.#drop(nodeId)?.end();
    log.info({ nodeId }, 'node left');
  }

  /** Gossip has lost the node: its next heartbeat decides, instead of the third one. */
  nodeSuspected(nodeId: string): void {
    this.#liveness.suspect(nodeId);
    this.#planLivenessCheck();
  }

  /** Sends a message on a node's session; false if there is none, or it cannot take more. */
  tell(nodeId: string, message: LogSessionMessage): boolean {
    return this.#sessions.get(nodeId)?.tell(message) ?? false;
  }

  #drop(nodeId: string): Session | undefined {
    const session = this.#sessions.get(nodeId);
    this.#sessions.delete(nodeId);
    this.#liveness.forget(nodeId);
    return session;
  }

  get #heartbeatMs(): number {
    return heartbeatMsOf(this.#deps.state.get(CLUSTER_KEY));
  }

  #stateChanged(): void {
    this.#planUpdate();
    if (this.#pingMs === this.#heartbeatMs) return;
    // Nodes that are told of a shorter period expect to hear from here as often.
    this.#planPing();
    this.#planLivenessCheck();
  }

  #planUpdate(): void {
    if (this.#cancels.has('update')) return;
    this.#plan('update', this.#deps.clock.nowMs() + ASSIGNMENT_BATCH_MS, () => {
      for (const [nodeId, session] of this.#sessions) {
        if (this.#deps.state.find('nodes', nodeId) !== undefined) session.update();
        else this.#drop(nodeId)?.end('removed');
      }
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

  #planLivenessCheck(): void {
    const deadlineMs = this.#liveness.nextDeadlineMs;
    this.#cancels.get('liveness')?.();
    this.#cancels.delete('liveness');
    if (deadlineMs === undefined) return;
    // Deadlines move on with each report: to earlier ones only if the period has become shorter.
    const latestMs = this.#deps.clock.nowMs() + this.#liveness.downAfterMs;
    this.#plan('liveness', Math.min(deadlineMs, latestMs), () => this.#markSilentNodes());
  }

  #markSilentNodes(): void {
    const { clock, log } = this.#deps;
    const silent = this.#liveness.takeExpired(clock.nowMs());
    this.#planLivenessCheck();
    if (silent.length === 0) return;
    for (const nodeId of silent) {
      log.warn({ nodeId }, 'node is down: heartbeat failure');
      this.#drop(nodeId)?.end();
    }
    void this.#markDown(silent);
  }

  /** Tries again until it is done. Never rejects. */
  async #markDown(silent: readonly string[]): Promise<void> {
    const { clock, writer, log, schedule } = this.#deps;
    try {
      await writer.write((draft) => {
        for (const nodeId of silent) {
          const node = draft.find('nodes', nodeId);
          // One that has come back meanwhile has a session again.
          if (node === undefined || node.state === 'down' || this.#sessions.has(nodeId)) continue;
          setNodeState(draft, node, 'down', HEARTBEAT_FAILURE, clock.epochMs());
        }
      });
    } catch (error) {
      if (this.#stopped) return; // The store may be closed already.
      log.error({ err: error, silent }, 'cannot mark nodes as down, will try again');
      schedule(clock.nowMs() + RETRY_MS, () => {
        if (!this.#stopped) void this.#markDown(silent);
      });
    }
  }

  #plan(name: 'update' | 'ping' | 'liveness', atMs: number, task: () => void): void {
    if (this.#stopped) return;
    const dueMs = Math.max(atMs, this.#deps.clock.nowMs());
    const cancel = this.#deps.schedule(atMs, () => {
      this.#cancels.delete(name);
      if (this.#deps.clock.nowMs() - dueMs > TIMER_DELAY_MS_MAX) {
        // Reports may be waiting in this manager's own queues (compare Lifeguard's local health).
        for (const nodeId of this.#sessions.keys()) this.#liveness.excuse(nodeId);
      }
      task();
    });
    this.#cancels.set(name, cancel);
  }
}

/** Messages that wait for a slow reader; later changes are merged until it has caught up. */
const QUEUED_MESSAGES_MAX = 4;
/** Messages that may wait besides: one for each log of this node that people ask for at one time. */
const TOLD_MESSAGES_MAX = 500;

/** A message before it has its place in the stream. */
type Unnumbered<M> = M extends unknown ? Omit<M, 'sequence'> : never;

/** Whose session it is, and where its contents come from. */
export interface SessionOptions {
  readonly node: NodeRecord;
  readonly clusterId: string;
  /** What the node must know now; read whenever something is sent. */
  readonly assignments: () => Assignments;
  /** Called once: when the reader goes away, or when {@link Session.end} is called. */
  readonly onEnd: () => void;
}

/**
 * The stream of one node's session: newline-delimited {@link SessionMessage}. The complete set comes
 * first, then what changed since the message before. Memory is BOUNDED: while the reader is slow
 * no change is queued, and one later says what all of them would have said.
 */
export class Session {
  readonly stream: ReadableStream<Uint8Array>;
  readonly #options: SessionOptions;
  readonly #encoder = new TextEncoder();
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  #sent: Assignments;
  #sequence = 0;
  #isBehind = false;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#sent = options.assignments();
    const source = {
      start: (controller: ReadableStreamDefaultController<Uint8Array>) => {
        this.#controller = controller;
        const { node, clusterId } = options;
        this.#send({ kind: 'complete', assignments: completeSet(this.#sent, node, clusterId) });
      },
      pull: () => {
        if (this.#isBehind) this.update();
      },
      cancel: () => {
        // It is called after end(), too, if the reader goes before it has read everything.
        if (this.#controller === undefined) return;
        this.#controller = undefined;
        options.onEnd();
      },
    };
    this.stream = new ReadableStream(source, { highWaterMark: QUEUED_MESSAGES_MAX });
  }

  /** Sends what changed since the last message, now or once the reader has caught up. */
  update(): void {
    if (this.#controller === undefined) return;
    this.#isBehind = (this.#controller.desiredSize ?? 0) <= 0;
    if (this.#isBehind) return;
    const next = this.#options.assignments();
    const change = changeBetween(this.#sent, next);
    this.#sent = next;
    if (change !== undefined) this.#send({ kind: 'change', change });
  }

  /** Shows that the connection is alive; a reader that is behind has that proof already. */
  ping(): void {
    if ((this.#controller?.desiredSize ?? 0) > 0) this.#send({ kind: 'ping' });
  }

  /**
   * Sends what no later message would say.
   *
   * @returns false if that cannot be done: the session has ended, or its reader is far behind
   */
  tell(message: LogSessionMessage): boolean {
    if ((this.#controller?.desiredSize ?? -Infinity) <= -TOLD_MESSAGES_MAX) return false;
    this.#send(message);
    return true;
  }

  /**
   * Ends the stream.
   *
   * @param reason - What the node is told; nothing if it should just open another session.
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
