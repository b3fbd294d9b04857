/** Schedule of a periodic action. Missed runs are skipped. */
export class Periodic {
  #nextMs: number;
  #lastMs = Number.NEGATIVE_INFINITY;

  /** @param firstMs - Time of the first run. */
  constructor(firstMs: number) {
    this.#nextMs = firstMs;
  }

  get nextMs(): number {
    return this.#nextMs;
  }

  /**
   * Checks whether the action is due, and if so schedules the next run.
   *
   * @param intervalMs - Interval until the next run.
   */
  take(nowMs: number, intervalMs: number): boolean {
    if (nowMs < this.#nextMs) return false;
    this.#lastMs = nowMs;
    const onTimeMs = this.#nextMs + intervalMs;
    this.#nextMs = onTimeMs > nowMs ? onTimeMs : nowMs + intervalMs;
    return true;
  }

  /**
   * Moves the next run forward to `pauseMs` after the previous run, or to now if that time has
   * passed.
   */
  hasten(nowMs: number, pauseMs: number): void {
    this.#nextMs = Math.min(this.#nextMs, Math.max(nowMs, this.#lastMs + pauseMs));
  }
}
