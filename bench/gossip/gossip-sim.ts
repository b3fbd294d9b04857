import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { LAN_TUNING } from '../../src/gossip/config.ts';
import type { BenchOptions, Row } from '../rows.ts';
import { row } from '../rows.ts';

/** Number of nodes in each simulated cluster. */
const SIZES = [100, 1_000, 10_000];
/**
 * Node flags for a large heap. A simulation of 10,000 nodes holds gigabytes of state and allocates
 * gigabytes of short-lived packets.
 */
const NODE_FLAGS = ['--expose-gc', '--max-old-space-size=12000', '--max-semi-space-size=128'];
const SCRIPT = new URL('gossip-sim-run.ts', import.meta.url).pathname;

/** Measurements of one simulated cluster. All rates refer to virtual time. */
export interface SimFigures {
  readonly size: number;
  /**
   * Delay from a change on one node to its arrival on each other node: p50, p99 and maximum, in
   * milliseconds.
   */
  readonly knowMs: readonly number[];
  /** Traffic and CPU time of an idle cluster, per node and second. */
  readonly rest: {
    readonly bytes: number;
    readonly cpuUs: number;
    readonly membersOnlyBytes: number;
    readonly membersOnlyCpuUs: number;
  };
  /** Bytes sent per node and second while endpoints change. */
  readonly churnBytes: number;
  /**
   * False failure reports per node and hour. Absent for the largest cluster, where slow nodes cause
   * too many broadcasts to simulate.
   */
  readonly falsePositives?: { readonly lifeguard: number; readonly noLifeguard: number };
  /** Memory that one node's member list and endpoint table use. */
  readonly memory: { readonly kilobytes: number; readonly membersOnlyKilobytes: number };
}

/** Functions that build the rows for one cluster size, in the order of {@link NAMES}. */
const ROWS: readonly ((figures: SimFigures) => Row | undefined)[] = [
  (figures) => allKnow(figures, 'p50', 0),
  (figures) => allKnow(figures, 'p99', 1),
  (figures) => allKnow(figures, 'max', 2),
  ({ size, rest }) =>
    row(`bytes-rest-${size}`, 'B/s', [rest.bytes], 'members-only', [rest.membersOnlyBytes]),
  ({ size, rest, churnBytes }) =>
    row(`bytes-churn-${size}`, 'B/s', [churnBytes], 'at-rest', [rest.bytes]),
  ({ size, falsePositives }) =>
    falsePositives &&
    row(
      ...([`false-positives-${size}`, '/node-hour', [falsePositives.lifeguard]] as const),
      ...(['no-lifeguard', [falsePositives.noLifeguard]] as const),
    ),
  ({ size, rest }) =>
    row(`cpu-${size}`, 'us/s', [rest.cpuUs], 'members-only', [rest.membersOnlyCpuUs]),
  ({ size, memory }) =>
    row(`memory-${size}`, 'kB', [memory.kilobytes], 'members-only', [memory.membersOnlyKilobytes]),
];
const NAMES = [
  ...['all-know-p50', 'all-know-p99', 'all-know-max', 'bytes-rest', 'bytes-churn'],
  ...['false-positives', 'cpu', 'memory'],
];
/** Maximum cluster size for which the benchmark simulates slow nodes. */
const FALSE_POSITIVES_SIZE_MAX = 1_000;

/** Lists the rows that {@link gossipSimRows} yields. */
export function gossipSimRowNames(): string[] {
  return SIZES.flatMap((size) => namesOf(size));
}

/**
 * Lists the baselines of the simulation. Each baseline is a theoretical bound or the same cluster
 * under other conditions.
 */
export function gossipSimPeers(): string[] {
  return ['log2n', 'members-only', 'at-rest', 'no-lifeguard'];
}

/**
 * Measures simulated clusters: the propagation delay of a change, each node's traffic and CPU time,
 * and false failure reports. The simulation runs the agent's own state machines in virtual time,
 * from a fixed seed.
 */
export async function* gossipSimRows(
  { only }: Pick<BenchOptions, 'only'>,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  for (const size of SIZES) {
    const isWanted = (name: string): boolean => only === undefined || only.includes(name);
    if (!namesOf(size).some(isWanted)) continue;
    try {
      const command = [...NODE_FLAGS, SCRIPT, String(size)];
      const { stdout } = await promisify(execFile)(process.execPath, command);
      const figures = JSON.parse(stdout) as SimFigures;
      for (const make of ROWS) {
        const made = make(figures);
        if (made !== undefined && isWanted(made.name)) yield made;
      }
    } catch (error) {
      complain(`simulation of ${size} nodes: ${(error as Error).message}`, true);
    }
  }
}

function namesOf(size: number): string[] {
  const names = NAMES.filter(
    (name) => name !== 'false-positives' || size <= FALSE_POSITIVES_SIZE_MAX,
  );
  return names.map((name) => `${name}-${size}`);
}

/**
 * Builds a row that compares the propagation delay with log2(n) gossip rounds. That bound applies
 * if every informed node informs one more node per round.
 */
function allKnow({ size, knowMs }: SimFigures, which: string, index: number): Row {
  const boundMs = Math.log2(size) * LAN_TUNING.gossipIntervalMs;
  return row(`all-know-${which}-${size}`, 'ms', [knowMs[index] ?? Number.NaN], 'log2n', [boundMs]);
}
