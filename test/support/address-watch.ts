import { setTimeout as delay } from 'node:timers/promises';
import type { EndpointReport } from '../../src/node/diagnostics/endpoint-report.ts';
import type { LabAgent } from './cluster.ts';

const INTERVAL_MS = 500;

/**
 * Looks again and again at the addresses that agents have given to tasks of their own, also those that no manager
 * reaches, and notes those that two tasks have at a time.
 */
export class AddressWatch {
  /** How often it has looked. */
  count = 0;
  readonly #agents: readonly LabAgent[];
  readonly #loop: Promise<void>;
  /** A sentence for each. */
  readonly #doubled = new Set<string>();
  #isOver = false;

  /** Begins to look. */
  constructor(agents: readonly LabAgent[]) {
    this.#agents = agents;
    this.#loop = this.#run();
  }

  /** @returns a sentence for each address that two tasks had */
  async end(): Promise<readonly string[]> {
    this.#isOver = true;
    await this.#loop;
    return [...this.#doubled];
  }

  async #run(): Promise<void> {
    let before = new Set<string>();
    while (!this.#isOver) {
      const now = new Set(doubles((await Promise.all(this.#agents.map(ownEndpoints))).flat()));
      // Hosts are not asked at one moment: an address may have moved between them meanwhile, once.
      for (const one of now) if (before.has(one)) this.#doubled.add(one);
      before = now;
      this.count += 1;
      await delay(INTERVAL_MS);
    }
  }
}

/** What a host's own tasks have; nothing while its agent does not run. */
async function ownEndpoints({ api, host }: LabAgent): Promise<readonly EndpointReport[]> {
  const query = { node: host.name };
  const answer = await api.json('GET', '/weft/endpoints', { query }).catch(() => ({}));
  const { endpoints = [] } = answer as { readonly endpoints?: readonly EndpointReport[] };
  return endpoints;
}

function doubles(endpoints: readonly EndpointReport[]): readonly string[] {
  const holders = Object.groupBy(endpoints, ({ networkId, address }) => `${networkId} ${address}`);
  return Object.values(holders).flatMap((all = []) => {
    const tasks = [...new Set(all.map(({ taskId, node }) => `${taskId} on ${node}`))].sort();
    return tasks.length > 1 ? [`${all[0]?.address} is that of ${tasks.join(' and ')}`] : [];
  });
}
