import { formatHostPort } from '../../../src/core/net/ip.ts';
import type { AddressStatus } from '../../../src/features/addresses/node/node-addresses.ts';
import { eventually, type LabAgent } from './cluster.ts';
import type { Lab, LabHost, Output } from './lab.ts';
import { Lines } from './lines.ts';
import type { TestClient } from './services.ts';

/** Timeout of a download that has stalled. */
const STALL_SECONDS_MAX = 60;

/** Returns an unused IPv4 and IPv6 address on the subnets of a lab host. */
export function floatingAddresses(host: LabHost, number: number): readonly [string, string] {
  return [host.address, host.address6].map((text) => text.replace(/\w+$/, String(number))) as [
    string,
    string,
  ];
}

/** Returns an agent's view of a floating address. */
export async function viewOf(agent: LabAgent, address: string): Promise<AddressStatus | undefined> {
  const { floatingAddresses: all } = (await agent.api.json('GET', '/weft/status')) as {
    readonly floatingAddresses?: readonly AddressStatus[];
  };
  return all?.find((one) => one.address === address);
}

/** Waits until exactly one of `agents` holds an address, and returns that agent. */
export async function holderAmong(agents: readonly LabAgent[], address: string): Promise<LabAgent> {
  return await eventually(
    `one node holds ${address}`,
    async () => {
      const views = await Promise.all(agents.map((agent) => viewOf(agent, address)));
      const holders = agents.filter((_, index) => views[index]?.isHeld);
      return holders.length === 1 ? holders[0] : undefined;
    },
    60_000,
  );
}

/** Returns the MAC address of a lab host. */
export async function macOf(lab: Lab, host: LabHost): Promise<string> {
  const { stdout } = await lab.exec(host, ['ip', '-j', 'link', 'show', 'eth0']);
  return (JSON.parse(stdout) as [{ address: string }])[0].address;
}

/** Returns the MAC addresses that answer `arping` or `ndisc6` for an address. */
export async function ownersOf(lab: Lab, asker: LabHost, address: string): Promise<string[]> {
  // Each command waits a second for further answers.
  const command = address.includes(':')
    ? ['ndisc6', '-m', '-r', '1', '-w', '1000', address, 'eth0']
    : ['arping', '-b', '-c', '2', '-I', 'eth0', address];
  const { stdout } = await lab.exec(asker, command).catch((error: Output) => error);
  return [...new Set(stdout.toLowerCase().match(/\b(?:[0-9a-f]{2}:){5}[0-9a-f]{2}\b/g))];
}

/** Waits until a port answers HTTP, and returns the name of the responding task. */
export async function taskAt(client: TestClient, address: string, port: number): Promise<string> {
  const url = `http://${formatHostPort(address, port)}/`;
  return await eventually(
    `${url} answers`,
    async () => {
      const [reply] = await client.get([url], 1, 2_000);
      return reply?.task;
    },
    60_000,
  );
}

/** An endless `iperf3 --reverse`, in which the client only acknowledges. */
export class Download {
  readonly #lines: Lines;
  readonly #startMs = performance.now();

  constructor(lab: Lab, client: LabHost, address: string, port: number) {
    const flags = ['--reverse', '--time', '0', '--bitrate', '2M', '--length', '4K'];
    const command = ['iperf3', '--client', address, '--port', String(port), ...flags];
    this.#lines = new Lines(lab.spawn(client, [...command, '--interval', '0.5', '--forceflush']));
  }

  /**
   * Waits for a report of received data in an interval that begins after this call.
   *
   * @throws {Error} if iperf3 exits
   */
  async flows(): Promise<void> {
    const nowSeconds = (performance.now() - this.#startMs) / 1_000;
    for (;;) {
      const [, start, amount] =
        /([\d.]+)-[\d.]+ +sec +([\d.]+) /.exec(await this.#lines.next()) ?? [];
      if (Number(start) > nowSeconds && Number(amount) > 0) return;
      if (Number(start) > nowSeconds + STALL_SECONDS_MAX)
        throw new Error('iperf3 receives nothing');
    }
  }
}
