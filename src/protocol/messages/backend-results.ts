/**
 * Numbers of TCP connections that a node's clients have opened to one backend through a VIP or a
 * published port. A connection counts at most once, and not at all if it proves nothing.
 */
export interface ConnectionCounts {
  /** Connections that the backend has accepted, unless the backend turned out to be frozen. */
  readonly good: number;
  /** Connections that the backend has refused, left without a SYN-ACK, or got while frozen. */
  readonly failed: number;
  /** Accepted connections of the HTTP proxy whose request ended with a status of 5xx. */
  readonly httpErrors?: number;
}

/** A node's source of {@link ConnectionCounts}. It also counts while outlier detection is off. */
export interface BackendResults {
  /**
   * Returns the counts of a service's backends by task ID. The counts grow from the start of the
   * agent, and end when the backend stops being active. An unused backend is absent.
   */
  counts(serviceId: string): ReadonlyMap<string, ConnectionCounts>;
}
