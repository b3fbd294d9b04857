/** Schedule of a periodic action. Missed runs are skipped. */
export class Periodic {
  #nextMs: number;
  #lastMs = Number.NEGATIVE_INFINITY;

  /** @param firstMs - Time at which the periodic action first runs. */
  constructor(firstMs: number) {
    this.#nextMs = firstMs;
  }

  get nextMs(): number {
    return this.#nextMs;
  }

  /**
   * Checks whether the periodic action is due, and if so schedules its next run.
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
   * Makes the periodic action run early: `pauseMs` after its previous run, or now if that time has
   * passed.
   */
  hasten(nowMs: number, pauseMs: number): void {
    this.#nextMs = Math.min(this.#nextMs, Math.max(nowMs, this.#lastMs + pauseMs));
  }
}
