import { setTimeout as delay } from 'node:timers/promises';
import type { EndpointReport } from '../../../src/protocol/messages/diagnostic-messages.ts';
import type { LabAgent } from './cluster.ts';

const INTERVAL_MS = 500;

/**
 * Monitor that detects addresses that two tasks hold at the same time. Polls each agent for its
 * local endpoints, so agents without a manager are covered too.
 */
export class AddressWatch {
  /** Number of completed polls. */
  count = 0;
  readonly #agents: readonly LabAgent[];
  readonly #loop: Promise<void>;
  /** One message for each duplicate address. */
  readonly #duplicates = new Set<string>();
  #isOver = false;

  /** Starts polling the agents. */
  constructor(agents: readonly LabAgent[]) {
    this.#agents = agents;
    this.#loop = this.#run();
  }

  /** Stops polling and returns one message for each address that two tasks held. */
  async end(): Promise<readonly string[]> {
    this.#isOver = true;
    await this.#loop;
    return [...this.#duplicates];
  }

  async #run(): Promise<void> {
    let before = new Set<string>();
    while (!this.#isOver) {
      const now = new Set(
        findDuplicates((await Promise.all(this.#agents.map(ownEndpoints))).flat()),
      );
      // The agents respond at different times, so an address that moves can appear twice in one
      // poll. A duplicate counts only if two consecutive polls show it.
      for (const one of now) if (before.has(one)) this.#duplicates.add(one);
      before = now;
      this.count += 1;
      await delay(INTERVAL_MS);
    }
  }
}

/** Returns the endpoints of a host's local tasks, or an empty list while the agent is down. */
async function ownEndpoints({ api, host }: LabAgent): Promise<readonly EndpointReport[]> {
  const query = { node: host.name };
  const answer = await api.json('GET', '/weft/endpoints', { query }).catch(() => ({}));
  const { endpoints = [] } = answer as { readonly endpoints?: readonly EndpointReport[] };
  return endpoints;
}

function findDuplicates(endpoints: readonly EndpointReport[]): readonly string[] {
  const holders = Object.groupBy(endpoints, ({ networkId, address }) => `${networkId} ${address}`);
  return Object.values(holders).flatMap((all = []) => {
    const tasks = [...new Set(all.map(({ taskId, node }) => `${taskId} on ${node}`))].sort();
    return tasks.length > 1 ? [`${all[0]?.address} is held by ${tasks.join(' and ')}`] : [];
  });
}
