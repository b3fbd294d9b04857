import { FLOW_REFUSALS } from '../../connections/flow-event.ts';
import type { MetricSource, Metrics } from '../../io/metrics.ts';
import type { PairSide } from '../../protocol/pair-statistics.ts';
import type { FlowHistory } from './flow-history.ts';
import type { Pair } from './pair-table.ts';

type History = Pick<FlowHistory, 'pairs' | 'refusals' | 'lost'>;
/** Metric with one sample per pair, or with one sample per pair and value of a further label. */
type PairMetric = Pick<MetricSource, 'name' | 'kind' | 'help'> & {
  readonly label?: string;
  readonly values: (pair: Pair) => Readonly<Record<string, number>>;
};

const PAIR_METRICS: readonly PairMetric[] = [
  {
    name: 'weft_pair_flows_total',
    kind: 'counter',
    help: 'Flows from one service to another, by verdict.',
    label: 'verdict',
    values: ({ accepted, refused }) => ({ accepted, refused }),
  },
  {
    name: 'weft_pair_failures_total',
    kind: 'counter',
    help: 'Accepted flows that the server rejected or did not answer.',
    values: ({ failed }) => ({ failed }),
  },
  {
    name: 'weft_pair_bytes_total',
    kind: 'counter',
    help: 'Bytes that the source sent and received in ended and open flows, with headers.',
    label: 'direction',
    values: (pair) => ({ sent: pair.sentBytes, received: pair.receivedBytes }),
  },
  {
    name: 'weft_pair_open_flows',
    kind: 'gauge',
    help: 'Flows from one service to another that have not ended, without incomplete handshakes.',
    values: ({ openFlows }) => ({ openFlows }),
  },
];

/** Adds the metrics of flow records. They have no samples outside a cluster. */
export function addPairMetrics(metrics: Metrics, history: () => History | undefined): void {
  // The metrics of one scrape are read at the same time, and share one sample.
  const pairs = async () => (await history()?.pairs()) ?? [];
  for (const { label, values, ...metric } of PAIR_METRICS) {
    metrics.add({
      ...metric,
      labels: ['source', 'destination', ...(label === undefined ? [] : [label])],
      read: async () =>
        (await pairs()).flatMap((pair) =>
          Object.entries(values(pair)).map(([key, value]) => ({
            labels: { ...labelsOf(pair), ...(label !== undefined && { [label]: key }) },
            value,
          })),
        ),
    });
  }
  metrics.addHistograms({
    name: 'weft_pair_connect_seconds',
    help: 'Time from the SYN of a TCP connection to the answer of its server.',
    labels: ['source', 'destination'],
    read: async () =>
      (await pairs())
        .map((pair) => ({ labels: labelsOf(pair), counts: pair.connectSeconds }))
        .filter(({ counts }) => counts.count > 0),
  });
  metrics.add({
    name: 'weft_flow_refusals_total',
    kind: 'counter',
    help: 'Flows that this node refused, by reason.',
    labels: ['reason'],
    read: () =>
      (history()?.refusals ?? [])
        .map((value, code) => ({ labels: { reason: FLOW_REFUSALS[code] ?? '' }, value }))
        .filter(({ labels }) => labels.reason !== 'none'),
  });
  metrics.addValue({
    name: 'weft_flow_events_lost_total',
    kind: 'counter',
    help: 'Starts and ends of flows that are missing from the records, because the agent was busy.',
    read: () => history()?.lost,
  });
}

function labelsOf({ source, destination }: Pair): Record<string, string> {
  return { source: labelOf(source), destination: labelOf(destination) };
}

/** Puts the sides that are not services in parentheses, which no service name has. */
function labelOf({ kind, name }: PairSide): string {
  return kind === 'task' ? name : `(${name})`;
}
