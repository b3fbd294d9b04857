import { setTimeout as delay } from 'node:timers/promises';
import type { AgentStatus } from '../../src/cli/api-types.ts';
import type { Random } from '../../src/core/capabilities.ts';
import { eventually, LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';
import { isManager, leaderOf, setRole } from './manager-hosts.ts';

/** Timeout of steps that start agents and members of etcd on a busy machine. */
const WAIT_MS = 180_000;
/** Interval between two looks at the leaders. */
const LOOK_MS = 500;
/** Part of a log line that lists the changes which a recovered cluster does not have. */
const LOST = /"lost":(\[[^\]]*\])/g;

/** Forces and restores a cluster of several managers, and makes managers of the same hosts again. */
export class Recoveries {
  /** Longest time from a meeting of two clusters until the earlier one had no manager. */
  longestOverlapMs = 0;
  /** Names of all objects that managers have listed as given up. */
  readonly #givenUp = new Set<string>();
  readonly #lab: Lab;
  readonly #managers: readonly LabAgent[];
  readonly #random: Random;
  readonly #spare: LabAgent;
  #backups = 0;
  #isSplit = false;

  constructor(lab: Lab, managers: readonly LabAgent[], random: Random) {
    this.#lab = lab;
    this.#managers = managers;
    this.#random = random;
    this.#spare = new LabAgent(lab, lab.addHost('spare'));
    for (const agent of [...managers, this.#spare]) agent.onLog = (text) => this.#read(text);
  }

  /** True from the start of a recovery until the managers of the earlier cluster have stopped. */
  get isSplit(): boolean {
    return this.#isSplit;
  }

  /** All agents that may manage. */
  get agents(): readonly LabAgent[] {
    return [...this.#managers, this.#spare];
  }

  /** Says if a manager has listed an object as given up. */
  isGivenUp(name: string): boolean {
    return this.#givenUp.has(name);
  }

  /** Waits until exactly one manager leads. */
  async oneLeads(): Promise<void> {
    const isOne = async (): Promise<true | undefined> => {
      const led = await Promise.all(this.agents.map(clusterLedBy));
      return led.filter((cluster) => cluster !== undefined).length === 1 || undefined;
    };
    await eventually('exactly one manager leads', isOne, WAIT_MS);
  }

  /** Cuts one manager off, and lets it go on alone while the others go on, too. */
  async force(): Promise<void> {
    const alone = this.#pick();
    this.#lab.setLink(alone.host, false);
    await this.#pause();
    this.#isSplit = true;
    await alone.weft('init', '--force-new-cluster');
    await this.#pause();
    this.#lab.setLink(alone.host, true);
    await this.#reunite(alone);
  }

  /** Restores a backup on a host beside the managers while their agents do not run. */
  async restore(): Promise<void> {
    this.#backups += 1;
    const backup = `${this.#lab.folder}/backup-${this.#backups}`;
    const leader = await leaderOf(this.#managers);
    await leader.weft('store', 'backup', backup);
    await this.#pause();
    await Promise.all(this.#managers.map((agent) => agent.kill()));
    await this.#spare.start();
    this.#isSplit = true;
    await this.#spare.weft('init', '--ha', '--restore', backup);
    await Promise.all(this.#managers.map((agent) => agent.start()));
    await this.#reunite(this.#spare);
    const [first] = this.#managers as [LabAgent];
    await eventually(
      'the spare host is a worker',
      async () => {
        await setRole(first, this.#spare, 'worker').catch(() => {});
        return (await isManager(this.#spare)) ? undefined : true;
      },
      WAIT_MS,
    );
    await this.#spare.weft('leave');
    await eventually(
      'the spare host is removed',
      async () => await first.weft('node', 'rm', '--force', 'spare').catch(() => undefined),
      WAIT_MS,
    );
    await this.#spare.stop();
  }

  /** Waits until one cluster is left, and promotes the managers of before. */
  async #reunite(winner: LabAgent): Promise<void> {
    const others = this.#managers.filter((agent) => agent !== winner);
    const metAtMs = performance.now();
    const latest = await eventually(
      'the winner leads',
      async () => await clusterLedBy(winner),
      WAIT_MS,
    );
    for (const agent of others) {
      const hasStopped = async (): Promise<true | undefined> => {
        const { recovery } = (await agent.api.json('GET', '/weft/status')) as AgentStatus;
        return (recovery?.description === latest && !(await isManager(agent))) || undefined;
      };
      await eventually(`${agent.host.name} stops managing`, hasStopped, WAIT_MS);
    }
    this.#isSplit = false;
    this.longestOverlapMs = Math.max(this.longestOverlapMs, performance.now() - metAtMs);
    for (const agent of others) {
      await eventually(
        `${agent.host.name} is a manager again`,
        async () => {
          await setRole(winner, agent, 'manager').catch(() => {});
          return (await isManager(agent)) ? true : undefined;
        },
        WAIT_MS,
      );
    }
  }

  async #pause(): Promise<void> {
    await delay(500 + this.#random.next() * 4_000);
  }

  #pick(): LabAgent {
    return this.#managers[Math.floor(this.#random.next() * this.#managers.length)] as LabAgent;
  }

  #read(text: string): void {
    for (const [, list = '[]'] of text.matchAll(LOST)) {
      for (const group of JSON.parse(list) as readonly string[]) {
        for (const name of group.replace(/^\w+: /, '').split(', ')) this.#givenUp.add(name);
      }
    }
  }
}

/** Names the cluster that an agent leads by its last recovery. @returns undefined if the agent does not lead */
async function clusterLedBy({ api }: LabAgent): Promise<string | undefined> {
  const { manager, recovery } = (await api
    .json('GET', '/weft/status')
    .catch(() => ({}))) as AgentStatus;
  return manager?.state === 'leading' ? (recovery?.description ?? 'never recovered') : undefined;
}

/**
 * Looks for leaders of two clusters until `signal` ends, except while a recovery splits the hosts on purpose.
 *
 * @returns a sentence for each pair
 */
export async function watchLeaders(
  recoveries: Recoveries,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const found = new Set<string>();
  while (!signal.aborted) {
    const wasSplit = recoveries.isSplit;
    const led = new Set(await Promise.all(recoveries.agents.map(clusterLedBy)));
    led.delete(undefined);
    if (led.size > 1 && !wasSplit && !recoveries.isSplit) found.add([...led].join(' beside '));
    await delay(LOOK_MS);
  }
  return [...found];
}
