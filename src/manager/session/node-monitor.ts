import type { Backoff } from '../../core/backoff.ts';
import type { CancelSchedule } from '../../core/capabilities.ts';
import type { Loop } from '../../core/scope.ts';
import { graceTimesOf } from '../../protocol/options/cluster-labels.ts';
import { absenceCauseOf, rejoinedAs } from '../objects/node-absence.ts';
import { setNodeState } from '../objects/nodes.ts';
import { RETURN_TIMEOUT_MS } from '../objects/recover-cluster.ts';
import { standingOf } from '../objects/removals.ts';
import { heartbeatMsOf } from '../state/cluster.ts';
import type { ManagerContext } from '../state/manager-context.ts';
import { CLUSTER_KEY } from '../state/record-keys.ts';
import type { ReachCause } from '../state/records.ts';
import { STORED_MESSAGES } from '../state/release-0.3.0-causes.ts';
import type { Draft } from '../state/state-writer.ts';
import { type LivenessTimes, NodeLiveness } from './node-liveness.ts';
import { type LeaderGossip, REACH_CHECK_MS, ReachWatch } from './reach-watch.ts';

const RETRY: Backoff = [1_000, 1_000];
/** Maximum lateness of a timer. More indicates that this manager is overloaded. */
const TIMER_DELAY_MS_MAX = 250;
/** Number of nodes that add a millisecond to the pause between checks. Each check visits them all. */
const NODES_PER_PAUSE_MS = 10;

/** Checks within about a second whether a kernel answers a TCP connection. Never rejects. */
export type ProbeHost = (address: string, port: number) => Promise<boolean>;

export interface MonitorContext extends ManagerContext {
  readonly probeHost: ProbeHost;
  readonly gossip?: LeaderGossip;
  /** Returns the ID of the leader's node. */
  readonly nodeId: () => string | undefined;
  readonly hasSession: (nodeId: string) => boolean;
  /** Reports that a node is down or was removed. */
  readonly onLost: (nodeId: string, isRemoved: boolean) => void;
}

/** Connection of {@link NodeLiveness} and {@link ReachWatch} to timers, probes and the store. */
export class NodeMonitor {
  /** Verdicts on the nodes. Call {@link NodeMonitor.check} after tracking a further node. */
  readonly liveness: NodeLiveness = new NodeLiveness(() => this.#times);
  readonly #context: MonitorContext;
  /** Nodes whose changed verdicts are not stored yet. BOUNDED by the nodes. */
  readonly #unstored = new Set<string>();
  readonly #storing: Loop;
  readonly #reach: ReachWatch | undefined;
  #times: LivenessTimes;
  #timer: { readonly atMs: number; readonly cancel: CancelSchedule } | undefined;
  /** Earliest time of the next check. */
  #pauseEndMs = Number.NEGATIVE_INFINITY;

  constructor(context: MonitorContext) {
    this.#context = context;
    this.#storing = context.scope.loop('store the states of nodes', () => this.#store(), RETRY);
    this.#times = this.#readTimes();
    this.#reach = context.gossip && this.#watchReach(context.gossip);
  }

  /** Waits for the known nodes to reconnect. A new leader does not know which nodes are alive. */
  start(): void {
    const { state, clock } = this.#context;
    for (const node of state.all('nodes')) {
      if (node.state === 'down') continue;
      const leftMs = (node.awaited?.untilMs ?? 0) - clock.epochMs();
      const extraMs = Math.max(0, Math.min(leftMs, RETURN_TIMEOUT_MS));
      const facts = { cause: absenceCauseOf(node), isUnknown: node.state === 'unknown' };
      this.liveness.expect(node.id, clock.nowMs() + extraMs, facts);
    }
    this.check();
  }

  /** Applies changed settings, and forgets the nodes that were removed or have joined again. */
  stateChanged(): void {
    const { heartbeatMs } = this.#times;
    this.#times = this.#readTimes();
    // A node learns of a shorter heartbeat interval when it reconnects, so all times start again.
    const isShorter = this.#times.heartbeatMs < heartbeatMs;
    for (const nodeId of this.liveness.nodeIds) {
      const { state, onLost } = this.#context;
      const isGone = state.find('nodes', nodeId) === undefined;
      if (isGone || isShorter) this.liveness.forget(nodeId);
      if (isGone) onLost(nodeId, standingOf(state, nodeId) === 'removed');
    }
    if (isShorter) this.start();
    else this.check();
    this.#endRejoined();
  }

  /** Marks a node as down once its host has a session under another ID. That host answers all probes. */
  #endRejoined(): void {
    const { state, log, hasSession } = this.#context;
    const silent = [...this.liveness.nodeIds].filter((nodeId) => !hasSession(nodeId));
    if (silent.length === 0) return;
    const byAddress = Map.groupBy(state.all('nodes'), (node) => node.advertiseAddress);
    for (const nodeId of silent) {
      const node = state.find('nodes', nodeId);
      const successor = node && rejoinedAs(byAddress.get(node.advertiseAddress) ?? [], node);
      if (successor === undefined || !hasSession(successor.id)) continue;
      log.info({ nodeId, successorId: successor.id }, 'node is down: its host has joined again');
      this.liveness.forget(nodeId);
      this.#unstored.add(nodeId);
      this.#storing.wake();
    }
  }

  /** Treats the delay of a timer that was due at `dueMs` as a stall of the leader. */
  timerFired(dueMs: number): void {
    const nowMs = this.#context.clock.nowMs();
    if (nowMs - dueMs > TIMER_DELAY_MS_MAX) this.liveness.recordStall(dueMs, nowMs);
  }

  /** Updates and stores the verdicts, starts the due probes, and plans the next check. */
  check(): void {
    const { scope, clock, log, onLost } = this.#context;
    if (scope.isClosed) return;
    // After a stall, another event can come before the overdue timer.
    if (this.#timer !== undefined) this.timerFired(this.#timer.atMs);
    this.#timer?.cancel();
    const nowMs = clock.nowMs();
    if (nowMs < this.#pauseEndMs) {
      this.#planCheck(this.#pauseEndMs);
      return;
    }
    this.#pauseEndMs = nowMs + Math.floor(this.liveness.size / NODES_PER_PAUSE_MS);
    const { changed, probes, nextMs } = this.liveness.check(nowMs);
    this.#planCheck(nextMs);
    for (const nodeId of probes) void this.#probe(nodeId);
    for (const nodeId of changed) {
      this.#unstored.add(nodeId);
      const verdict = this.liveness.verdictOf(nodeId);
      if (verdict === 'down') {
        log.warn({ nodeId }, 'node is down: heartbeat failure');
        onLost(nodeId, false);
      } else log.warn({ nodeId, cause: verdict }, 'node sends no heartbeats, and keeps its tasks');
    }
    if (changed.length > 0) this.#storing.wake();
  }

  #planCheck(atMs: number): void {
    this.#timer = Number.isFinite(atMs)
      ? { atMs, cancel: this.#context.scope.at(atMs, () => this.check()) }
      : undefined;
  }

  /** Returns the verdict on a node whose agent is present. Undefined if gossip reaches it. */
  reachOf(nodeId: string): ReachCause | undefined {
    return this.#reach?.verdictOf(nodeId);
  }

  /** Writes the current verdict, which may have changed while the write was waiting. */
  applyVerdict(draft: Draft, nodeId: string): void {
    const node = draft.find('nodes', nodeId);
    if (node === undefined || node.hasLeft === true) return;
    const verdict = this.liveness.verdictOf(nodeId);
    const nowMs = this.#context.clock.epochMs();
    if (verdict === 'present') setNodeState(draft, node, 'ready', this.reachOf(nodeId), nowMs);
    else if (verdict === 'down') setNodeState(draft, node, 'down', 'heartbeat', nowMs);
    else if (node.state !== 'down') setNodeState(draft, node, node.state, verdict, nowMs);
  }

  #watchReach(gossip: LeaderGossip): ReachWatch {
    const { scope, state, log, hasSession, nodeId: leaderId } = this.#context;
    const isPeer = (nodeId: string): boolean => nodeId !== leaderId() && hasSession(nodeId);
    const onChanged = (nodeId: string): void => {
      const verdict = this.reachOf(nodeId);
      const reason = verdict && STORED_MESSAGES[verdict];
      if (reason === undefined) log.info({ nodeId }, 'gossip reaches the node again');
      else log.warn({ nodeId, reason }, 'node has a session, but is dead in gossip');
      this.#unstored.add(nodeId);
      this.#storing.wake();
    };
    const watch = new ReachWatch({ state, gossip, isPeer, onChanged }, leaderId());
    const check = (): number => {
      watch.check();
      return REACH_CHECK_MS;
    };
    scope.loop('compare the sessions with gossip', check).wake(REACH_CHECK_MS);
    return watch;
  }

  #readTimes(): LivenessTimes {
    const cluster = this.#context.state.get(CLUSTER_KEY);
    return { heartbeatMs: heartbeatMsOf(cluster), ...graceTimesOf(cluster?.labels) };
  }

  async #probe(nodeId: string): Promise<void> {
    const { state, clock, probeHost } = this.#context;
    const node = state.find('nodes', nodeId);
    const hasAnswered = await (node && probeHost(node.advertiseAddress, node.gossipPort));
    this.liveness.recordProbe(nodeId, hasAnswered === true, clock.nowMs());
    this.check();
  }

  async #store(): Promise<void> {
    const nodeIds = [...this.#unstored];
    this.#unstored.clear();
    try {
      await this.#context.writer.write((draft) => {
        for (const nodeId of nodeIds) this.applyVerdict(draft, nodeId);
      });
    } catch (error) {
      for (const nodeId of nodeIds) this.#unstored.add(nodeId);
      throw error;
    }
  }
}
