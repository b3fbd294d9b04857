/** Maximum number of clock reads of one measurement. They take about 10 ms. */
const READS_MAX = 50_000;
/** Maximum error of a measurement that ends the wait. The fast path crosses a link in a few µs. */
const ERROR_MS_MAX = 0.001;

/**
 * Converter from the monotonic clock to the wall clock. `Date.now` has whole milliseconds, which
 * cannot order the packets of two nodes. The moment at which its value changes is exact.
 */
export class PreciseClock {
  readonly #monotonicMs: () => number;
  readonly #epochMs: () => number;
  #originMs = Number.NaN;

  constructor(monotonicMs: () => number, epochMs: () => number) {
    this.#monotonicMs = monotonicMs;
    this.#epochMs = epochMs;
  }

  /** Returns the monotonic time, and the wall-clock time at which the monotonic clock was zero. */
  read(): { readonly nowUs: number; readonly originUs: number } {
    // Both clocks run at the same speed, so only a step of the wall clock moves the origin.
    const errorMs = this.#originMs + this.#monotonicMs() - this.#epochMs();
    if (!(errorMs > -0.1 && errorMs < 1.1)) this.#measure();
    return { nowUs: this.#monotonicMs() * 1_000, originUs: this.#originMs * 1_000 };
  }

  /** Narrows the origin down from both sides. */
  #measure(): void {
    let [least, most] = [Number.NEGATIVE_INFINITY, Number.POSITIVE_INFINITY];
    let beforeMs = this.#monotonicMs();
    for (let turn = 0; turn < READS_MAX && most - least > ERROR_MS_MAX; turn++) {
      const epochMs = this.#epochMs();
      const afterMs = this.#monotonicMs();
      least = Math.max(least, epochMs - afterMs);
      most = Math.min(most, epochMs + 1 - beforeMs);
      beforeMs = afterMs;
    }
    this.#originMs = least;
  }
}
