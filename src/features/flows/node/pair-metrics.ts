import type { Metrics, Sample } from '../../../io/metrics.ts';
import type { PairSide } from '../../../protocol/pair-statistics.ts';
import { FLOW_REFUSALS } from '../../../routing-mesh/connections/flow-event.ts';
import type { FlowHistory } from './flow-history.ts';
import type { Pair } from './pair-table.ts';

type History = Pick<FlowHistory, 'pairs' | 'refusals' | 'lost'>;

/** Adds the metrics of flow records. They have no samples outside a cluster. */
export function addPairMetrics(metrics: Metrics, history: () => History | undefined): void {
  // The metrics of one scrape are read at the same time, and share one sample.
  const pairs = async () => (await history()?.pairs()) ?? [];
  const perPair = (read: (pair: Pair) => Sample[]) => async () =>
    (await pairs()).flatMap((pair) =>
      read(pair).map((one): Sample => [labelOf(pair.source), labelOf(pair.destination), ...one]),
    );
  metrics.add({
    'weft_pair_flows_total{source,destination,verdict}': {
      help: 'Flows from one service to another, by verdict.',
      read: perPair(({ accepted, refused }) => Object.entries({ accepted, refused })),
    },
    'weft_pair_failures_total{source,destination}': {
      help: 'Accepted flows that the server rejected or did not answer.',
      read: perPair(({ failed }) => [[failed]]),
    },
    'weft_pair_bytes_total{source,destination,direction}': {
      help: 'Bytes that the source sent and received in ended and open flows, with headers.',
      read: perPair((pair) =>
        Object.entries({ sent: pair.sentBytes, received: pair.receivedBytes }),
      ),
    },
    'weft_pair_open_flows{source,destination}': {
      help: 'Flows from one service to another that have not ended, without incomplete handshakes.',
      read: perPair(({ openFlows }) => [[openFlows]]),
    },
    'weft_flow_refusals_total{reason}': {
      help: 'Flows that this node refused, by reason.',
      read: () =>
        history()
          ?.refusals.map((count, code): Sample => [FLOW_REFUSALS[code] ?? '', count])
          .filter(([reason]) => reason !== 'none'),
    },
    weft_flow_events_lost_total: {
      help: 'Starts and ends of flows that are missing from the records, because the agent was busy.',
      read: () => history()?.lost,
    },
  });
  metrics.addHistograms({
    name: 'weft_pair_connect_seconds',
    help: 'Time from the SYN of a TCP connection to the answer of its server.',
    labels: ['source', 'destination'],
    read: async () =>
      (await pairs())
        .map((pair) => ({ labels: labelsOf(pair), counts: pair.connectSeconds }))
        .filter(({ counts }) => counts.count > 0),
  });
}

function labelsOf({ source, destination }: Pair): Record<string, string> {
  return { source: labelOf(source), destination: labelOf(destination) };
}

/** Puts the sides that are not services in parentheses, which no service name has. */
function labelOf({ kind, name }: PairSide): string {
  return kind === 'task' ? name : `(${name})`;
}
