import type { ChildProcess } from 'node:child_process';
import type { Lab, LabHost } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import type { Probe, ProbeCommand, ProbeResult } from './rule-probe.ts';

const PROBE = new URL('./rule-probe.ts', import.meta.url).pathname;

/** Sets in which the receiver's kernel counts each packet of a probe, a flood or iperf3. */
const SETS = {
  tcp80: 'tcp dport 80',
  tcp5432: 'tcp dport 5432',
  udp80: 'udp dport 80',
  ping: 'meta l4proto { icmp, ipv6-icmp } @th,0,8 { 8, 128 }',
  bulk: 'udp dport { 9, 5201-5209 }',
  stream: 'tcp dport 5201-5209 tcp flags & rst == 0',
} as const;
type Counted = keyof typeof SETS;

const RULESET = Object.entries(SETS).flatMap(([name, match]) =>
  (['ip', 'ip6'] as const).flatMap((family) => [
    `add set inet seen ${name}_${family} { typeof ${family} saddr; flags dynamic; }`,
    `add rule inet seen arrival ${match} update @${name}_${family} { ${family} saddr counter }`,
  ]),
);

interface NftSet {
  readonly name: string;
  readonly elem?: readonly {
    readonly elem: { readonly val: string; readonly counter: { readonly packets: number } };
  }[];
}

/** Network namespace that sends probes, answers probes, and counts the packets that arrive. */
export class RuleParty {
  readonly #lab: Lab;
  readonly #netns: string | LabHost;
  readonly #child: ChildProcess;
  readonly #lines: Lines;

  private constructor(lab: Lab, netns: string | LabHost) {
    this.#lab = lab;
    this.#netns = netns;
    this.#child = lab.spawn(netns, [process.execPath, PROBE]);
    this.#lines = new Lines(this.#child);
  }

  static async start(lab: Lab, netns: string | LabHost): Promise<RuleParty> {
    const party = new RuleParty(lab, netns);
    const chain = 'add chain inet seen arrival { type filter hook prerouting priority -500; }';
    await lab.exec(netns, ['nft', ['add table inet seen', chain, ...RULESET].join('\n')]);
    await party.#lines.until(/^ready$/);
    return party;
  }

  probe(probes: readonly Probe[]): Promise<readonly ProbeResult[]> {
    return this.#ask({ probes });
  }

  /** Sends 50 datagrams per second to an address, from now on. */
  async flood(address: string): Promise<void> {
    await this.#ask({ flood: address });
  }

  /** Returns the number of packets that have arrived, by kind and source. */
  async arrivals(): Promise<{ kind: Counted; source: string; packets: number }[]> {
    const { stdout } = await this.#lab.exec(this.#netns, [
      'nft',
      '-j',
      'list',
      'table',
      'inet',
      'seen',
    ]);
    const { nftables }: { nftables: readonly { set?: NftSet }[] } = JSON.parse(stdout);
    return nftables.flatMap(({ set }) =>
      (set?.elem ?? []).map(({ elem }) => ({
        kind: set?.name.split('_')[0] as Counted,
        source: elem.val,
        packets: elem.counter.packets,
      })),
    );
  }

  async #ask(command: ProbeCommand): Promise<readonly ProbeResult[]> {
    this.#child.stdin?.write(`${JSON.stringify(command)}\n`);
    return JSON.parse(await this.#lines.next());
  }
}
