import { type Interval, pairedRatio } from './paired-ratio.ts';

/** Number format that keeps the significant digits that {@link row} rounds to. */
const FIGURES = { maximumFractionDigits: 6 };

/** Command-line settings of a benchmark run. */
export interface BenchOptions {
  /** Duration of one throughput run. */
  readonly seconds: number;
  /** Number of runs of each measurement. Each row shows the median of the runs. */
  readonly runs: number;
  /**
   * Duration of the long phases: the load between two memory readings, the packet loss, and the
   * idle period.
   */
  readonly longSeconds: number;
  /** Number of connections that the data plane benchmark keeps open at its end. */
  readonly openConnections: number;
  /** Number of agents in the cluster benchmark. */
  readonly nodes: number;
  /** Number of hosts that join concurrently in the cluster benchmark. */
  readonly joins: number;
  /** Duration of the service changes in the cluster benchmark. */
  readonly durationSeconds: number;
  /**
   * True if each node in the cluster benchmark also runs a task of a service that never changes.
   */
  readonly withTasks: boolean;
  /**
   * Root of the checkout that the cluster benchmark measures. Undefined selects the current
   * checkout.
   */
  readonly checkout: string | undefined;
  /** Commit or release that some benchmarks compare the current checkout with. */
  readonly baseline?: string;
  /** Number of packet threads per agent. If absent, each agent chooses the number. */
  readonly packetThreads?: number;
  /** Names of the rows to measure. Undefined selects all rows. */
  readonly only: readonly string[] | undefined;
  /** Names of the peers to compare with. Undefined selects all peers. */
  readonly peers: readonly string[] | undefined;
}

/**
 * Benchmark result: weft's value and a peer's value from the same run. The peer is another program
 * or a baseline.
 */
export interface Row {
  readonly name: string;
  readonly unit: string;
  readonly value: number;
  readonly peer: string;
  readonly peerValue: number;
  /**
   * Ratio of weft's value to the peer's value. Higher is better for rates. Lower is better for
   * `ms`, `s/GB` and `MB`.
   */
  readonly ratio: number;
  /** Range that holds the true ratio with a confidence of 95 %. Absent without several runs. */
  readonly interval?: Interval;
}

/**
 * Builds a result row from the medians of weft's samples and the peer's samples. If the two have
 * taken turns, the ratio comes from the pairs, in which a slow phase of the machine cancels out.
 */
export function row(
  name: string,
  unit: string,
  ours: readonly number[],
  peer: string,
  theirs: readonly number[],
): Row {
  const value = median(ours);
  const peerValue = median(theirs);
  const ratio = value === peerValue ? 1 : round(value / peerValue);
  const result = { name, unit, value: round(value), peer, peerValue: round(peerValue), ratio };
  const paired = pairedRatio(ours, theirs);
  if (paired === undefined) return result;
  const [low, high] = paired.interval;
  return { ...result, ratio: round(paired.ratio), interval: [round(low), round(high)] };
}

/** Returns the median. For an even number of values, returns the lower of the two middle values. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[(sorted.length - 1) >> 1] ?? Number.NaN;
}

function round(value: number): number {
  return Number(value.toPrecision(4));
}

/** Prints a row as one line of JSON. */
export function printRow(row: Row): void {
  console.log(JSON.stringify(row));
}

/** Prints rows as an aligned text table. */
export function printTable(rows: readonly Row[]): void {
  const table = [['ROW', 'WEFT', 'PEER', 'ITS FIGURE', 'RATIO', 'INTERVAL'], ...rows.map(cells)];
  const widths = [0, 1, 2, 3, 4, 5].map((column) =>
    Math.max(...table.map((line) => line[column]?.length ?? 0)),
  );
  for (const line of table) {
    console.log(
      line
        .map((cell, column) => cell.padEnd(widths[column] ?? 0))
        .join('  ')
        .trimEnd(),
    );
  }
}

/** Prints rows as a Markdown table. */
export function printMarkdown(rows: readonly Row[]): void {
  console.log('| row | weft | peer | its figure | ratio | interval |\n|---|---|---|---|---|---|');
  for (const [name, ...rest] of rows.map(cells))
    console.log(`| \`${name}\` | ${rest.join(' | ')} |`);
}

function cells({ name, unit, value, peer, peerValue, ratio, interval }: Row): string[] {
  const figure = (number: number): string => `${number.toLocaleString('en-US', FIGURES)} ${unit}`;
  const range = interval?.map((bound) => bound.toPrecision(3)).join(' to ') ?? '';
  return [name, figure(value), peer, figure(peerValue), String(ratio), range];
}
