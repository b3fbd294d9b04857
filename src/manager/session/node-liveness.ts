/** Maximum number of missed heartbeats. At this count, a node is marked as down. */
const HEARTBEATS_MISSED_MAX = 3;
/**
 * Margin added to one heartbeat interval to get the timeout of a node that gossip reports as
 * failed.
 */
const SUSPECT_EPSILON_MS = 500;
/**
 * Multiplier of the heartbeat timeout for nodes that have not connected since they joined or since
 * this leader started.
 */
const FIRST_CONTACT_FACTOR = 2;
/** Multiplier of the nodes' heartbeat timeout while the leader itself is overloaded. */
const OVERLOAD_FACTOR = 4;

interface Watched {
  lastSeenMs: number;
  graceMs: number;
}

/**
 * Tracks the heartbeat deadline of each node. Has no timers: callers pass times from the monotonic
 * clock. Memory is BOUNDED by the number of nodes.
 */
export class NodeLiveness {
  readonly #nodes = new Map<string, Watched>();
  readonly #heartbeatMs: () => number;

  /** @param heartbeatMs - Returns the current heartbeat interval. */
  constructor(heartbeatMs: () => number) {
    this.#heartbeatMs = heartbeatMs;
  }

  /**
   * Starts the timeout for a node's first heartbeat. Does nothing if the node is already tracked.
   */
  expect(nodeId: string, nowMs: number): void {
    if (this.#nodes.has(nodeId)) return;
    this.#nodes.set(nodeId, {
      lastSeenMs: nowMs,
      graceMs: this.downAfterMs * FIRST_CONTACT_FACTOR,
    });
  }

  /** Records a node's heartbeat and restarts its timeout. */
  recordHeartbeat(nodeId: string, nowMs: number): void {
    this.#nodes.set(nodeId, { lastSeenMs: nowMs, graceMs: this.downAfterMs });
  }

  /**
   * Shortens the heartbeat timeout of a node that gossip reports as failed. The next heartbeat
   * restores the usual timeout.
   */
  suspect(nodeId: string): void {
    const watched = this.#nodes.get(nodeId);
    if (watched === undefined) return;
    watched.graceMs = Math.min(watched.graceMs, this.#heartbeatMs() + SUSPECT_EPSILON_MS);
  }

  /** Extends the timeout for a node's next heartbeat, unless gossip reports the node as failed. */
  extendTimeout(nodeId: string): void {
    const watched = this.#nodes.get(nodeId);
    if (watched === undefined || watched.graceMs < this.downAfterMs) return;
    watched.graceMs = this.downAfterMs * OVERLOAD_FACTOR;
  }

  /** Stops tracking a node's heartbeats. */
  forget(nodeId: string): void {
    this.#nodes.delete(nodeId);
  }

  /** Returns the nodes whose heartbeat timeout has expired at `nowMs`, and stops tracking them. */
  takeExpired(nowMs: number): string[] {
    const expired: string[] = [];
    for (const [nodeId, { lastSeenMs, graceMs }] of this.#nodes) {
      if (lastSeenMs + graceMs <= nowMs) expired.push(nodeId);
    }
    for (const nodeId of expired) this.#nodes.delete(nodeId);
    return expired;
  }

  /** Earliest heartbeat deadline of all nodes. Undefined if no node is tracked. */
  get nextDeadlineMs(): number | undefined {
    let nextMs = Number.POSITIVE_INFINITY;
    for (const { lastSeenMs, graceMs } of this.#nodes.values()) {
      nextMs = Math.min(nextMs, lastSeenMs + graceMs);
    }
    return Number.isFinite(nextMs) ? nextMs : undefined;
  }

  /** Timeout after which a ready node that sends no heartbeats is marked as down. */
  get downAfterMs(): number {
    return this.#heartbeatMs() * HEARTBEATS_MISSED_MAX;
  }
}
