import type { HistogramCounts } from '../../../core/histogram.ts';
import { PROTO_TCP } from '../../../core/net/packet.ts';
import type { PairProblem } from '../../../protocol/messages/dashboard-messages.ts';
import type { PairSide, PairStatistics } from '../../../protocol/pair-statistics.ts';
import {
  type FlowRow,
  flowIdOf,
  hasPorts,
  protocolName,
  type RowNames,
  ruleNameOf,
} from './flow-row.ts';
import type { Side } from './party-directory.ts';

/** Maximum number of pairs per node. Further pairs count in one pair named `other`. */
export const PAIRS_MAX = 512;
/** Maximum number of recent ports, and of recent problems, per pair. */
const RECENT_MAX = 8;
/** Timeout after which a problem without a new flow is over. */
const PROBLEM_TIMEOUT_MS = 60_000;
/** Upper bounds of the buckets of connect times, in seconds. A repeated SYN takes over a second. */
const CONNECT_BOUNDS: readonly number[] = [0.001, 0.005, 0.025, 0.1, 1];
/** Weight of the newest connect time in the moving average, as in RFC 6298 section 2. */
const CONNECT_GAIN = 1 / 8;
/** Minimum time over which rates are averaged. */
const RATE_WINDOW_MS = 2_000;

/** Counters of a pair that only grow. */
interface Totals {
  readonly atMs: number;
  readonly accepted: number;
  readonly refused: number;
  readonly failed: number;
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** Recent flows of a pair with the same outcome, reason, rule and port. */
class Problem {
  outcome: PairProblem['outcome'] = 'refused';
  reason = '';
  rule = 0;
  /** Protocol and port, see {@link portKey}. */
  port = 0;
  count = 0;
  /** Time of the newest flow's record. `startMs` and `hash` identify that flow. */
  timeMs = 0;
  startMs = 0;
  hash = 0;
}

/** Counters of the flows from one side to another. Counting allocates nothing. */
export class Pair {
  readonly source: Side;
  readonly destination: Side;
  accepted = 0;
  refused = 0;
  failed = 0;
  /** Bytes of ended and open flows, as of the last sample. */
  sentBytes = 0;
  receivedBytes = 0;
  /** Open flows, as of the last sample. */
  openFlows = 0;
  openConnections = 0;
  #endedSentBytes = 0;
  #endedReceivedBytes = 0;
  #connects = 0;
  #connectSeconds = 0;
  #meanConnectSeconds = 0;
  #lastMs = 0;
  readonly #connectCounts = CONNECT_BOUNDS.map(() => 0);
  /** Keys of recent ports. BOUNDED by RECENT_MAX. */
  readonly #ports: number[] = [];
  /** BOUNDED by RECENT_MAX. */
  readonly #problems: Problem[] = [];
  /** Totals of an earlier sample, and of the sample that replaces it as the base of rates. */
  #base: Totals;
  #nextBase: Totals;
  /** Sums of the sample in progress. */
  readonly #sample = { sentBytes: 0, receivedBytes: 0, flows: 0, connections: 0 };

  constructor(source: Side, destination: Side, nowMs: number) {
    this.source = source;
    this.destination = destination;
    this.#base = this.#totals(nowMs - RATE_WINDOW_MS);
    this.#nextBase = this.#base;
  }

  get connectSeconds(): HistogramCounts {
    const [counts, count, sum] = [this.#connectCounts, this.#connects, this.#connectSeconds];
    return { bounds: CONNECT_BOUNDS, counts, count, sum };
  }

  countAccepted(row: FlowRow): void {
    this.accepted += 1;
    this.#notePort(row);
  }

  /** Counts the time of a TCP handshake. The first reply of other protocols includes their work. */
  countConnect(row: FlowRow): void {
    if (row.protocol !== PROTO_TCP || row.connectUs < 0) return;
    const seconds = row.connectUs / 1e6;
    const gain = this.#connects === 0 ? 1 : CONNECT_GAIN;
    this.#meanConnectSeconds += gain * (seconds - this.#meanConnectSeconds);
    this.#connects += 1;
    this.#connectSeconds += seconds;
    let bucket = 0;
    while (bucket < CONNECT_BOUNDS.length && seconds > (CONNECT_BOUNDS[bucket] ?? 0)) bucket += 1;
    if (bucket === CONNECT_BOUNDS.length) return;
    this.#connectCounts[bucket] = (this.#connectCounts[bucket] ?? 0) + 1;
  }

  /** Counts the bytes of a flow that has ended. */
  countEnd(row: FlowRow): void {
    this.#endedSentBytes += row.sentBytes;
    this.#endedReceivedBytes += row.receivedBytes;
    this.#lastMs = row.timeMs;
  }

  /** Excludes the bytes that an open flow carried before the agent started. */
  discount(row: FlowRow): void {
    this.#endedSentBytes -= row.sentBytes;
    this.#endedReceivedBytes -= row.receivedBytes;
  }

  /** Counts a flow that weft refused, that failed, or that a trial rule would refuse. */
  countProblem(outcome: PairProblem['outcome'], row: FlowRow): void {
    if (outcome === 'refused') this.refused += 1;
    if (outcome === 'failed') this.failed += 1;
    const problem = this.#problemOf(outcome, row);
    problem.count = row.timeMs - problem.timeMs > PROBLEM_TIMEOUT_MS ? 1 : problem.count + 1;
    problem.port = portKey(row);
    problem.timeMs = row.timeMs;
    problem.startMs = row.startMs;
    problem.hash = row.hash;
    this.#lastMs = row.timeMs;
  }

  /** Begins a sample. A flow that ends during the sample counts at most once. */
  beginSample(): void {
    const [sentBytes, receivedBytes] = [this.#endedSentBytes, this.#endedReceivedBytes];
    Object.assign(this.#sample, { sentBytes, receivedBytes, flows: 0, connections: 0 });
  }

  sampleOpen(row: FlowRow): void {
    const sample = this.#sample;
    sample.sentBytes += row.sentBytes;
    sample.receivedBytes += row.receivedBytes;
    if (row.end === 'open') sample.flows += 1;
    if (row.protocol === PROTO_TCP && row.end === 'open') sample.connections += 1;
    this.#notePort(row);
  }

  endSample(nowMs: number): void {
    const sample = this.#sample;
    this.sentBytes = Math.max(this.sentBytes, sample.sentBytes);
    this.receivedBytes = Math.max(this.receivedBytes, sample.receivedBytes);
    this.openFlows = sample.flows;
    this.openConnections = sample.connections;
    if (nowMs - this.#nextBase.atMs < RATE_WINDOW_MS) return;
    this.#base = this.#nextBase;
    this.#nextBase = this.#totals(nowMs);
  }

  /** Reports the pair right after a sample. */
  statistics(names: RowNames, nowMs: number): PairStatistics {
    const seconds = Math.max(nowMs - this.#base.atMs, RATE_WINDOW_MS) / 1_000;
    const rate = (field: Exclude<keyof Totals, 'atMs'>) =>
      (this[field] - this.#base[field]) / seconds;
    const recent = this.#problems.filter(({ timeMs }) => nowMs - timeMs <= PROBLEM_TIMEOUT_MS);
    return {
      source: plainSide(this.source),
      destination: plainSide(this.destination),
      openConnections: this.openConnections,
      openFlows: this.openFlows,
      acceptedPerSecond: rate('accepted'),
      refusedPerSecond: rate('refused'),
      failedPerSecond: rate('failed'),
      sentBytesPerSecond: rate('sentBytes'),
      receivedBytesPerSecond: rate('receivedBytes'),
      connectMs: this.#connects === 0 ? undefined : this.#meanConnectSeconds * 1_000,
      accepted: this.accepted,
      refused: this.refused,
      failed: this.failed,
      ports: this.#ports.map((key) => {
        const { protocol, port } = splitPortKey(key);
        return port === undefined ? protocol : `${port}/${protocol}`;
      }),
      idleMs: this.openFlows > 0 ? 0 : Math.max(0, nowMs - this.#lastMs),
      problems: recent.map((problem) => ({
        outcome: problem.outcome,
        reason: problem.reason,
        rule: ruleNameOf(names, problem.rule),
        ...splitPortKey(problem.port),
        count: problem.count,
        ageMs: Math.max(0, nowMs - problem.timeMs),
        flowId: flowIdOf(names, problem),
      })),
    };
  }

  #totals(atMs: number): Totals {
    const { accepted, refused, failed, sentBytes, receivedBytes } = this;
    return { atMs, accepted, refused, failed, sentBytes, receivedBytes };
  }

  #notePort(row: FlowRow): void {
    const key = portKey(row);
    if (row.timeMs > this.#lastMs) this.#lastMs = row.timeMs;
    if (this.#ports.includes(key)) return;
    this.#ports[this.#ports.length < RECENT_MAX ? this.#ports.length : key % RECENT_MAX] = key;
  }

  /** Finds the entry of a problem. In a full list, a port scan shares one entry. */
  #problemOf(outcome: PairProblem['outcome'], row: FlowRow): Problem {
    const reason = outcome === 'refused' ? row.reason : outcome === 'trial' ? 'rule' : row.end;
    const rule = outcome === 'refused' ? row.rule : outcome === 'trial' ? row.trialRule : 0;
    const problems = this.#problems;
    let similar: Problem | undefined;
    let oldest: Problem | undefined;
    for (let index = 0; index < problems.length; index += 1) {
      const one = problems[index]; // Loop by index: an iterator would allocate memory.
      if (one === undefined) continue;
      if (oldest === undefined || one.timeMs < oldest.timeMs) oldest = one;
      if (one.outcome !== outcome || one.reason !== reason || one.rule !== rule) continue;
      if (one.port === portKey(row)) return one;
      similar = one;
    }
    const isFull = problems.length === RECENT_MAX;
    if (isFull && similar !== undefined) return similar;
    const problem = isFull && oldest !== undefined ? oldest : new Problem();
    if (!isFull) problems.push(problem);
    problem.outcome = outcome;
    problem.reason = reason ?? '';
    problem.rule = rule;
    problem.count = 0;
    return problem;
  }
}

/** Pairs of one node. The table is BOUNDED by {@link PAIRS_MAX}. */
export class PairTable {
  readonly #bySource = new Map<Side, Map<Side, Pair>>();
  #size = 0;
  #overflow: Pair | undefined;

  /** Returns the pair of a flow, or undefined if one of its services has been removed. */
  of(row: FlowRow): Pair | undefined {
    const source = row.source.side;
    const destination = row.destination.side;
    if (source.isRemoved || destination.isRemoved) return undefined;
    return this.#bySource.get(source)?.get(destination) ?? this.#add(row);
  }

  /** Removes the pairs of removed services, and lists the other pairs. */
  prune(): Pair[] {
    const kept: Pair[] = [];
    for (const [source, pairs] of this.#bySource) {
      for (const [destination, pair] of pairs) {
        if (source.isRemoved || destination.isRemoved) pairs.delete(destination);
        else kept.push(pair);
      }
      if (pairs.size === 0) this.#bySource.delete(source);
    }
    this.#size = kept.length;
    return this.#overflow === undefined ? kept : [...kept, this.#overflow];
  }

  #add(row: FlowRow): Pair {
    if (this.#size >= PAIRS_MAX) {
      if (this.#overflow !== undefined) return this.#overflow;
      const other: Side = { kind: 'unknown', name: 'other', isRemoved: false };
      this.#overflow = new Pair(other, other, row.timeMs);
      return this.#overflow;
    }
    const pair = new Pair(row.source.side, row.destination.side, row.timeMs);
    const pairs = this.#bySource.get(pair.source) ?? new Map<Side, Pair>();
    this.#bySource.set(pair.source, pairs.set(pair.destination, pair));
    this.#size += 1;
    return pair;
  }
}

function portKey(row: FlowRow): number {
  return (row.protocol << 16) | row.serverPort;
}

function splitPortKey(key: number): Pick<PairProblem, 'protocol' | 'port'> {
  const protocol = key >>> 16;
  return { protocol: protocolName(protocol), port: hasPorts(protocol) ? key & 0xffff : undefined };
}

function plainSide({ kind, name, serviceId }: Side): PairSide {
  return { kind, name, serviceId };
}
