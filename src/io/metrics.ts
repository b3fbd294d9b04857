import { createHistogram } from 'node:perf_hooks';
import { Counter, collectDefaultMetrics, Gauge, Registry } from 'prom-client';
import type { HistogramCounts } from '../core/histogram.ts';

/** Value of a series. True is 1, false is 0, and undefined omits the series. */
type Value = number | boolean | undefined;

/** One series: the values of its labels, which must not name connections or containers. */
export type Sample = readonly [...labels: string[], value: Value];

/** Counter or gauge that is read at each scrape. Only a metric without labels has a bare value. */
export interface MetricSource {
  readonly help: string;
  readonly read: () => Value | Iterable<Sample> | Promise<Iterable<Sample> | undefined>;
}

/** Histogram without labels whose counts are read at each scrape. */
export interface HistogramSource {
  /** Prometheus name of the histogram. The name begins with `weft_` and uses base units. */
  readonly name: string;
  readonly help: string;
  /** Returns undefined while the measured component does not exist. */
  readonly read: () => HistogramCounts | undefined;
}

/** Histograms with labels whose counts are read at each scrape. */
export interface HistogramsSource extends Pick<HistogramSource, 'name' | 'help'> {
  readonly labels: readonly string[];
  readonly read: () => Promise<readonly LabeledCounts[]> | readonly LabeledCounts[];
}

/** Counts of one histogram, and its labels. */
export interface LabeledCounts {
  readonly labels: Readonly<Record<string, string>>;
  readonly counts: HistogramCounts;
}

/** Statistics of the event loop's delays, in seconds. */
export type LagSummary = Readonly<
  Record<'min' | 'max' | 'mean' | 'stddev' | 'p50' | 'p90' | 'p99', number>
>;

/** Default gauges of prom-client that break Prometheus' naming rules (`promtool check metrics`). */
const MISNAMED_DEFAULTS = [
  'nodejs_active_handles_total',
  'nodejs_active_requests_total',
  'nodejs_active_resources_total',
];

/**
 * Sampling interval for prom-client's event loop monitor. The monitor cannot be disabled, so an
 * interval of 24 days keeps it idle. {@link EventLoopLag} replaces that monitor.
 */
const UNUSED_MONITOR_INTERVAL_MS = 0x7fff_ffff;

/** Interval between measurements of the event loop's delay. Each measurement wakes the thread. */
const SAMPLE_INTERVAL_MS = 500;
/** Maximum event loop delay that can be recorded: one hour. */
const DELAY_US_MAX = 3_600_000_000;

/** Registry of the agent's Prometheus metrics. Values are computed only during a scrape. */
export class Metrics {
  /** All added metrics, in order. The reference's table derives from them. */
  readonly declared: (Omit<HistogramsSource, 'read'> & { kind: string })[] = [];
  readonly #registry = new Registry();
  readonly #histograms: HistogramsSource[] = [];
  readonly #lag = new EventLoopLag();
  #lagSummary: LagSummary = this.#lag.take();

  constructor() {
    collectDefaultMetrics({
      register: this.#registry,
      eventLoopMonitoringPrecision: UNUSED_MONITOR_INTERVAL_MS,
    });
    this.#replaceLagGauges();
    this.#lag.start();
    for (const name of MISNAMED_DEFAULTS) this.#registry.removeSingleMetric(name);
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  /**
   * Registers metrics by `name` or `name{label,label}`. A name begins with `weft_` and uses base
   * units. A name that ends in `_total` is a counter, and any other is a gauge.
   */
  add(sources: Readonly<Record<string, MetricSource>>): void {
    for (const [key, source] of Object.entries(sources)) {
      const [name = key, ...labels] = key.match(/\w+/g) ?? [];
      this.#add(name, labels, source);
    }
  }

  addHistogram({ read, ...source }: HistogramSource): void {
    const readAll = (): LabeledCounts[] => {
      const counts = read();
      return counts === undefined ? [] : [{ labels: {}, counts }];
    };
    this.addHistograms({ ...source, labels: [], read: readAll });
  }

  addHistograms(source: HistogramsSource): void {
    this.declared.push({ ...source, kind: 'histogram' });
    this.#histograms.push(source);
  }

  async text(): Promise<string> {
    this.#lagSummary = this.#lag.take();
    const parts = [this.#registry.metrics(), ...this.#histograms.map(histogramText)];
    return (await Promise.all(parts)).join('\n');
  }

  #add(name: string, labels: readonly string[], { help, read }: MetricSource): void {
    const kind = name.endsWith('_total') ? 'counter' : 'gauge';
    this.declared.push({ name, kind, help, labels });
    const metric = new (kind === 'counter' ? Counter : Gauge)({
      name,
      help,
      labelNames: labels,
      registers: [this.#registry],
      collect: async (): Promise<void> => {
        const result = await read();
        metric.reset(); // Each sample is a running total.
        // prom-client would report 0 for a gauge that has neither labels nor a value.
        if (kind === 'gauge' && labels.length === 0) metric.remove();
        for (const sample of typeof result === 'object' ? result : [[result]]) {
          const value = sample.at(-1);
          const named = Object.fromEntries(labels.map((label, at) => [label, `${sample[at]}`]));
          if (value === undefined) continue;
          if (metric instanceof Gauge) metric.set(named, Number(value));
          else metric.inc(named, Number(value));
        }
      },
    });
  }

  #replaceLagGauges(): void {
    for (const statistic of Object.keys(this.#lagSummary) as (keyof LagSummary)[]) {
      const name = `nodejs_eventloop_lag_${statistic}_seconds`;
      this.#registry.removeSingleMetric(name);
      const help = `Delay of the event loop since the last scrape: ${statistic} of the samples.`;
      this.#add(name, [], { help, read: () => this.#lagSummary[statistic] });
    }
  }
}

/** Renders histograms by hand, because those of prom-client accept no precomputed counts. */
async function histogramText({ name, help, read }: HistogramsSource): Promise<string> {
  const lines = [`# HELP ${name} ${help}`, `# TYPE ${name} histogram`];
  for (const { labels, counts: histogram } of await read()) {
    const { bounds, counts, count, sum } = histogram;
    const pairs = Object.entries(labels).map(([key, value]) => `${key}=${JSON.stringify(value)}`);
    const bucket = (bound: number | string) => `${name}_bucket{${[...pairs, `le="${bound}"`]}}`;
    const own = pairs.length === 0 ? '' : `{${pairs}}`;
    let below = 0;
    for (const [index, bound] of bounds.entries()) {
      below += counts[index] ?? 0;
      lines.push(`${bucket(bound)} ${below}`);
    }
    lines.push(
      `${bucket('+Inf')} ${count}`,
      `${name}_sum${own} ${sum}`,
      `${name}_count${own} ${count}`,
    );
  }
  return `${lines.join('\n')}\n`;
}

/**
 * Sampler of the calling thread's event loop delay. Node's `monitorEventLoopDelay` is not used,
 * because it adds its sampling interval to each delay and would need very frequent wake-ups.
 */
export class EventLoopLag {
  readonly #delaysUs = createHistogram({ highest: DELAY_US_MAX, figures: 2 });
  #summary: LagSummary = { min: 0, max: 0, mean: 0, stddev: 0, p50: 0, p90: 0, p99: 0 };

  /** Starts measuring the event loop's delay. Measuring continues until the thread exits. */
  start(): void {
    let lastMs = performance.now();
    setInterval(() => {
      const nowMs = performance.now();
      this.record(nowMs - lastMs - SAMPLE_INTERVAL_MS);
      lastMs = nowMs;
    }, SAMPLE_INTERVAL_MS).unref();
  }

  record(delayMs: number): void {
    this.#delaysUs.record(Math.min(DELAY_US_MAX, Math.max(1, Math.round(delayMs * 1_000))));
  }

  /** Summarizes the delays since the last call, or repeats the last summary if there are none. */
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
