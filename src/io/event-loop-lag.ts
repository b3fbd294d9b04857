import { createHistogram } from 'node:perf_hooks';

/** Interval between samples. Each sample wakes the thread. */
const SAMPLE_INTERVAL_MS = 500;
/** Maximum delay that the histogram holds: one hour. */
const DELAY_US_MAX = 3_600_000_000;

/** Statistics of the event loop's delays, in seconds. */
export type LagSummary = Readonly<
  Record<'min' | 'max' | 'mean' | 'stddev' | 'p50' | 'p90' | 'p99', number>
>;

/**
 * A sampler of the time by which the calling thread runs a timer late.
 * Node's `monitorEventLoopDelay` adds its interval to each delay, so that monitor needs a very short interval.
 */
export class EventLoopLag {
  readonly #delaysUs = createHistogram({ highest: DELAY_US_MAX, figures: 2 });
  #summary: LagSummary = { min: 0, max: 0, mean: 0, stddev: 0, p50: 0, p90: 0, p99: 0 };

  /** Takes samples for as long as the thread lives. */
  start(): void {
    let lastMs = performance.now();
    setInterval(() => {
      const nowMs = performance.now();
      this.record(nowMs - lastMs - SAMPLE_INTERVAL_MS);
      lastMs = nowMs;
    }, SAMPLE_INTERVAL_MS).unref();
  }

  /** Adds one sample. */
  record(delayMs: number): void {
    this.#delaysUs.record(Math.min(DELAY_US_MAX, Math.max(1, Math.round(delayMs * 1_000))));
  }

  /** Summarizes the samples since the last call. Repeats the last summary if there is no new sample. */
  take(): LagSummary {
    const delays = this.#delaysUs;
    if (delays.count === 0) return this.#summary;
    this.#summary = {
      min: delays.min / 1e6,
      max: delays.max / 1e6,
      mean: delays.mean / 1e6,
      stddev: delays.stddev / 1e6,
      p50: delays.percentile(50) / 1e6,
      p90: delays.percentile(90) / 1e6,
      p99: delays.percentile(99) / 1e6,
    };
    delays.reset();
    return this.#summary;
  }
}
