export interface HistogramCounts {
  /** Inclusive upper bounds, ascending. A sample above the last one falls into no bucket. */
  readonly bounds: readonly number[];
  /** Number of samples in each histogram bucket. The counts are not cumulative. */
  readonly counts: readonly number[];
  /** Total number of samples in the histogram, including samples above the highest bucket. */
  readonly count: number;
  readonly sum: number;
}

export class Histogram implements HistogramCounts {
  readonly bounds: readonly number[];
  readonly #counts: number[];
  #count = 0;
  #sum = 0;

  constructor(bounds: readonly number[]) {
    this.bounds = bounds;
    this.#counts = bounds.map(() => 0);
  }

  get counts(): readonly number[] {
    return this.#counts;
  }

  get count(): number {
    return this.#count;
  }

  get sum(): number {
    return this.#sum;
  }

  observe(value: number): void {
    this.#count += 1;
    this.#sum += value;
    const bucket = this.bounds.findIndex((bound) => value <= bound);
    if (bucket >= 0) this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
  }
}
