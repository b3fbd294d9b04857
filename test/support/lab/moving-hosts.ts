import type { Test } from 'tap';
import { eventually, type LabAgent } from './cluster.ts';
import type { Lab } from './lab.ts';
import { HTTP_PORT, SERVER_COMMAND, type TestClient } from './services.ts';

const PUBLISHED = 8080;
const TIMEOUT_MS = 120_000;

/** Node object of the manager API, reduced to the fields that these tests read. */
export interface ApiNode {
  readonly Description: { readonly Hostname: string };
  readonly Status: { readonly State: string; readonly Addr: string; readonly AddrMissing?: true };
}

/**
 * Helper that changes the underlay addresses of a cluster's hosts and tracks the current addresses.
 */
export class MovingHosts {
  readonly #lab: Lab;
  readonly #addresses = new Map<LabAgent, string>();
  #last = 100;

  constructor(lab: Lab, agents: readonly LabAgent[]) {
    this.#lab = lab;
    for (const agent of agents) this.#addresses.set(agent, agent.host.address);
  }

  addressOf(agent: LabAgent): string {
    return this.#addresses.get(agent) ?? '';
  }

  /** Removes a host's current address from `eth0`. */
  remove(agent: LabAgent): void {
    this.#lab.ip([`addr del ${this.#withPrefix(agent)} dev eth0`], agent.host);
  }

  /** Adds a new address to a host's `eth0` and returns the address. */
  add(agent: LabAgent): string {
    this.#last += 1;
    const isIpv6 = this.addressOf(agent).includes(':');
    this.#addresses.set(agent, isIpv6 ? `fd30:0:0:30::${this.#last}` : `172.30.0.${this.#last}`);
    this.restore(agent);
    return this.addressOf(agent);
  }

  /** Adds a host's current address back to `eth0`. */
  restore(agent: LabAgent): void {
    const options = this.addressOf(agent).includes(':') ? 'nodad' : '';
    this.#lab.ip([`addr add ${this.#withPrefix(agent)} dev eth0 ${options}`], agent.host);
  }

  /** Waits until the manager lists every node as ready and with its current address. */
  async known(manager: LabAgent): Promise<void> {
    const expected = [...this.#addresses].map(
      ([{ host }, address]) => `${host.name} ready ${address}`,
    );
    let seen: readonly string[] = [];
    await eventually(
      'the managers know the addresses of all nodes',
      async () => {
        const nodes = await manager.api.json('GET', '/nodes').catch(() => []);
        seen = (nodes as readonly ApiNode[]).map(
          ({ Description, Status }) => `${Description.Hostname} ${Status.State} ${Status.Addr}`,
        );
        return expected.every((one) => seen.includes(one)) || undefined;
      },
      TIMEOUT_MS,
    ).catch((error: unknown) => {
      throw new Error(`${String(error)}; expected ${expected.join(', ')}, seen ${seen.join(', ')}`);
    });
  }

  /** Waits until ten requests per node to the published port all succeed. */
  async serve(client: TestClient): Promise<void> {
    const urls = [...this.#addresses.values()].map((address) => {
      return `http://${address.includes(':') ? `[${address}]` : address}:${PUBLISHED}/`;
    });
    await eventually(
      'the published port responds on every host',
      async () => {
        const replies = await client.get(urls, 10 * urls.length);
        return replies.every(({ ok }) => ok) || undefined;
      },
      TIMEOUT_MS,
    );
  }

  #withPrefix(agent: LabAgent): string {
    const address = this.addressOf(agent);
    return `${address}/${address.includes(':') ? 64 : 24}`;
  }
}

/** Creates the service `web`, which runs test-server.mjs behind a published port. */
export async function createWeb(manager: LabAgent, replicas: number): Promise<void> {
  const publish = ['--publish', `${PUBLISHED}:${HTTP_PORT}`];
  const service = ['--name', 'web', '--runtime', 'process', '--replicas', `${replicas}`];
  await manager.weft('service', 'create', ...service, ...publish, ...SERVER_COMMAND);
}

/**
 * Prints the agents' warnings, errors and address-related log lines at teardown if the test failed.
 */
export function explain(t: Test, agents: readonly LabAgent[]): void {
  t.teardown(() => {
    for (const { host, log } of t.passing() ? [] : agents) {
      const lines = log
        .split('\n')
        .filter((line) => /"level":"(warn|error|fatal)"|address/.test(line));
      t.comment(`Log of ${host.name}: ${lines.slice(-30).join('\n')}`);
    }
  });
}
