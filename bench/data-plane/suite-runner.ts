import { type Ground, missingPackages, type Path, type Side } from '../ground.ts';
import type { Measurement } from '../measurements.ts';
import { untilReachable } from '../ping.ts';
import { type BenchOptions, type Row, row } from '../rows.ts';

/**
 * Maximum length of a failed program's output in an error message. The message keeps the end, where
 * iperf3 prints its error.
 */
const MESSAGE_CHARACTERS = 500;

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

/** Lists the rows that one measurement of a suite yields. */
export function rowNames({ prefix = '', suffix = '' }: Suite, { figures }: Measurement): string[] {
  return figures.map(({ name }) => `${prefix}${name}${suffix}`);
}

/**
 * Runner of suites. The runner builds each path once and reuses it for all
 * measurements.
 */
export class SuiteRunner {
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
      // The order alternates, so that neither a drift nor a predecessor favors one side.
      const order = run % 2 === 0 ? [...samples.keys()] : [...samples.keys()].reverse();
      for (const side of order) {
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
    const measure = () => measurement.run(this.#ground.lab, path, this.#options.seconds);
    const run = () => path.beside?.(measure) ?? measure();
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
