/**
 * Numbers of TCP connections that a node's clients have opened to one backend through a VIP or a
 * published port. A connection counts at most once, and not at all if it proves nothing.
 */
export interface ConnectionCounts {
  /** Connections on which the backend has sent data. */
  readonly good: number;
  /** Connections that the backend has refused, or left without an answer. */
  readonly failed: number;
}

/** A node's source of {@link ConnectionCounts}. It also counts while outlier detection is off. */
export interface BackendResults {
  /**
   * Returns the counts of a service's backends by task ID. The counts grow from the start of the
   * agent, and end with the backend. A backend without a counted connection is absent.
   */
  counts(serviceId: string): ReadonlyMap<string, ConnectionCounts>;
}
