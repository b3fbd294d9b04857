/** Missed heartbeats after which a node counts as down. */
const HEARTBEATS_MISSED_MAX = 3;
/** When gossip has lost a node too, one heartbeat and this much are enough. */
const SUSPECT_EPSILON_MS = 500;
/** For nodes that have not been heard of since they joined, or since this manager started. */
const UNKNOWN_FACTOR = 2;
/** Maximum factor of the timeout while the manager itself is overloaded. */
const OVERLOAD_FACTOR = 4;

interface Watched {
  heardAtMs: number;
  graceMs: number;
}

/**
 * Which nodes have been silent for too long. Pure bookkeeping: all times are arguments, on the
 * monotonic clock. BOUNDED by the nodes of the cluster.
 */
export class NodeLiveness {
  readonly #nodes = new Map<string, Watched>();
  readonly #heartbeatMs: () => number;

  /** @param heartbeatMs - Says how often nodes report. */
  constructor(heartbeatMs: () => number) {
    this.#heartbeatMs = heartbeatMs;
  }

  /** Starts to wait for a node that has not been heard of yet; nothing happens if it is watched. */
  expect(nodeId: string, nowMs: number): void {
    if (this.#nodes.has(nodeId)) return;
    this.#nodes.set(nodeId, { heardAtMs: nowMs, graceMs: this.downAfterMs * UNKNOWN_FACTOR });
  }

  /** A sign of life. */
  heard(nodeId: string, nowMs: number): void {
    this.#nodes.set(nodeId, { heardAtMs: nowMs, graceMs: this.downAfterMs });
  }

  /** Somebody else lost the node: shortens the wait until it is heard of again. */
  suspect(nodeId: string): void {
    const watched = this.#nodes.get(nodeId);
    if (watched === undefined) return;
    watched.graceMs = Math.min(watched.graceMs, this.#heartbeatMs() + SUSPECT_EPSILON_MS);
  }

  /** Waits longer for a node's next report, unless gossip has lost the node. */
  excuse(nodeId: string): void {
    const watched = this.#nodes.get(nodeId);
    if (watched === undefined || watched.graceMs < this.downAfterMs) return;
    watched.graceMs = this.downAfterMs * OVERLOAD_FACTOR;
  }

  /** Stops watching a node. */
  forget(nodeId: string): void {
    this.#nodes.delete(nodeId);
  }

  /** The nodes that are down by `nowMs`; they are not watched any more. */
  takeExpired(nowMs: number): string[] {
    const expired: string[] = [];
    for (const [nodeId, { heardAtMs, graceMs }] of this.#nodes) {
      if (heardAtMs + graceMs <= nowMs) expired.push(nodeId);
    }
    for (const nodeId of expired) this.#nodes.delete(nodeId);
    return expired;
  }

  /** When the next node expires if nothing is heard; undefined if none is watched. */
  get nextDeadlineMs(): number | undefined {
    let nextMs = Number.POSITIVE_INFINITY;
    for (const { heardAtMs, graceMs } of this.#nodes.values()) {
      nextMs = Math.min(nextMs, heardAtMs + graceMs);
    }
    return Number.isFinite(nextMs) ? nextMs : undefined;
  }

  /** A ready node that has not been heard of for this long is down. */
  get downAfterMs(): number {
    return this.#heartbeatMs() * HEARTBEATS_MISSED_MAX;
  }
}
