import type { PartyNames } from './recorded-flow.ts';

/**
 * Side of a pair: a service, a host, `containers` without a service, `outside`, `unknown`, or
 * `other` for the pairs beyond a node's limit.
 */
export type PairSide = Pick<PartyNames, 'kind' | 'name' | 'serviceId'>;

/** Recent flows of a pair that were refused, or that failed, for one reason and port. */
export interface PairProblem {
  /** `refused`: by weft. `failed`: by the server. `trial`: accepted against a trial rule. */
  readonly outcome: 'refused' | 'failed' | 'trial';
  /** Reason of a refusal, or the end of a failed flow (`rejected`, `unanswered`). */
  readonly reason: string;
  readonly rule?: string | undefined;
  readonly protocol: string;
  readonly port?: number | undefined;
  /** Number of flows since the problem began. A problem ends after a minute without a flow. */
  readonly count: number;
  /** Time since the newest flow. */
  readonly ageMs: number;
  /** Id of the newest flow's record. */
  readonly flowId: string;
}

/** Traffic from one side to another. Rates are averages over the last seconds. */
export interface PairStatistics {
  readonly source: PairSide;
  readonly destination: PairSide;
  /** Established TCP connections. */
  readonly openConnections: number;
  /** All flows that have not ended, including UDP, ICMP and connection attempts. */
  readonly openFlows: number;
  readonly acceptedPerSecond: number;
  readonly refusedPerSecond: number;
  readonly failedPerSecond: number;
  readonly sentBytesPerSecond: number;
  readonly receivedBytesPerSecond: number;
  /** Moving average of the connect times. Absent until a server has answered. */
  readonly connectMs?: number | undefined;
  /** Number of flows since the agent started. `refused` and `failed` cover the same time. */
  readonly accepted: number;
  readonly refused: number;
  readonly failed: number;
  /** Recently used server ports, such as `5432/tcp` or `icmp`. */
  readonly ports: readonly string[];
  /** Time since the last activity. 0 while a flow is open. */
  readonly idleMs: number;
  readonly problems: readonly PairProblem[];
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
