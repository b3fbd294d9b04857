/** Maximum number of rate-limited names. Messages about further names are dropped. */
const NAMES_MAX = 4_096;

/** Limits repeated messages to one per name and interval. BOUNDED by {@link NAMES_MAX}. */
export class RateLimiter {
  readonly #intervalMs: number;
  readonly #untilMs = new Map<string, number>();

  /** @param intervalMs - Minimum interval between two messages for one name. */
  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /** Checks whether a message for `name` is allowed now, and if so starts a new interval. */
  allow(name: string, nowMs: number): boolean {
    const untilMs = this.#untilMs.get(name);
    if (untilMs === undefined ? this.#untilMs.size >= NAMES_MAX : nowMs < untilMs) return false;
    this.#untilMs.set(name, nowMs + this.#intervalMs);
    return true;
  }

  /** Removes the names whose interval has ended. */
  expire(nowMs: number): void {
    for (const [name, untilMs] of this.#untilMs) {
      if (untilMs <= nowMs) this.#untilMs.delete(name);
    }
  }
}
