// Draws CPU and memory over the last minutes. Every chart begins at zero, and ends now.
import type { VNode } from 'preact';
import {
  USAGE_SAMPLES_MAX,
  USAGE_STEP_MS,
  type UsageSeries,
} from '../../../../protocol/messages/usage-series.ts';
import { formatAge, formatBytes, formatPercent } from '../data/figures.ts';
import type { Column } from './data-table.tsx';

/** Kinds of series. `topMin` is the least height of a chart, so that noise stays flat. */
const MEASURES = [
  { title: 'CPU', field: 'cpus', format: formatPercent, topMin: 0.1 },
  { title: 'Memory', field: 'memoryBytes', format: formatBytes, topMin: 1e6 },
] as const;
type Measure = (typeof MEASURES)[number];

const WIDTH = USAGE_SAMPLES_MAX - 1;
const HEIGHT = 100;
const PERIOD = formatAge(USAGE_SAMPLES_MAX * USAGE_STEP_MS);
/** Room above the peak, as a factor. */
const HEADROOM = 1.15;

function Plot(props: { readonly samples: readonly number[]; readonly measure: Measure }): VNode {
  const { samples, measure } = props;
  const peak = Math.max(...samples);
  const top = Math.max(peak, measure.topMin) * HEADROOM;
  const first = USAGE_SAMPLES_MAX - samples.length;
  const line = samples
    .map((sample, index) => `${first + index} ${(HEIGHT * (1 - sample / top)).toFixed(1)}`)
    .join('L');
  return (
    <svg class="plot" viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img">
      <title>{`${measure.title} in the last ${PERIOD}, at most ${measure.format(peak)}`}</title>
      <path class="area" d={`M${first} ${HEIGHT}L${line}V${HEIGHT}z`} />
      <path class="line" d={`M${line}h0`} />
    </svg>
  );
}

/** Returns a table's columns for CPU and memory, each with a small chart and the latest sample. */
export function usageColumns<Row>(usageOf: (row: Row) => UsageSeries | undefined): Column<Row>[] {
  return MEASURES.map((measure) => ({
    title: measure.title,
    kind: 'number',
    value: (row) => usageOf(row)?.[measure.field]?.at(-1),
    cell: (row) => {
      const samples = usageOf(row)?.[measure.field] ?? [];
      const latest = samples.at(-1);
      if (latest === undefined) return undefined;
      return (
        <span class="usage">
          {measure.format(latest)}
          <Plot samples={samples} measure={measure} />
        </span>
      );
    },
  }));
}

/** Shows the charts of all tasks of a service or node. Omits a chart without samples. */
export function UsageCharts({ usage }: { readonly usage: UsageSeries | undefined }): VNode {
  const charts = MEASURES.map((measure) => {
    const samples = usage?.[measure.field] ?? [];
    const latest = samples.at(-1);
    if (latest === undefined) return undefined;
    return (
      <figure key={measure.title} class="panel chart">
        <figcaption>
          <span class="quiet">{measure.title}</span>
          <strong>{measure.format(latest)}</strong>
          <small class="quiet">peak {measure.format(Math.max(...samples))}</small>
        </figcaption>
        <Plot samples={samples} measure={measure} />
        <small class="quiet">
          <span>{PERIOD} ago</span>
          <span>all tasks</span>
          <span>now</span>
        </small>
      </figure>
    );
  });
  return <div class="charts">{charts}</div>;
}
