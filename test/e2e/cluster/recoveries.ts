import { setTimeout as delay } from 'node:timers/promises';
import type { AgentStatus } from '../../../src/cli/common/api-types.ts';
import type { Random } from '../../../src/core/capabilities.ts';
import { eventually, LabAgent } from '../../support/lab/cluster.ts';
import type { Lab } from '../../support/lab/lab.ts';
import { isManager, leaderOf, setRole, type WriteLedger } from '../../support/lab/manager-hosts.ts';

/** Timeout of steps that start agents and etcd members on a busy host. */
const WAIT_MS = 180_000;
/** Interval between two checks for multiple leaders. */
const POLL_MS = 500;
/** Pattern for the log field that lists the changes that a recovery lost. */
const LOST = /"lost":(\[[^\]]*\])/g;

/**
 * Test driver that recovers a multi-manager cluster by force or from a backup. Afterward, the
 * driver promotes the original managers again.
 */
export class Recoveries {
  /**
   * Longest time from reconnecting the old and the recovered cluster until all old managers had
   * stopped.
   */
  longestOverlapMs = 0;
  /** Names of all objects that managers have logged as lost in a recovery. */
  readonly #givenUp = new Set<string>();
  readonly #lab: Lab;
  readonly #managers: readonly LabAgent[];
  readonly #random: Random;
  readonly #ledger: WriteLedger;
  readonly #spare: LabAgent;
  #backups = 0;
  #isSplit = false;

  constructor(lab: Lab, managers: readonly LabAgent[], random: Random, ledger: WriteLedger) {
    this.#lab = lab;
    this.#managers = managers;
    this.#random = random;
    this.#ledger = ledger;
    this.#spare = new LabAgent(lab, lab.addHost('spare'));
    for (const agent of [...managers, this.#spare]) agent.onLog = (text) => this.#read(text);
  }

  /** True from the start of a recovery until the managers of the earlier cluster have stopped. */
  get isSplit(): boolean {
    return this.#isSplit;
  }

  /** All agents that can become managers, including the spare host's agent. */
  get agents(): readonly LabAgent[] {
    return [...this.#managers, this.#spare];
  }

  /** Checks whether a manager has logged an object as lost in a recovery. */
  isGivenUp(name: string): boolean {
    return this.#givenUp.has(name);
  }

  /** Waits until exactly one manager is a leader. */
  async oneLeads(): Promise<void> {
    const isOne = async (): Promise<true | undefined> => {
      const led = await Promise.all(this.agents.map(clusterLedBy));
      return led.filter((cluster) => cluster !== undefined).length === 1 || undefined;
    };
    await eventually('exactly one manager is a leader', isOne, WAIT_MS);
  }

  /**
   * Isolates a random manager and runs `--force-new-cluster` there while the other managers keep
   * running. Then reconnects the manager.
   */
  async force(): Promise<void> {
    const alone = this.#pick();
    await this.#ledger.interrupt(() => this.#lab.setLink(alone.host, false));
    await this.#pause();
    this.#isSplit = true;
    await alone.weft('init', '--force-new-cluster');
    await this.#pause();
    this.#lab.setLink(alone.host, true);
    await this.#reunite(alone);
  }

  /**
   * Restores a backup on the spare host while the managers' agents are down. Then restarts the
   * agents and removes the spare host.
   */
  async restore(): Promise<void> {
    this.#backups += 1;
    const backup = `${this.#lab.folder}/backup-${this.#backups}`;
    const leader = await leaderOf(this.#managers);
    await this.#ledger.interrupt(() => leader.weft('store', 'backup', backup));
    await this.#pause();
    await this.#ledger.interrupt(() => Promise.all(this.#managers.map((agent) => agent.kill())));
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

  /**
   * Waits until only the cluster of `winner` remains, then promotes the previous managers again.
   */
  async #reunite(winner: LabAgent): Promise<void> {
    const others = this.#managers.filter((agent) => agent !== winner);
    const metAtMs = performance.now();
    const latest = await eventually(
      'the recovered manager is the leader',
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

/**
 * Identifies the cluster that an agent leads by the description of its last recovery.
 *
 * @returns undefined if the agent is not a leader
 */
async function clusterLedBy({ api }: LabAgent): Promise<string | undefined> {
  const { manager, recovery } = (await api
    .json('GET', '/weft/status')
    .catch(() => ({}))) as AgentStatus;
  return manager?.state === 'leading' ? (recovery?.description ?? 'never recovered') : undefined;
}

/**
 * Polls for simultaneous leaders of different clusters until `signal` aborts. Ignores the
 * intentional split during a recovery.
 *
 * @returns one message for each set of simultaneous leaders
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
    await delay(POLL_MS);
  }
  return [...found];
}
