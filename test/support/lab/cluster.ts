import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { formatHostPort } from '../../../src/core/net/ip.ts';
import { HttpClient } from '../../../src/io/http/http-client.ts';
import { probing, runInline, runsInline } from './inline-cli.ts';
import type { Lab, LabHost, Output } from './lab.ts';
import { Lines } from './lines.ts';

/**
 * Path of the `weft.mjs` under test: the checkout's file, or a faster-starting bundle from
 * `scripts/bundle.mjs`.
 */
export const WEFT: string =
  process.env.WEFT_PROGRAM ?? new URL('../../../bin/weft.mjs', import.meta.url).pathname;

/** Timeout of a `weft` command. */
const COMMAND_MS = 120_000;

/** Agent process on a lab host, with API and CLI access. */
export class LabAgent {
  readonly host: LabHost;
  readonly socket: string;
  readonly stateDirectory: string;
  /** JSON client for the agent's unix socket. */
  readonly api: HttpClient;
  /** Command that runs `weft`. */
  readonly #command: readonly string[];
  readonly #flags: Readonly<Record<string, string>>;
  readonly #lab: Lab;
  readonly runDirectory: string;
  /** Environment variables for each agent start, added to the test's environment. */
  environment: Readonly<Record<string, string>> = {};
  #process: ChildProcess | undefined;
  /** Last 100,000 characters that the agent has logged since its latest start. */
  log = '';
  /** Callback for each complete log line. */
  onLog: (line: string) => void = () => {};

  /**
   * @param program - Path of the `weft.mjs` to run, or the command of an installed weft.
   * @param flags - Flags for every agent start, without leading dashes.
   */
  constructor(
    lab: Lab,
    host: LabHost,
    program: string | readonly string[] = WEFT,
    flags: Readonly<Record<string, string>> = {},
  ) {
    this.#command = typeof program === 'string' ? [process.execPath, program] : program;
    this.#flags = flags;
    this.#lab = lab;
    this.host = host;
    this.stateDirectory = `${lab.folder}/${host.name}-state`;
    this.runDirectory = `${lab.folder}/${host.name}-run`;
    this.socket = `${this.runDirectory}/weft.sock`;
    this.api = new HttpClient({ kind: 'unix', path: this.socket }, { peerName: 'the weft agent' });
  }

  /**
   * Starts the agent and waits until the agent logs that it is ready.
   *
   * @param more - Additional flags for this start, without leading dashes.
   */
  async start(more: Readonly<Record<string, string>> = {}): Promise<void> {
    mkdirSync(this.runDirectory, { recursive: true });
    const flags = {
      'state-dir': this.stateDirectory,
      'run-dir': this.runDirectory,
      hostname: this.host.name,
      'netns-prefix': `${this.#lab.prefix}${this.host.name}-`,
      'engine-socket': 'none', // Tests must not use the real host's engine.
      'docker-plugin-socket': 'none', // Tests must not add a plugin to that engine.
      ...this.#flags,
      ...more,
    };
    const args = Object.entries(flags).flatMap(([flag, value]) => [`--${flag}`, value]);
    const command = [...this.#command, 'agent', ...args];
    // Tests must not read the real host's settings. Earlier releases lack the flag `--config`.
    const env = { ...process.env, WEFT_CONFIG: 'none', ...this.environment };
    const child = this.#lab.spawnAgent(this.host, command, env);
    this.#process = child;
    this.log = '';
    if (child.stderr !== null) createInterface(child.stderr).on('line', (line) => this.onLog(line));
    const ready = new Promise<void>((resolve, reject) => {
      child.stderr?.on('data', (chunk) => {
        this.log = (this.log + String(chunk)).slice(-100_000);
        if (this.log.includes('"agent ready"')) resolve();
      });
      child.once('exit', () => reject(new Error(`The agent exited: ${this.log}`)));
    });
    child.stdout?.resume();
    await ready;
  }

  /** Kills the agent with SIGKILL to simulate a crash. */
  async kill(): Promise<void> {
    const child = this.#process;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, 'exit');
    child.kill('SIGKILL');
    await ended;
  }

  /**
   * Stops the agent with SIGTERM and waits for the process to exit.
   *
   * @param killAfterMs - Timeout after which SIGKILL follows, as under a service manager.
   */
  async stop(killAfterMs?: number): Promise<void> {
    const child = this.#process;
    if (child === undefined || !this.isRunning) return;
    const ended = once(child, 'exit');
    child.kill('SIGTERM');
    const timer = killAfterMs && setTimeout(() => child.kill('SIGKILL'), killAfterMs);
    await ended;
    clearTimeout(timer);
  }

  /** Process ID of the agent, or 0 before the first start. */
  get pid(): number {
    return this.#process?.pid ?? 0;
  }

  /** True while the agent's process is alive. */
  get isRunning(): boolean {
    const child = this.#process;
    return child !== undefined && child.exitCode === null && child.signalCode === null;
  }

  /**
   * Runs a `weft` command against this agent.
   *
   * @throws {Error} with the command's stderr if the command fails
   */
  async weft(...args: readonly string[]): Promise<Output> {
    const line = ['-H', `unix://${this.socket}`, ...args];
    const isBundle = this.#command.join(' ') === `${process.execPath} ${process.env.WEFT_PROGRAM}`;
    if (isBundle && runsInline(args)) return await runInline(WEFT, line, COMMAND_MS);
    return await this.#lab.exec(this.host, [...this.#command, ...line], COMMAND_MS);
  }

  /** Runs a `weft` command that must fail, and returns its stderr. */
  async refused(...args: readonly string[]): Promise<string> {
    const output = await this.weft(...args).catch((error: unknown) => error);
    if (output instanceof Error) return String((output as Error & { stderr?: string }).stderr);
    throw new Error(`Expected "weft ${args.join(' ')}" to fail`);
  }

  /**
   * Repeats a `weft` command until its stdout and stderr match `pattern`. Returns the matching
   * output.
   */
  async shows(pattern: RegExp, ...args: readonly string[]): Promise<string> {
    let text = '';
    const look = async (): Promise<string | undefined> => {
      const { stdout, stderr } = await this.weft(...args).catch((error: Output) => error);
      text = `${stdout}${stderr}`;
      return pattern.test(text) ? text : undefined;
    };
    return await eventually(String(pattern), look, 120_000).catch((cause: unknown) => {
      throw new Error(
        `Expected ${pattern} from "weft ${args.join(' ')}" on ${this.host.name}: ${text}`,
        { cause },
      );
    });
  }

  /** Runs a `weft` list command with `--format json` and returns the parsed rows. */
  async list(...args: readonly string[]): Promise<readonly Record<string, string>[]> {
    const { stdout } = await this.weft(...args, '--format', 'json');
    const lines = stdout.split('\n').filter((line) => line !== '');
    return lines.map((line) => JSON.parse(line) as Record<string, string>);
  }
}

/** Cluster of agents on lab hosts. The first agent is the manager. */
export interface Cluster {
  readonly lab: Lab;
  readonly agents: readonly LabAgent[];
  readonly manager: LabAgent;
}

/**
 * Adds `count` hosts to `lab`, starts an agent on each host, and forms a cluster.
 *
 * @param count - Number of hosts, at most 100.
 * @param init - Additional arguments for `weft init`.
 * @param program - Path of the `weft.mjs` to run.
 * @param flags - Additional agent flags, without leading dashes.
 * @param workerProgram - Path of the `weft.mjs` of all hosts but the first.
 */
export async function startCluster(
  lab: Lab,
  count: number,
  init: readonly string[] = [],
  program: string = WEFT,
  flags: Readonly<Record<string, string>> = {},
  workerProgram: string = program,
): Promise<Cluster> {
  const hosts = Array.from({ length: count }, (_, index) => lab.addHost(`host${index + 1}`));
  const agents = hosts.map(
    (host, index) => new LabAgent(lab, host, index === 0 ? program : workerProgram),
  );
  await Promise.all(agents.map((agent) => agent.start(flags)));
  const [manager, ...workers] = agents;
  if (manager === undefined) throw new RangeError('Cannot start a cluster of no hosts');
  await manager.weft('init', ...init);
  const { stdout } = await manager.weft('join-token', '-q', 'worker');
  const address = formatHostPort(manager.host.address, 2377);
  for (const worker of workers) await worker.weft('join', '--token', stdout.trim(), address);
  await allReady(manager, count);
  return { lab, agents, manager };
}

/**
 * Waits until the manager lists `count` nodes as ready. A manager that has just restarted also lists
 * the nodes that have yet to reconnect.
 */
export async function allReady({ api }: LabAgent, count: number): Promise<void> {
  await eventually(
    `${count} nodes are ready`,
    async () => {
      const nodes = (await api.json('GET', '/nodes')) as {
        readonly Status: { State: string; Absence?: string };
      }[];
      const ready = nodes.filter(({ Status }) => Status.State === 'ready' && !Status.Absence);
      return ready.length === count || undefined;
    },
    120_000,
  );
}

/** Heartbeat period whose timeout outlasts an agent restart on a busy host. */
const LONG_HEARTBEAT_NS = 60_000_000_000;

/** Raises the cluster's heartbeat period so that a slow agent restart does not reschedule tasks. */
export async function allowLongRestarts({ api }: LabAgent): Promise<void> {
  const { Version, Spec } = (await api.json('GET', '/swarm')) as {
    readonly Version: { readonly Index: number };
    readonly Spec: object;
  };
  await api.json('POST', '/swarm/update', {
    query: { version: Version.Index },
    body: { ...Spec, Dispatcher: { HeartbeatPeriod: LONG_HEARTBEAT_NS } },
  });
}

/**
 * Starts two hosts for a test of the packet path, with the default settings. Only emulated hosts get
 * long timeouts, because their agents run about 20 times slower.
 */
export async function startPacketCluster(
  lab: Lab,
  flags: Readonly<Record<string, string>> = {},
  peer: string = WEFT,
): Promise<Cluster> {
  if (process.env.IS_EMULATED === undefined) {
    return await startCluster(lab, 2, [], WEFT, flags, peer);
  }
  const cluster = await startCluster(lab, 2, ['--gossip-profile', 'wan'], WEFT, flags, peer);
  await allowLongRestarts(cluster.manager);
  return cluster;
}

/**
 * Starts a Node.js script in a network namespace and returns a reader for its output lines.
 *
 * @param script - Name of a file in `test/support/programs`.
 */
export async function startScript(
  lab: Lab,
  netns: string | LabHost,
  script: string,
  args: readonly string[],
): Promise<Lines> {
  const path = new URL(`../programs/${script}`, import.meta.url).pathname;
  return new Lines(lab.spawn(netns, [process.execPath, path, ...args]));
}

/** Returns the name of a task's network namespace. */
export function taskNetns(lab: Lab, agent: LabAgent, taskId: string): string {
  return `${lab.prefix}${agent.host.name}-${taskId}`;
}

/** Minimum and maximum interval between two quick probes of {@link eventually}. */
const POLL_INTERVAL_MS_MIN = 50;
const POLL_INTERVAL_MS_MAX = 400;

/**
 * Polls `probe` until it returns a value other than undefined.
 *
 * @throws {Error} after `timeoutMs`
 */
export async function eventually<Value>(
  what: string,
  probe: () => Promise<Value | undefined>,
  timeoutMs = 30_000,
): Promise<Value> {
  const beganMs = performance.now();
  const deadline = beganMs + timeoutMs;
  for (;;) {
    const startMs = performance.now();
    const value = await probing.run(true, probe);
    if (value !== undefined) return value;
    if (performance.now() > deadline) throw new Error(`Timed out waiting until: ${what}`);
    // Probes take CPU time from the agents. The pause thus lasts at least as long as the probe,
    // three times as long as a quick one, and grows with the time waited.
    const nowMs = performance.now();
    const probeMs = nowMs - startMs;
    const grownMs = Math.min(Math.max((nowMs - beganMs) / 10, 3 * probeMs), POLL_INTERVAL_MS_MAX);
    await delay(Math.max(POLL_INTERVAL_MS_MIN, grownMs, probeMs));
  }
}
