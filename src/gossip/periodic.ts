/** Schedule of a periodic action. Missed runs are skipped. */
export class Periodic {
  #nextMs: number;
  #lastMs = Number.NEGATIVE_INFINITY;

  constructor(firstMs: number) {
    this.#nextMs = firstMs;
  }

  get nextMs(): number {
    return this.#nextMs;
  }

  /** Checks whether the action is due, and if so schedules its next run. */
  take(nowMs: number, intervalMs: number): boolean {
    if (nowMs < this.#nextMs) return false;
    this.#lastMs = nowMs;
    const onTimeMs = this.#nextMs + intervalMs;
    this.#nextMs = onTimeMs > nowMs ? onTimeMs : nowMs + intervalMs;
    return true;
  }

  /** Advances the next run to `pauseMs` after the previous one, or to now if that has passed. */
  hasten(nowMs: number, pauseMs: number): void {
    this.#nextMs = Math.min(this.#nextMs, Math.max(nowMs, this.#lastMs + pauseMs));
  }
}
