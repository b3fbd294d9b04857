import type { Socket } from 'node:net';
import type { ProcessTerminal } from '../../src/cli/common/terminal.ts';
import { main } from '../../src/cli/main.ts';
import type { Log, LogFields } from '../../src/core/capabilities.ts';
import { HttpClient, HttpError, type Tunnel } from '../../src/io/http/http-client.ts';
import { MANAGER_PORT } from '../../src/protocol/manager-port.ts';
import type { Bed, BedNode } from '../faults/bed.ts';
import { guessOf } from '../faults/guesses.ts';
import type { NodePlan } from '../faults/plan.ts';
import { runWith } from '../support/lab/inline-cli.ts';
import type { Output } from '../support/lab/lab.ts';
import { networkOf } from './agent-sockets.ts';
import { HostKernel } from './host-kernel.ts';
import type { Machine } from './machine.ts';
import { API_PORT, type HostState, SimAgent, type SimHostParts } from './sim-agent.ts';
import { SimDisk, STATE_DIRECTORY } from './sim-disk.ts';
import { SimEngine } from './sim-engine.ts';
import type { Process } from './world.ts';

/** Time from the start of an agent's process until it has loaded its code. */
const LOAD_MS = [300, 900] as const;
const COMMAND_MS = 300_000;

export interface SimNodeDeps extends Pick<SimHostParts, 'programs' | 'backups'> {
  readonly journal: Bed['journal'];
  /** Takes each line of an agent's log. */
  readonly onLog: (line: string) => void;
}

/** Simulated host of a node. The driver calls its methods. */
export class SimNode implements BedNode {
  readonly name: string;
  readonly plan: NodePlan;
  readonly host: Machine;
  readonly agent: BedNode['agent'];
  readonly disk: SimDisk;
  readonly engine: SimEngine | undefined;
  /** Files that commands can read, by their absolute paths. */
  readonly files: Map<string, string> = new Map();
  kernel!: HostKernel;
  /** Undefined until the agent has loaded its code. */
  running: SimAgent | undefined;
  readonly #deps: SimNodeDeps;
  readonly #tunnel: Tunnel;
  #state: HostState = { tasks: new Map() };
  #process: Process | undefined;
  #clockOffsetMs = 0;

  constructor(deps: SimNodeDeps, plan: NodePlan, host: Machine) {
    this.#deps = deps;
    this.name = plan.name;
    this.plan = plan;
    this.host = host;
    this.disk = new SimDisk(host.world);
    this.engine = plan.hasEngine ? new SimEngine(deps.programs) : undefined;
    this.#tunnel = { kind: 'tunnel', url: plan.name, open: () => this.#connect() };
    this.agent = {
      api: new HttpClient(this.#tunnel, { peerName: 'the agent', timeoutMs: COMMAND_MS }),
      weft: (...args) => runWith(main, args, COMMAND_MS, (terminal) => this.#onHost(terminal)),
    };
  }

  /** Runs a command that may fail, and that verifies new tasks for as long as a user's does. */
  run(...args: string[]): Promise<Output & { readonly code: number }> {
    return runWith(main, args, COMMAND_MS, ({ verifyMs: _, ...rest }) => this.#onHost(rest)).then(
      (output) => ({ ...output, code: 0 }),
      ({ code, stdout, stderr }) => ({ code, stdout, stderr }),
    );
  }

  metrics(): Promise<string> {
    return this.#process!.call(() => this.running!.metrics());
  }

  async boot(): Promise<void> {
    this.kernel = new HostKernel(this.host);
    this.engine?.boot(this.kernel);
    await this.start();
  }

  async start(): Promise<void> {
    const { host, kernel, disk, engine } = this;
    const process = host.spawn();
    process.clockOffsetMs = this.#clockOffsetMs;
    this.#process = process;
    this.running = undefined;
    await process.call(async () => {
      await host.world.sleep(host.world.between(...LOAD_MS));
      const parts = { ...this.#deps, kernel, disk, engine, state: this.#state, log: this.#log({}) };
      this.running = new SimAgent(parts, process);
      await this.running.start();
    });
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    if (signal === 'SIGTERM') await this.#process!.call(() => this.running?.close());
    this.#process!.kill();
  }

  install(): void {}

  async pause(durationMs: number): Promise<void> {
    await freeze(this.#process!, durationMs);
  }

  async pauseEngine(durationMs: number): Promise<void> {
    await freeze(this.engine!.daemon, durationMs);
  }

  setClock(offsetSeconds: number): void {
    this.#clockOffsetMs = offsetSeconds * 1_000;
    this.#process!.clockOffsetMs = this.#clockOffsetMs;
  }

  killStore(): void {}

  setCut(isCut: boolean): void {
    this.host.isCut = isCut;
  }

  async setDeafToManagers(isDeaf: boolean): Promise<void> {
    this.host.deafToPort = isDeaf ? MANAGER_PORT : undefined;
  }

  async cutPower(): Promise<void> {
    this.host.cutPower();
    this.disk.cutPower();
  }

  async powerOn(): Promise<void> {
    this.host.powerOn();
    await this.boot();
  }

  loseState(name?: string): void {
    this.#state.membership = undefined;
    if (name !== undefined) return;
    this.disk.erase(STATE_DIRECTORY);
    this.#state = { tasks: new Map() };
  }

  async objects(): Promise<string[]> {
    return [
      ...[...this.kernel.namespaces.keys()].map((name) => `namespace ${name}`),
      ...this.kernel.published.map((port) => `port ${port.publishedPort}/${port.protocol}`),
      ...[...(this.engine?.containers.values() ?? [])].map(({ name }) => `container ${name}`),
      ...(await this.disk.list(`${STATE_DIRECTORY}/assigned-tasks`)).map((name) => `file ${name}`),
    ];
  }

  #onHost(terminal: ProcessTerminal): ProcessTerminal {
    const readFile = async (path: string) => {
      const text = this.files.get(path);
      return text === undefined ? undefined : Buffer.from(text);
    };
    return { ...terminal, tunnel: this.#tunnel, readFile };
  }

  #connect(): Promise<Socket> {
    const { host } = this;
    const unreachable = () =>
      new HttpError({ code: 'UNREACHABLE', systemCode: 'ENOENT' }, `${this.name} runs no agent`);
    if (host.kernel.isDead) return Promise.reject(unreachable());
    const socket = networkOf(host, host.world.driver).connect({
      host: host.address,
      port: API_PORT,
    });
    return new Promise((resolve, reject) => {
      socket.once('connect', () => resolve(socket)).on('error', () => reject(unreachable()));
    });
  }

  #log(common: LogFields): Log {
    const { journal, onLog } = this.#deps;
    const { world, link } = this.host;
    const write = (level: string) => (fields: LogFields, msg: string) => {
      const line = { ...common, ...fields, msg };
      const guess = guessOf(this.name, line, Date.now(), [...link.machines.values()]);
      if (guess !== undefined) journal.record(guess);
      const text = JSON.stringify(line, (_, one) => (one instanceof Error ? String(one) : one));
      onLog(`${new Date(world.epochMs).toISOString().slice(11, 23)} ${this.name} ${level} ${text}`);
    };
    return {
      debug() {},
      info: write('info'),
      warn: write('warn'),
      error: write('error'),
      child: (fields) => this.#log({ ...common, ...fields }),
    };
  }
}

async function freeze(process: Process, durationMs: number): Promise<void> {
  process.freeze();
  await process.world.sleep(durationMs);
  process.thaw();
}
