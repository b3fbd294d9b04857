// A timeout between nodes is its value on a LAN, plus the round trips that it must cover.

/**
 * Returns the measured round-trip time to a node, in milliseconds. The time is 0 on a LAN, and for
 * a node without a measurement.
 */
export type RoundTripOf = (nodeId: string) => number;

/**
 * Round trips that the timeout of a request on a new connection covers: TCP, TLS and the request
 * take three, and the rest repairs a lost segment. Also covers a lost SYN, which costs 1 s, if the
 * timeout on a LAN is at least that long.
 */
export const REQUEST_ROUND_TRIPS = 6;

/** Number of recent samples of which the shortest counts, so that a busy peer does not seem far. */
const SAMPLES_KEPT = 4;
/** Resolution of the estimate. A LAN stays below one step, and so keeps its exact timeouts. */
const STEP_MS = 10;
/** Maximum estimate, above any path on earth. It bounds the timeouts that derive from it. */
const ROUND_TRIP_MS_MAX = 1_000;

/** Estimate of the round-trip time that a path's length causes, without queues and stalls. */
export class Distance {
  /** Newest sample first. The list is BOUNDED by {@link SAMPLES_KEPT}. */
  #samplesMs: readonly number[] = [];
  #roundTripMs = 0;

  get roundTripMs(): number {
    return this.#roundTripMs;
  }

  measured(sampleMs: number): void {
    this.#samplesMs = [sampleMs, ...this.#samplesMs].slice(0, SAMPLES_KEPT);
    const shortestMs = Math.min(...this.#samplesMs, ROUND_TRIP_MS_MAX);
    this.#roundTripMs = Math.floor(shortestMs / STEP_MS) * STEP_MS;
  }
}

/** Returns the longest round-trip time to any of the nodes, or 0 without nodes. */
export function farthestMs(nodeIds: readonly string[], roundTripOf: RoundTripOf): number {
  return nodeIds.reduce((longestMs, id) => Math.max(longestMs, roundTripOf(id)), 0);
}
