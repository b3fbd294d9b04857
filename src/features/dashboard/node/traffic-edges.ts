import type { Edge, Party, Refusal } from '../../../protocol/dashboard-types.ts';
import {
  mergePairs,
  type PairSide,
  type PairStatistics,
} from '../../../protocol/pair-statistics.ts';

/** Maximum number of edges, and of refusals, in the dashboard's state. */
const ROWS_MAX = 500;

const PARTY_OF_SIDE: Readonly<Record<PairSide['kind'], Party['kind']>> = {
  task: 'service',
  container: 'container',
  host: 'host',
  outside: 'outside',
  unknown: 'other',
};

/** Pairs of one node, with the arrival time of their report. */
interface ReportedPairs {
  readonly report: { readonly pairs: readonly PairStatistics[] };
  readonly atMs: number;
}

/** Adds up the pairs of all nodes. The busiest edges and the newest refusals come first. */
export function trafficOf(reports: readonly ReportedPairs[]): {
  readonly edges: Edge[];
  readonly refusals: Refusal[];
} {
  // All ages refer to the arrival of the newest report.
  const nowMs = Math.max(0, ...reports.map(({ atMs }) => atMs));
  const pairs = mergePairs(
    reports.flatMap(({ report, atMs }) =>
      report.pairs.map((pair) => ({
        ...pair,
        problems: pair.problems.map((one) => ({ ...one, ageMs: one.ageMs + nowMs - atMs })),
      })),
    ),
  );
  const edges = pairs.filter(hasAcceptedTraffic).map(edgeOf);
  const refusals = pairs.flatMap((pair) => refusalsOf(pair, nowMs));
  const activity = (edge: Edge): number => edge.openFlows + edge.flowsPerSecond + edge.failures;
  return {
    edges: edges.sort((a, b) => activity(b) - activity(a)).slice(0, ROWS_MAX),
    refusals: refusals.sort((a, b) => b.lastAtMs - a.lastAtMs).slice(0, ROWS_MAX),
  };
}

/** Checks whether a pair has an edge. Refusals also keep a pair from being idle. */
function hasAcceptedTraffic(pair: PairStatistics): boolean {
  if (pair.openFlows > 0 || pair.acceptedPerSecond > 0) return true;
  const outcomes = new Set(pair.problems.map(({ outcome }) => outcome));
  return outcomes.has('failed') || (pair.accepted > 0 && !outcomes.has('refused'));
}

function edgeOf(pair: PairStatistics): Edge {
  const { openFlows, openConnections, connectMs, problems } = pair;
  const failed = problems.filter(({ outcome }) => outcome === 'failed');
  return {
    from: partyOf(pair.source),
    to: partyOf(pair.destination),
    ports: pair.ports.toSorted(),
    openFlows,
    openConnections,
    flowsPerSecond: pair.acceptedPerSecond,
    bytesPerSecond: Math.round(pair.sentBytesPerSecond + pair.receivedBytesPerSecond),
    ...(connectMs !== undefined && { connectMs }),
    failures: failed.reduce((sum, { count }) => sum + count, 0),
  };
}

function refusalsOf({ source, destination, problems }: PairStatistics, nowMs: number): Refusal[] {
  return problems
    .filter(({ outcome }) => outcome !== 'failed')
    .map(({ outcome, protocol, port, flowId, reason, rule, count, ageMs }) => ({
      from: partyOf(source),
      to: partyOf(destination),
      port: port === undefined ? protocol : `${port}/${protocol}`,
      flowId,
      reason,
      ...(rule !== undefined && { rule }),
      isTrial: outcome === 'trial',
      count,
      lastAtMs: Math.round(nowMs - ageMs),
    }));
}

function partyOf({ kind, name }: PairSide): Party {
  return { kind: PARTY_OF_SIDE[kind], name };
}
