import { setTimeout as delay } from 'node:timers/promises';
import type { Random } from '../../src/core/capabilities.ts';
import { eventually, LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';
import { leaderOf, setRole } from './manager-hosts.ts';

/** Timeout of steps that start agents and members of etcd on a busy machine. */
const WAIT_MS = 180_000;
/** Part of a log line that lists the changes which a recovered cluster does not have. */
const LOST = /"lost":(\[[^\]]*\])/g;

/** Forces and restores a cluster of several managers, and makes managers of the same hosts again. */
export class Recoveries {
  /** Names of all objects that managers have listed as given up. */
  readonly #givenUp = new Set<string>();
  readonly #lab: Lab;
  readonly #managers: readonly LabAgent[];
  readonly #random: Random;
  readonly #spare: LabAgent;
  #backups = 0;

  constructor(lab: Lab, managers: readonly LabAgent[], random: Random) {
    this.#lab = lab;
    this.#managers = managers;
    this.#random = random;
    this.#spare = new LabAgent(lab, lab.addHost('spare'));
    for (const agent of [...managers, this.#spare]) agent.onLog = (text) => this.#read(text);
  }

  /** Says if a manager has listed an object as given up. */
  isGivenUp(name: string): boolean {
    return this.#givenUp.has(name);
  }

  /** Cuts one manager off, and lets it go on alone while the others go on, too. */
  async force(): Promise<void> {
    const alone = this.#pick();
    this.#lab.setLink(alone.host, false);
    await this.#pause();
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
    for (const agent of others) {
      const isWorker = async () => ((await isManager(agent)) ? undefined : true);
      await eventually(`${agent.host.name} stops managing`, isWorker, WAIT_MS);
    }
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

async function isManager(agent: LabAgent): Promise<boolean> {
  const { Swarm } = (await agent.api.json('GET', '/info')) as {
    readonly Swarm: { readonly ControlAvailable: boolean };
  };
  return Swarm.ControlAvailable;
}
