// Standalone gossip process for tests that kill nodes. Usage: `node gossip-node.ts CONFIG`, where
// CONFIG is a JSON object. Reads commands from stdin and writes events and responses to stdout, all
// as JSON lines.
import { createInterface } from 'node:readline';
import type { Json } from '../../../src/core/store.ts';
import type { GossipEvent } from '../../../src/gossip/effects.ts';
import { Gossip } from '../../../src/gossip/gossip.ts';
import { decodeTags } from '../../../src/gossip/member-tags.ts';
import type { PeerAddress } from '../../../src/gossip/peer-address.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM, systemLog } from '../../../src/io/system.ts';
import { NodeGossipCipher } from '../../../src/node/gossip/gossip-cipher.ts';
import { GossipTransport } from '../../../src/node/gossip/gossip-transport.ts';

/** Configuration of the gossip process, passed as its only argument. */
export interface GossipNodeConfig extends PeerAddress {
  readonly name: string;
  readonly tags: Readonly<Record<string, string>>;
  readonly compression: boolean;
  /** Encryption key in base64. Without a key, gossip is not encrypted. */
  readonly key?: string | undefined;
}

/** Command for the gossip process. The response line carries the command's `id`. */
export type GossipNodeCommand =
  | { readonly id: number; readonly do: 'join'; readonly seeds: readonly PeerAddress[] }
  | { readonly id: number; readonly do: 'set'; readonly key: string; readonly value: Json }
  | { readonly id: number; readonly do: 'leave' | 'state' };

/** Response to the `state` command: the node's view of the cluster. */
export interface GossipNodeState {
  readonly members: readonly {
    readonly name: string;
    readonly address: string;
    readonly port: number;
    readonly state: string;
    readonly tags: Readonly<Record<string, string>>;
  }[];
  /** Summary of the endpoint table. Nodes with equal tables have equal summaries. */
  readonly summary: string;
  readonly endpoints: readonly string[];
  readonly counters: Readonly<Record<string, number>>;
}

/** Output line of the gossip process. */
export type GossipNodeLine =
  | { readonly kind: 'ready' }
  | { readonly kind: 'event'; readonly event: GossipEvent }
  | { readonly kind: 'answer'; readonly id: number; readonly state?: GossipNodeState };

function print(line: GossipNodeLine): void {
  process.stdout.write(`${JSON.stringify(line)}\n`);
}

async function main(config: GossipNodeConfig): Promise<void> {
  const { name, address, port, compression, key } = config;
  const tags = new Map(Object.entries(config.tags));
  const gossip = new Gossip(
    { random: SYSTEM_RANDOM, cipher: new NodeGossipCipher() },
    { name, address, port, tags, compression, generation: Date.now() },
    SYSTEM_CLOCK.nowMs(),
  );
  const keys = key === undefined ? [] : [new Uint8Array(Buffer.from(key, 'base64'))];
  gossip.setKeys(keys, { seal: true, strict: true });
  const transport = new GossipTransport(
    { gossip, clock: SYSTEM_CLOCK, log: systemLog('warn') },
    { onEvent: (event) => print({ kind: 'event', event }) },
  );
  await transport.start();
  print({ kind: 'ready' });
  const state = (): GossipNodeState => ({
    members: gossip.members().map((member) => ({
      name: member.name,
      address: member.address,
      port: member.port,
      state: member.state,
      tags: Object.fromEntries(decodeTags(member.meta)),
    })),
    summary: gossip.table.summary(),
    endpoints: [...gossip.table.visible()].map(({ node, key }) => `${node}/${key}`).sort(),
    counters: transport.counters(),
  });
  for await (const line of createInterface({ input: process.stdin })) {
    const command = JSON.parse(line) as GossipNodeCommand;
    const { id } = command;
    if (command.do === 'join') transport.join(command.seeds);
    else if (command.do === 'set') gossip.table.setLocal(command.key, command.value);
    else if (command.do === 'leave') await transport.leave();
    print({ kind: 'answer', id, ...(command.do === 'state' && { state: state() }) });
  }
  await transport.close();
}

if (import.meta.main) await main(JSON.parse(process.argv[2] ?? '{}') as GossipNodeConfig);
