import type { PairProblem, ReportedPair } from './messages/dashboard-messages.ts';
import type { PartyNames } from './messages/flow-record.ts';

export type PairSide = Pick<PartyNames, 'kind' | 'name' | 'serviceId'>;

/** Traffic of a pair, with the IDs of its services. */
export interface PairStatistics extends ReportedPair {
  readonly source: PairSide;
  readonly destination: PairSide;
}

const SUMMED = [
  'openConnections',
  'openFlows',
  'acceptedPerSecond',
  'refusedPerSecond',
  'failedPerSecond',
  'sentBytesPerSecond',
  'receivedBytesPerSecond',
  'accepted',
  'refused',
  'failed',
] as const;

/** Adds up the statistics of several nodes. Only one node counts each flow. */
export function mergePairs(pairs: readonly PairStatistics[]): PairStatistics[] {
  const groups = Map.groupBy(pairs, ({ source, destination }) =>
    JSON.stringify([source.kind, source.name, destination.kind, destination.name]),
  );
  return Array.from(groups.values(), (group) => group.reduce(addPairs));
}

function addPairs(a: PairStatistics, b: PairStatistics): PairStatistics {
  const problems = Map.groupBy([...a.problems, ...b.problems], (one) =>
    JSON.stringify([one.outcome, one.reason, one.rule, one.protocol, one.port]),
  );
  return {
    ...a,
    ...Object.fromEntries(SUMMED.map((field) => [field, a[field] + b[field]])),
    connectMs: meanConnectMs(a, b),
    ports: [...new Set([...a.ports, ...b.ports])],
    idleMs: Math.min(a.idleMs, b.idleMs),
    problems: Array.from(problems.values(), (group) => group.reduce(addProblems)),
  };
}

function meanConnectMs(a: PairStatistics, b: PairStatistics): number | undefined {
  if (a.connectMs === undefined || b.connectMs === undefined) return a.connectMs ?? b.connectMs;
  const [weightA, weightB] = [Math.max(a.accepted, 1), Math.max(b.accepted, 1)];
  return (a.connectMs * weightA + b.connectMs * weightB) / (weightA + weightB);
}

function addProblems(a: PairProblem, b: PairProblem): PairProblem {
  return { ...(a.ageMs <= b.ageMs ? a : b), count: a.count + b.count };
}
