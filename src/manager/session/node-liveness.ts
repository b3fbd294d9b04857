import type { GraceTimes } from '../../protocol/options/cluster-labels.ts';
import type { AbsenceCause } from '../state/records.ts';

/** Maximum number of missed heartbeats. At this count, a node is silent. */
const HEARTBEATS_MISSED_MAX = 3;
/** Margin after one heartbeat interval, for a node that gossip reports as failed. */
const SUSPECT_EPSILON_MS = 500;
/** Multiplier of the timeout until a node first connects to this leader. */
const FIRST_CONTACT_FACTOR = 2;
/** Time in which a small manager surely shakes hands with a hundred nodes, twice with each. */
const QUEUE_MS_PER_100_NODES = 3_000;
/** Multiplier of the nodes' heartbeat timeout while the leader itself is overloaded. */
const OVERLOAD_FACTOR = 4;
/** Interval between the starts of two probes of an overdue node's host. */
const PROBE_INTERVAL_MS = 2_000;
/** Minimum number of overdue nodes in an outage. One dead host of two is no outage. */
const OUTAGE_NODES_MIN = 2;
/** Interval between evictions in a lasting outage (Kubernetes: `--node-eviction-rate`). */
const OUTAGE_PACE_MS = 10_000;

/** Leader's opinion of a node. A node keeps its tasks unless it is `down`. */
export type Verdict = 'present' | AbsenceCause | 'down';

/** Cluster settings that decide when a node is down. */
export interface LivenessTimes extends GraceTimes {
  readonly heartbeatMs: number;
}

/** Facts about a node that has not connected to this leader yet. */
export interface ExpectedNode {
  /** Absence that an earlier leader has stored. */
  readonly cause?: AbsenceCause | undefined;
  /** True for a node that is new, or missing since a recovery. Its silence indicates no outage. */
  readonly isUnknown?: boolean;
}

export interface LivenessEffects {
  /** IDs of the nodes whose verdict has changed. */
  readonly changed: readonly string[];
  /** IDs of the nodes whose host the caller must probe. See {@link NodeLiveness.recordProbe}. */
  readonly probes: readonly string[];
  /** Time of the next check. Infinite if no node is tracked. */
  readonly nextMs: number;
}

/** Knowledge about a node since the last message of its agent. */
interface Watched {
  readonly heardMs: number;
  readonly contact: 'heard' | 'expected' | 'unknown';
  /** Time of the announcement of a restart. */
  readonly announcedMs: number | undefined;
  /** Start of the node's session, or of the wait for it. */
  readonly sinceMs: number;
  verdict: Exclude<Verdict, 'down'>;
  /** Start of the agent's timeouts. Later than `heardMs` after a stall or an outage. */
  fromMs: number;
  /** Start of the host's timeout. Each answer to a probe moves the start to the next probe. */
  hostFromMs: number;
  /** True if the last probe of the host got no answer. */
  isHostSilent: boolean;
  probedMs: number;
  isProbing: boolean;
  /** True if gossip reports the node as failed. */
  isSuspected: boolean;
  /** True if the leader was stalled, and may thus have missed the node's heartbeats. */
  isExcused: boolean;
}

/**
 * Decides when a node loses its tasks. Missing heartbeats only show that the agent is silent, and
 * tasks run without their agent. A node is therefore down only if its host does not answer either,
 * or after a grace time. Has no timers and does no I/O: callers pass times from the monotonic clock.
 */
export class NodeLiveness {
  /** Nodes that are not down, by ID. BOUNDED by the number of nodes. */
  readonly #nodes = new Map<string, Watched>();
  readonly #times: () => LivenessTimes;
  /** Start of the current outage, in which most nodes are overdue. */
  #outageMs: number | undefined;
  /** True in an outage, and while late heartbeats may still turn out to be one. */
  #mayBeOutage = false;
  #lastDownMs = Number.NEGATIVE_INFINITY;
  #stallEndMs = Number.NEGATIVE_INFINITY;

  constructor(times: () => LivenessTimes) {
    this.#times = times;
  }

  get nodeIds(): Iterable<string> {
    return this.#nodes.keys();
  }

  get size(): number {
    return this.#nodes.size;
  }

  /** Returns the verdict of the last check or message. A node that is not tracked is down. */
  verdictOf(nodeId: string): Verdict {
    return this.#nodes.get(nodeId)?.verdict ?? 'down';
  }

  /**
   * Starts the timeout for a node's first session. Does nothing if the node is already tracked. A
   * restart that an earlier leader has stored gets the whole grace again.
   */
  expect(nodeId: string, fromMs: number, { cause, isUnknown = false }: ExpectedNode = {}): void {
    if (this.#nodes.has(nodeId)) return;
    this.#nodes.set(nodeId, {
      ...heardAt(fromMs, fromMs),
      contact: isUnknown ? 'unknown' : 'expected',
      verdict: cause ?? 'present',
      announcedMs: cause === 'restart' ? fromMs : undefined,
    });
  }

  /** Records that a node opens a session, which ends every absence. */
  recordSession(nodeId: string, nowMs: number): void {
    this.#nodes.set(nodeId, heardAt(nowMs, nowMs));
  }

  /**
   * Records a node's heartbeat and restarts its timeouts. An exiting agent still reports after its
   * announcement, so only a much later heartbeat ends a restart.
   */
  recordHeartbeat(nodeId: string, nowMs: number): void {
    const { announcedMs, sinceMs = Number.NEGATIVE_INFINITY } = this.#nodes.get(nodeId) ?? {};
    const isExiting =
      announcedMs !== undefined &&
      nowMs < announcedMs + this.#times().heartbeatMs * HEARTBEATS_MISSED_MAX;
    this.#nodes.set(nodeId, heardAt(nowMs, sinceMs, isExiting ? announcedMs : undefined));
  }

  /** Records that a node's agent exits and will return. A node that is down stays down. */
  recordRestart(nodeId: string, nowMs: number): void {
    const node = this.#nodes.get(nodeId);
    if (node !== undefined) this.#nodes.set(nodeId, heardAt(nowMs, node.sinceMs, nowMs));
  }

  /** Records the result of a probe that {@link NodeLiveness.check} has requested. */
  recordProbe(nodeId: string, hasAnswered: boolean, nowMs: number): void {
    const node = this.#nodes.get(nodeId);
    // A failure is outdated if the agent has reported, or a later probe has ended.
    if (node === undefined || !(node.isProbing || hasAnswered)) return;
    node.isProbing = false;
    node.isHostSilent = !hasAnswered;
    if (hasAnswered) node.hostFromMs = Math.max(nowMs, node.probedMs + PROBE_INTERVAL_MS);
  }

  /**
   * Records that the leader did not run from `startMs` to `endMs`. That time counts against no node.
   * Heartbeats may also wait in the leader's queues (compare Lifeguard's local health).
   */
  recordStall(startMs: number, endMs: number): void {
    // Several timers notice the same stall.
    const fromMs = Math.max(startMs, this.#stallEndMs);
    this.#stallEndMs = endMs;
    const shifted = (atMs: number): number => atMs + Math.max(0, endMs - Math.max(fromMs, atMs));
    for (const node of this.#nodes.values()) {
      node.fromMs = shifted(node.fromMs);
      node.hostFromMs = shifted(node.hostFromMs);
      node.isExcused = node.contact === 'heard';
    }
    if (this.#outageMs !== undefined) this.#outageMs = shifted(this.#outageMs);
  }

  /**
   * Shortens the timeout of a node that gossip reports as failed, until its next heartbeat. The host
   * may be back since the last probe, so a new one gets {@link SUSPECT_EPSILON_MS} for its answer.
   */
  suspect(nodeId: string, nowMs: number): void {
    const node = this.#nodes.get(nodeId);
    if (node === undefined) return;
    node.isSuspected = true;
    node.isProbing = false;
    node.probedMs = Number.NEGATIVE_INFINITY;
    // The timeout is now one heartbeat interval plus that margin, so only the margin is left.
    node.hostFromMs = Math.max(node.hostFromMs, nowMs - this.#times().heartbeatMs);
  }

  forget(nodeId: string): void {
    this.#nodes.delete(nodeId);
  }

  /** Updates the verdicts, and stops tracking the nodes that are down. */
  check(nowMs: number): LivenessEffects {
    const times = this.#times();
    const changed: string[] = [];
    const probes: string[] = [];
    let nextMs = Number.POSITIVE_INFINITY;
    const hasPassed = (atMs: number): boolean => {
      if (atMs > nowMs) nextMs = Math.min(nextMs, atMs);
      return atMs <= nowMs;
    };
    this.#followOutage(times, nowMs);
    for (const [nodeId, node] of this.#nodes) {
      const verdict = this.#judge(node, times, hasPassed);
      if (verdict !== node.verdict) changed.push(nodeId);
      if (verdict === 'down') {
        this.#nodes.delete(nodeId);
        this.#lastDownMs = nowMs;
        nextMs = nowMs; // Fewer nodes may be no outage.
        continue;
      }
      node.verdict = verdict;
      // The probes start with the first missed heartbeat, and thus delay no verdict on a dead host.
      const overdueMs = Math.max(node.heardMs, this.#queuedUntilMs(node)) + times.heartbeatMs;
      const dueMs = Math.max(overdueMs, node.probedMs + PROBE_INTERVAL_MS);
      if (node.isProbing || !hasPassed(dueMs)) continue;
      node.isProbing = true;
      node.probedMs = nowMs;
      probes.push(nodeId);
    }
    return { changed, probes, nextMs };
  }

  /**
   * Returns the time until which a node's connections may wait for their handshakes, because all
   * nodes of a large cluster connect at once. Gossip's word needs no such patience.
   */
  #queuedUntilMs({ isSuspected, sinceMs }: Watched): number {
    if (isSuspected) return Number.NEGATIVE_INFINITY;
    return sinceMs + Math.floor(this.#nodes.size / 100) * QUEUE_MS_PER_100_NODES;
  }

  #judge(node: Watched, times: LivenessTimes, hasPassed: (atMs: number) => boolean): Verdict {
    const isRestarting = node.announcedMs !== undefined;
    const timeoutMs = timeoutOf(node, times);
    if (!hasPassed(Math.max(node.fromMs, this.#queuedUntilMs(node)) + timeoutMs)) {
      if (node.verdict === 'present') return 'present';
      return isRestarting ? 'restart' : 'silence';
    }
    // An agent can fall silent a whole interval after its last heartbeat.
    const graceMs = isRestarting ? times.restartGraceMs : times.heartbeatMs + times.silenceGraceMs;
    const isDue =
      hasPassed(node.fromMs + graceMs) ||
      (node.isHostSilent && hasPassed(node.hostFromMs + timeoutMs));
    if (isRestarting && !isDue) return 'restart';
    if (this.#mayBeOutage && node.contact !== 'unknown') {
      if (this.#outageMs === undefined) return 'silence';
      const turnMs = Math.max(
        this.#outageMs + times.outageGraceMs,
        this.#lastDownMs + OUTAGE_PACE_MS,
      );
      if (!isDue || !hasPassed(turnMs)) return 'outage';
    }
    if (!isDue) return 'silence';
    const isExcused = node.isExcused && !node.isSuspected;
    return isExcused && !hasPassed(node.heardMs + timeoutMs * OVERLOAD_FACTOR)
      ? 'overload'
      : 'down';
  }

  /**
   * Detects an outage, whose likely cause is the leader or its network. The nodes return one by one
   * afterwards, so the timeouts of the remaining nodes start again.
   */
  #followOutage({ heartbeatMs, outageGraceMs }: LivenessTimes, nowMs: number): void {
    const known = [...this.#nodes.values()].filter(({ contact }) => contact !== 'unknown');
    const areMostOverdue = (marginMs: number): boolean => {
      const dueMs = nowMs - heartbeatMs - marginMs;
      const { length } = known.filter((node) => node.isSuspected || node.heardMs <= dueMs);
      return outageGraceMs > 0 && length >= OUTAGE_NODES_MIN && length > known.length / 2;
    };
    this.#mayBeOutage = areMostOverdue(0);
    // Without the margin, each slightly late heartbeat would restart a silent node's timeouts.
    if (areMostOverdue(this.#outageMs === undefined ? SUSPECT_EPSILON_MS : 0)) {
      this.#outageMs ??= nowMs;
      return;
    }
    if (this.#outageMs === undefined) return;
    this.#outageMs = undefined;
    for (const node of known) {
      const isHeld = node.verdict === 'outage';
      if (isHeld) node.fromMs = nowMs;
      // A probe that failed in the outage says nothing about a node that is not held yet, either.
      if (isHeld || node.isHostSilent) node.hostFromMs = Math.max(node.hostFromMs, nowMs);
    }
  }
}

function heardAt(nowMs: number, sinceMs: number, announcedMs?: number): Watched {
  return {
    heardMs: nowMs,
    sinceMs,
    contact: 'heard',
    announcedMs,
    verdict: announcedMs === undefined ? 'present' : 'restart',
    fromMs: nowMs,
    hostFromMs: nowMs,
    isHostSilent: false,
    probedMs: Number.NEGATIVE_INFINITY,
    isProbing: false,
    isSuspected: false,
    isExcused: false,
  };
}

/** Returns the time without a sign of life after which an agent or a host counts as silent. */
function timeoutOf({ isSuspected, contact }: Watched, { heartbeatMs }: LivenessTimes): number {
  if (isSuspected) return heartbeatMs + SUSPECT_EPSILON_MS;
  return heartbeatMs * HEARTBEATS_MISSED_MAX * (contact === 'heard' ? 1 : FIRST_CONTACT_FACTOR);
}
