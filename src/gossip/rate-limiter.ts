/**
 * Maximum number of member names and peer addresses that the rate limiter tracks. Messages about
 * further members or peers are dropped.
 */
const NAMES_MAX = 4_096;

/**
 * Rate limiter that allows one message per interval for each name, such as a member name or peer
 * address. The number of tracked names is BOUNDED by {@link NAMES_MAX}.
 */
export class RateLimiter {
  readonly #intervalMs: number;
  readonly #untilMs = new Map<string, number>();

  /**
   * @param intervalMs - Minimum interval between two messages about the same member or to the same
   *   peer.
   */
  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /**
   * Checks whether the rate limit allows a message for the member or peer `name`. If so, blocks
   * further messages for one interval.
   */
  allow(name: string, nowMs: number): boolean {
    const untilMs = this.#untilMs.get(name);
    if (untilMs === undefined ? this.#untilMs.size >= NAMES_MAX : nowMs < untilMs) return false;
    this.#untilMs.set(name, nowMs + this.#intervalMs);
    return true;
  }

  /** Forgets the members and peers whose rate limit has expired. */
  expire(nowMs: number): void {
    for (const [name, untilMs] of this.#untilMs) {
      if (untilMs <= nowMs) this.#untilMs.delete(name);
    }
  }
}
