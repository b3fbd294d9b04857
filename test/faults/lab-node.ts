import { execFileSync } from 'node:child_process';
import {
  appendFileSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
} from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { DockerEngine } from '../support/docker/docker-engine.ts';
import { engineFlags } from '../support/docker/engine-hosts.ts';
import { LabAgent, WEFT } from '../support/lab/cluster.ts';
import { giveOwnClock, killMember, setClock } from '../support/lab/faults.ts';
import { resetHost, taskNamespaces } from '../support/lab/host-reset.ts';
import type { Lab, LabHost } from '../support/lab/lab.ts';
import { controlGroups } from '../support/lab/leftovers.ts';
import type { BedNode } from './bed.ts';
import { guessOf } from './guesses.ts';
import { listKernelObjects } from './host-state.ts';
import type { Journal } from './journal.ts';
import type { Layout, Place } from './layout.ts';
import type { NodePlan } from './plan.ts';

/** Size of the run directory. Has room for the agent's tables at their maximum. */
const RUN_DIRECTORY_MIB = 64;
/** Interval of the check for a crashed agent. */
const SUPERVISION_MS = 200;
/** Ruleset of a node that reaches its peers, but no manager. */
const NO_MANAGER = `add table inet unaware
  add chain inet unaware input { type filter hook input priority 0; }
  add rule inet unaware input tcp sport 2377 drop`;

/** Host of a node, with its agent and engine. Restarts a crashed agent, as systemd does. */
export class LabNode implements BedNode {
  readonly name: string;
  readonly plan: NodePlan;
  readonly host: LabHost;
  /** File with the log lines of all agents of this host. */
  readonly logPath: string;
  agent: LabAgent;
  readonly #lab: Lab;
  readonly #journal: Journal;
  readonly #routes: Place['routes'];
  readonly #peers: readonly LabHost[];
  /** Floating addresses that the agent holds. BOUNDED by the addresses of the run. */
  readonly #held = new Set<string>();
  #engine: DockerEngine | undefined;
  /** Offset of the agent's wall clock. Undefined if it uses the machine's clock, which is faster. */
  #offsetSeconds: number | undefined;
  #supervision: NodeJS.Timeout | undefined;

  /** @param program - Path of the `weft.mjs` that runs until {@link install}. */
  constructor(lab: Lab, journal: Journal, plan: NodePlan, { places }: Layout, program: string) {
    const place = places.find(({ host }) => host.name === plan.name)!;
    this.name = plan.name;
    this.plan = plan;
    this.#lab = lab;
    this.#journal = journal;
    this.host = place.host;
    this.#routes = place.routes;
    this.#peers = places.map(({ host }) => host);
    this.logPath = join(lab.folder, `${plan.name}.log`);
    this.agent = this.#agentOf(program);
  }

  /** Starts the agent with an empty run directory, and then the engine. */
  async boot(): Promise<void> {
    const { runDirectory } = this.agent;
    mkdirSync(runDirectory, { recursive: true });
    const options = ['-t', 'tmpfs', '-o', `size=${RUN_DIRECTORY_MIB}m,mode=755`];
    execFileSync('mount', [...options, 'weft-test', runDirectory]);
    await this.start();
    if (!this.plan.hasEngine) return;
    // Pulls must fail at once. One that stalls delays a successor, and so hides a second writer.
    this.#engine = await DockerEngine.start(this.#lab, this.host, { nameserver: '127.0.0.1' });
  }

  async start(): Promise<void> {
    if (this.#offsetSeconds !== undefined) giveOwnClock(this.agent, this.#offsetSeconds);
    await this.agent.start();
    this.#supervision = setInterval(() => {
      if (this.agent.isRunning) return;
      this.#forgetAgent();
      const text = `The agent of ${this.name} has crashed: ${this.agent.log.slice(-500)}`;
      this.#journal.record({ kind: 'problem', text });
      this.start().catch(() => {}); // The cluster then fails to settle, which ends the run.
    }, SUPERVISION_MS);
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL', killAfterMs?: number): Promise<void> {
    clearInterval(this.#supervision);
    await (signal === 'SIGTERM' ? this.agent.stop(killAfterMs) : this.agent.kill());
    this.#forgetAgent();
  }

  install(): void {
    this.agent = this.#agentOf(WEFT);
  }

  async pause(durationMs: number): Promise<void> {
    const { pid } = this.agent;
    process.kill(pid, 'SIGSTOP');
    await delay(durationMs);
    process.kill(pid, 'SIGCONT');
  }

  async pauseEngine(durationMs: number): Promise<void> {
    await this.#engine!.pauseDaemon(durationMs);
  }

  /** The first call must precede the agent's start. */
  setClock(offsetSeconds: number): void {
    this.#offsetSeconds = offsetSeconds;
    setClock(this.agent, offsetSeconds);
  }

  killStore(): void {
    killMember(this.agent);
  }

  setCut(isCut: boolean): void {
    if (isCut) this.#lab.cut([this.host]);
    else this.#lab.mend();
  }

  async setDeafToManagers(isDeaf: boolean): Promise<void> {
    await this.#lab.exec(this.host, ['nft', isDeaf ? NO_MANAGER : 'delete table inet unaware']);
  }

  loseState(name = ''): void {
    rmSync(join(this.agent.stateDirectory, name), { recursive: true });
  }

  async objects(): Promise<string[]> {
    return [
      ...(await listKernelObjects(this.#lab, this.host)),
      ...taskNamespaces(this.host).map((name) => `namespace ${name}`),
      ...controlGroups(`${this.host.netns}-`).map((path) => `cgroup ${path}`),
      ...descriptorsOf(this.agent.pid),
    ];
  }

  /** The link stays down. */
  async cutPower(): Promise<void> {
    this.#lab.setLink(this.host, false);
    await this.close();
    resetHost(this.#lab, this.agent);
    this.#lab.ip(this.#routes, this.host);
  }

  /** Boots the host after {@link cutPower}. */
  async powerOn(): Promise<void> {
    this.#lab.setLink(this.host, true);
    await this.boot();
  }

  /** Kills the agent and the engine. */
  async close(): Promise<void> {
    await Promise.all([this.stop('SIGKILL'), this.#engine?.stop()]);
    this.#engine = undefined;
  }

  #agentOf(program: string): LabAgent {
    const flags = this.plan.hasEngine ? engineFlags(this.#lab, this.host) : {};
    const agent = new LabAgent(this.#lab, this.host, program, flags);
    agent.onLog = (line) => {
      appendFileSync(this.logPath, `${line}\n`);
      if (/"backend is ejected"|"change":"suspected"/.test(line)) {
        const epochMs = Date.now() + 1_000 * (this.#offsetSeconds ?? 0);
        const guess = guessOf(this.name, JSON.parse(line), epochMs, this.#peers);
        if (guess !== undefined) this.#journal.record(guess);
      }
      const change = /"floating address (taken|released)"/.exec(line)?.[1];
      if (change === undefined) return;
      this.#recordHolder((JSON.parse(line) as { address: string }).address, change === 'taken');
    };
    return agent;
  }

  #forgetAgent(): void {
    clearInterval(this.#supervision);
    for (const address of this.#held) this.#recordHolder(address, false);
  }

  #recordHolder(address: string, isHeld: boolean): void {
    if (isHeld) this.#held.add(address);
    else this.#held.delete(address);
    this.#journal.record({ kind: 'holder', node: this.name, address, isHeld });
  }
}

/** Lists the TAPs, and the files of tasks and namespaces, that a process keeps open. */
function descriptorsOf(pid: number): string[] {
  return readdirSync(`/proc/${pid}/fd`).flatMap((number) => {
    try {
      const tap = /^iff:\s*(.*)/m.exec(readFileSync(`/proc/${pid}/fdinfo/${number}`, 'utf8'))?.[1];
      const path = readlinkSync(`/proc/${pid}/fd/${number}`);
      const isOfTask = path.split('/').some((name) => name === 'tasks' || name === 'netns');
      return tap !== undefined || isOfTask ? `descriptor ${tap ?? path}` : [];
    } catch {
      return []; // The process has closed the descriptor meanwhile.
    }
  });
}
