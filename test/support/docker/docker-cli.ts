import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { comparable, type Masks } from './docker-cli-comparable.ts';
import { spawnDocker } from './docker-command.ts';

/** One docker CLI command on one of three nodes. */
export interface Step {
  /** Number of the node whose engine or agent receives the command. */
  readonly on: 1 | 2 | 3;
  /**
   * Arguments after `docker`, separated by spaces. Single quotes group words. `{name}` is a
   * placeholder.
   */
  readonly args: string;
  /** Text for the command's stdin. */
  readonly input?: string;
  /**
   * Patterns that capture values from this step's stdout. Later steps use the values as `{name}`
   * placeholders.
   */
  readonly keep?: Readonly<Record<string, RegExp>>;
  /**
   * Pattern to wait for. The step repeats until its output matches. After a timeout, the last
   * attempt's output becomes the result.
   */
  readonly until?: RegExp;
  /** Additional differences to ignore in the step's output. */
  readonly masks?: Masks;
  /** Expected result if weft intentionally differs from Docker Swarm. */
  readonly weft?: WeftAnswer;
}

/** Result that weft returns instead of Docker Swarm's result. */
export interface WeftAnswer {
  /** Reason for the difference. */
  readonly reason: string;
  readonly exitCode: number;
  /** Expected stdout after masking. Empty by default. */
  readonly stdout?: string;
  /** Expected stderr after masking. Empty by default. */
  readonly stderr?: string;
}

/** Sequence of dependent steps. A chapter removes the objects that it creates. */
export interface Chapter {
  readonly name: string;
  readonly steps: readonly Step[];
}

/** Node on which a script runs commands. */
export interface CliNode {
  /** Host name. */
  readonly name: string;
  /** Path of the unix socket that serves the Docker Engine API. */
  readonly socket: string;
  /** Underlay address of the node. */
  readonly address: string;
}

/** Three nodes that initially belong to no cluster. */
export type CliNodes = readonly [CliNode, CliNode, CliNode];

/** Exit code and masked output of a step. */
export interface Outcome {
  readonly exitCode: number;
  readonly stdout: string;
  readonly stderr: string;
}

/**
 * Timeout for repeating a step. Covers the script's longest wait, which is for a lost node and its
 * tasks.
 */
const REPEAT_MS = 60_000;
/** Bounds of the pause between attempts, which doubles. Each attempt starts a process. */
const PAUSE_MS_MIN = 250;
const PAUSE_MS_MAX = 1_000;
/** Timeout of a single docker command. */
const COMMAND_MS = 90_000;

/** Runner for script steps on three nodes. Saves captured values for later steps. */
export class DockerCliRunner {
  readonly #nodes: CliNodes;
  readonly #cli: string;
  readonly #repeatMs: number;
  /** Captured placeholder values, by name. BOUNDED by the `keep` names in the script. */
  readonly #kept = new Map<string, string>();
  #startedSeconds = 0;

  /**
   * @param cli - Path of the docker CLI, or its name on the PATH.
   * @param repeatMs - Timeout for repeating a step that has an `until` pattern.
   */
  constructor(nodes: CliNodes, cli: string, repeatMs: number = REPEAT_MS) {
    this.#nodes = nodes;
    this.#cli = cli;
    this.#repeatMs = repeatMs;
  }

  /**
   * Runs a step and returns its masked output.
   *
   * @throws {Error} if the step uses a placeholder that no earlier step captured
   */
  async run(step: Step): Promise<Outcome> {
    const deadlineMs = performance.now() + this.#repeatMs;
    for (let pauseMs = PAUSE_MS_MIN; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
      const raw = await this.#once(step);
      const isDone = step.until === undefined || step.until.test(raw.stdout + raw.stderr);
      // The CLI reads an object, then updates it. A running update may change the version between.
      const hasConflict = raw.stderr.includes('update out of sequence');
      if ((!isDone || hasConflict) && performance.now() < deadlineMs) {
        await delay(pauseMs);
        continue;
      }
      for (const [name, pattern] of Object.entries(step.keep ?? {})) {
        this.#kept.set(name, pattern.exec(raw.stdout)?.[1] ?? `no-${name}`);
      }
      const make = (output: string): string => comparable(output, this.#nodes, step.masks ?? {});
      return { exitCode: raw.exitCode, stdout: make(raw.stdout), stderr: make(raw.stderr) };
    }
  }

  async #once({ on, args, input = '' }: Step): Promise<Outcome> {
    const node = this.#node(on);
    const words = wordsOf(args).map((word) => this.#filled(word));
    const child = spawnDocker(node.socket, words, { cli: this.#cli });
    const timer = setTimeout(() => child.kill('SIGKILL'), COMMAND_MS);
    const closed = once(child, 'close');
    // The CLI may exit before it has read all of its input.
    child.stdin?.on('error', () => undefined).end(this.#filled(input));
    const read = async (stream: NodeJS.ReadableStream | null): Promise<string> =>
      stream === null ? '' : await text(stream);
    const [[code], stdout, stderr] = await Promise.all([
      closed,
      read(child.stdout),
      read(child.stderr),
    ]);
    clearTimeout(timer);
    return { exitCode: code ?? -1, stdout, stderr };
  }

  #filled(word: string): string {
    return word.replaceAll(/\{([a-z]+\d?)\}/g, (_, name: string) => this.#value(name));
  }

  #value(name: string): string {
    const [, what, number] = /^(address|host)([123])$/.exec(name) ?? [];
    if (what === 'address') return this.#node(Number(number)).address;
    if (what === 'host') return this.#node(Number(number)).name;
    const nowSeconds = Date.now() / 1_000;
    if (name === 'start') {
      this.#startedSeconds = nowSeconds;
      return this.#startedSeconds.toFixed(3);
    }
    if (name === 'since') return this.#startedSeconds.toFixed(3);
    if (name === 'now') return nowSeconds.toFixed(3);
    const kept = this.#kept.get(name);
    if (kept === undefined) throw new Error(`No earlier step captured {${name}}`);
    return kept;
  }

  #node(number: number): CliNode {
    const node = this.#nodes[number - 1];
    if (node === undefined) throw new RangeError(`There is no node ${number}`);
    return node;
  }
}

/** Splits a command line at spaces. Single quotes group words. */
function wordsOf(line: string): string[] {
  const words = line.match(/(?:'[^']*'|[^\s'])+/g) ?? [];
  return words.map((word) => word.replaceAll("'", ''));
}
