/** Maximum number of tracked names. Messages for further names are dropped. */
const NAMES_MAX = 4_096;

/** Limit of one message per interval for each member or address. BOUNDED by {@link NAMES_MAX}. */
export class RateLimiter {
  readonly #intervalMs: number;
  readonly #untilMs = new Map<string, number>();

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs;
  }

  /** Checks whether a message for `name` may go, and if so blocks others for one interval. */
  allow(name: string, nowMs: number): boolean {
    const untilMs = this.#untilMs.get(name);
    if (untilMs === undefined ? this.#untilMs.size >= NAMES_MAX : nowMs < untilMs) return false;
    this.#untilMs.set(name, nowMs + this.#intervalMs);
    return true;
  }

  expire(nowMs: number): void {
    for (const [name, untilMs] of this.#untilMs) {
      if (untilMs <= nowMs) this.#untilMs.delete(name);
    }
  }
}
