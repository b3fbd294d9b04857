import { canMakeLab, Lab } from '../../test/support/lab/lab.ts';
import { Ground, missingPackages, type Path, type Side } from '../ground.ts';
import { CONNECTIONS_PER_REQUEST, REQUESTS, SERIAL_CONNECTIONS } from '../http.ts';
import { ALL_MEASUREMENTS, type Measurement, RTT, TCP_ONE, UDP_SMALL } from '../measurements.ts';
import { kernelVxlan, kernelVxlanV6, kernelVxlanV6Underlay } from '../peers/kernel-vxlan.ts';
import {
  kernelVxlanBridge,
  kernelVxlanBridgeV6,
  kernelVxlanBridgeV6Underlay,
} from '../peers/kernel-vxlan-bridge.ts';
import { haproxy, nftDnat, plainServer } from '../peers/port-forwarders.ts';
import { veth, vethV6 } from '../peers/veth.ts';
import { untilReachable } from '../ping.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';
import {
  weft,
  weftLocal,
  weftUserspace,
  weftV6,
  weftV6Underlay,
  weftWithBystanders,
} from '../weft.ts';
import { BYSTANDER_LOSS } from './bystanders.ts';
import { ENCRYPTED_SUITES } from './encrypted.ts';
import { memoryAfter, memoryAtRest } from './memory.ts';
import { manyOpenConnections, OPEN_ROWS, STORM } from './open-connections.ts';
import { weftPublished, weftVip, weftVipUserspace } from './published-port.ts';

/**
 * One configuration of weft and the peers to compare it with. `prefix` and `suffix` turn a figure's
 * name into a row name.
 */
export interface Suite {
  readonly prefix?: string;
  readonly suffix?: string;
  readonly ours: Side;
  readonly peers: readonly Side[];
  readonly measurements: readonly Measurement[];
}

const REMOTE = { prefix: 'published-', suffix: '-remote', ours: weftPublished('remote') };
const VIP = { prefix: 'vip-', ours: weftVip };
const DNAT = { remote: nftDnat('remote'), vip: nftDnat('vip') };
const REMOTE_PEERS = [DNAT.remote, haproxy('remote')];
const SHORT_CONNECTIONS = [CONNECTIONS_PER_REQUEST, SERIAL_CONNECTIONS];

const SUITES: readonly Suite[] = [
  {
    ours: weft,
    peers: [veth, kernelVxlan, kernelVxlanBridge, weftUserspace],
    measurements: ALL_MEASUREMENTS,
  },
  {
    ours: weftWithBystanders.fast,
    peers: [kernelVxlanBridge, weftWithBystanders.userspace],
    measurements: [BYSTANDER_LOSS],
  },
  {
    prefix: 'local-',
    ours: weftLocal.fast,
    peers: [veth, weftLocal.userspace],
    measurements: [TCP_ONE],
  },
  ...ENCRYPTED_SUITES,
  {
    suffix: '-v6',
    ours: weftV6.fast,
    peers: [vethV6, kernelVxlanV6, kernelVxlanBridgeV6, weftV6.userspace],
    measurements: ALL_MEASUREMENTS,
  },
  {
    suffix: '-v6underlay',
    ours: weftV6Underlay.fast,
    peers: [vethV6, kernelVxlanV6Underlay, kernelVxlanBridgeV6Underlay, weftV6Underlay.userspace],
    measurements: [TCP_ONE, UDP_SMALL, RTT],
  },
  { ...REMOTE, peers: REMOTE_PEERS, measurements: [REQUESTS] },
  // These suites come last, because their short connections leave many flows that must expire.
  {
    prefix: 'published-',
    ours: weftPublished('local'),
    peers: [nftDnat('local'), haproxy('local')],
    measurements: [REQUESTS, CONNECTIONS_PER_REQUEST],
  },
  { ...REMOTE, peers: REMOTE_PEERS, measurements: SHORT_CONNECTIONS },
  { ...VIP, peers: [DNAT.vip], measurements: SHORT_CONNECTIONS },
  { ...REMOTE, peers: [plainServer, DNAT.remote], measurements: [STORM] },
  { ...VIP, peers: [plainServer, DNAT.vip], measurements: [STORM] },
  {
    ...VIP,
    suffix: '-userspace',
    ours: weftVipUserspace,
    peers: [plainServer],
    measurements: [STORM],
  },
];

/**
 * Maximum length of a failed program's output in an error message. The message keeps the end, where
 * iperf3 prints its error.
 */
const MESSAGE_CHARACTERS = 500;

/**
 * Measures throughput, packet rate, round-trip time and CPU time for each weft configuration and
 * its peers. Also measures the memory of the agents.
 *
 * The runs alternate between weft and its peers, so that noise on the machine affects all of them
 * equally. If a program is missing or fails, the benchmark skips its rows and calls `complain`.
 */
export async function* benchDataPlane(
  options: BenchOptions,
  complain: (text: string, isFailure: boolean) => void,
): AsyncGenerator<Row> {
  if (!canMakeLab()) throw new Error('Cannot bench the data plane: it needs root');
  const lab = new Lab();
  try {
    yield* new Bench(new Ground(lab, options.packetThreads), options, complain).rows();
  } finally {
    await lab.close();
  }
}

/** Lists the rows of the data plane benchmark, in output order. */
export function dataPlaneRows({ longSeconds }: Pick<BenchOptions, 'longSeconds'>): string[] {
  const figures = SUITES.flatMap((suite) =>
    suite.measurements.flatMap((measurement) => rowNames(suite, measurement)),
  );
  return ['rss-at-rest', ...figures, ...longRows(longSeconds), ...OPEN_ROWS];
}

/** Lists the programs that the data plane benchmark compares weft with. */
export function dataPlanePeers(): string[] {
  return [...new Set(SUITES.flatMap(({ peers }) => peers.map(({ name }) => name)))];
}

/** Lists the rows that one measurement of a suite yields. */
export function rowNames({ prefix = '', suffix = '' }: Suite, { figures }: Measurement): string[] {
  return figures.map(({ name }) => `${prefix}${name}${suffix}`);
}

function longRows(seconds: number): string[] {
  return [`rss-after-${seconds}s`, `flows-after-${seconds}s`, `rss-rest-after-${seconds}s`];
}

/**
 * Runner of the data plane benchmark. The runner builds each path once and reuses it for all
 * measurements.
 */
export class Bench {
  readonly #ground: Ground;
  readonly #options: BenchOptions;
  readonly #complain: (text: string, isFailure: boolean) => void;
  /**
   * Path of each side that the benchmark has tried to build. The value is undefined if the build
   * failed.
   */
  readonly #paths = new Map<Side, Path | undefined>();

  constructor(
    ground: Ground,
    options: BenchOptions,
    complain: (text: string, isFailure: boolean) => void,
  ) {
    this.#ground = ground;
    this.#options = options;
    this.#complain = complain;
  }

  async *rows(): AsyncGenerator<Row> {
    // Measure idle memory first, before the agents have forwarded any traffic.
    yield* this.measure(['rss-at-rest'], () => memoryAtRest(this.#ground));
    yield* this.compare(SUITES);
    const { longSeconds } = this.#options;
    yield* this.measure(longRows(longSeconds), () => memoryAfter(this.#ground, longSeconds));
    yield* this.measure(OPEN_ROWS, () => manyOpenConnections(this.#ground, this.#options));
  }

  /** Yields the wanted rows of all measurements of `suites`. */
  async *compare(suites: readonly Suite[]): AsyncGenerator<Row> {
    for (const suite of suites) {
      for (const measurement of suite.measurements) yield* this.#compare(suite, measurement);
    }
  }

  /** Runs `measure` if one of the rows `names` is wanted. */
  async *measure(
    names: readonly string[],
    measure: () => AsyncGenerator<Row>,
  ): AsyncGenerator<Row> {
    if (!names.some((name) => this.#isWanted(name))) return;
    try {
      for await (const made of measure()) if (this.#isWanted(made.name)) yield made;
    } catch (error) {
      this.#complain(`${names.join(', ')}: ${describe(error)}`, true);
    }
  }

  /** Measures weft and its peers in turn, and yields a row for each figure and peer. */
  async *#compare(suite: Suite, measurement: Measurement): AsyncGenerator<Row> {
    const names = rowNames(suite, measurement);
    if (!names.some((name) => this.#isWanted(name))) return;
    if ((await this.#path(suite.ours, suite)) === undefined) return;
    const sides = [suite.ours, ...suite.peers.filter(({ name }) => this.#isPeerWanted(name))];
    const samples = new Map<Side, (readonly number[])[]>();
    for (const side of sides) {
      if ((await this.#path(side, suite)) !== undefined) samples.set(side, []);
    }
    for (let run = 0; run < this.#options.runs && samples.has(suite.ours); run += 1) {
      for (const side of samples.keys()) {
        const sample = await this.#sample(side, suite, measurement);
        if (sample === undefined) samples.delete(side);
        else samples.get(side)?.push(sample);
      }
    }
    const ours = samples.get(suite.ours);
    if (ours === undefined) return;
    for (const [index, name] of names.entries()) {
      if (!this.#isWanted(name)) continue;
      const { unit = '', isTotal, goal } = measurement.figures[index] ?? {};
      const values = (of: readonly (readonly number[])[]): number[] => {
        const runs = of.map((sample) => sample[index] ?? Number.NaN);
        return isTotal ? [runs.reduce((sum, value) => sum + value, 0)] : runs;
      };
      if (goal !== undefined) yield row(name, unit, values(ours), 'goal', [goal]);
      for (const [side, theirs] of samples) {
        if (side === suite.ours || goal !== undefined) continue;
        yield row(name, unit, values(ours), side.name, values(theirs));
      }
    }
  }

  /**
   * Returns the path of a side, building the path on first use. Returns undefined if the build
   * failed.
   */
  async #path(side: Side, suite: Suite): Promise<Path | undefined> {
    if (this.#paths.has(side)) return this.#paths.get(side);
    const path = await this.#build(side, suite);
    this.#paths.set(side, path);
    return path;
  }

  async #build(side: Side, { prefix = '', suffix = '' }: Suite): Promise<Path | undefined> {
    const missing = missingPackages(side);
    if (missing.length > 0) {
      const command = `apt-get install ${missing.join(' ')}`;
      this.#complain(`${side.name} is not installed, so its rows are skipped: ${command}`, false);
      return undefined;
    }
    try {
      const path = await this.#ground.once(side.build);
      await untilReachable(this.#ground.lab, path);
      return path;
    } catch (error) {
      const name = `${side.name} of the rows "${prefix}…${suffix}"`;
      this.#complain(`Cannot build ${name}, so these rows are skipped: ${describe(error)}`, true);
      return undefined;
    }
  }

  async #sample(
    side: Side,
    suite: Suite,
    measurement: Measurement,
  ): Promise<readonly number[] | undefined> {
    const path = this.#paths.get(side);
    if (path === undefined) return undefined;
    const run = () => measurement.run(this.#ground.lab, path, this.#options.seconds);
    try {
      return await (path.check === undefined || measurement.hasShortFlows
        ? run()
        : path.check(run));
    } catch (error) {
      const names = rowNames(suite, measurement).join(', ');
      this.#complain(`Cannot measure ${names} of ${side.name}: ${describe(error)}`, true);
      return undefined;
    }
  }

  #isWanted(name: string): boolean {
    return this.#options.only?.includes(name) ?? true;
  }

  #isPeerWanted(name: string): boolean {
    return this.#options.peers?.includes(name) ?? true;
  }
}

/** Returns the end of a failed program's output, or the error's message if there is no output. */
function describe(error: unknown): string {
  const { stderr, stdout, message } = error as Error & Readonly<Record<string, unknown>>;
  const output = [stderr, stdout]
    .map((text) => String(text ?? '').trim())
    .find((text) => text !== '');
  return output?.slice(-MESSAGE_CHARACTERS) ?? message;
}
