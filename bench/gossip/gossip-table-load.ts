import { formatIpv4, parseIpv4 } from '../../src/core/net/address.ts';
import type { Json } from '../../src/core/store.ts';
import type { EndpointRecord } from '../../src/gossip/endpoints/endpoint-record.ts';
import { Gossip } from '../../src/gossip/gossip.ts';
import type { Member } from '../../src/gossip/member.ts';
import type { PeerAddress } from '../../src/gossip/peer-address.ts';
import { SYSTEM_CLOCK, SYSTEM_RANDOM } from '../../src/io/system.ts';
import { endpointKey } from '../../src/node/gossip/announcements.ts';
import { NodeGossipCipher } from '../../src/node/gossip/gossip-cipher.ts';
import { firstChanges, SIZE } from '../table-load.ts';

/** Number of nodes that announce endpoints. */
export const OWNERS = 100;

/** Entry in a node's endpoint table. */
export interface LoadEntry {
  readonly key: string;
  readonly value: Json;
}

/** Node with the entries that it announces. The first entry is the node's VTEP. */
export interface Owner {
  readonly name: string;
  readonly entries: readonly LoadEntry[];
}

/**
 * Generates {@link OWNERS} nodes with `perNode` endpoints each, up to 1,000. Every call returns the
 * same data.
 */
export function ownersOf(perNode: number): Owner[] {
  const changes = firstChanges();
  const share = SIZE.nodes / OWNERS;
  return Array.from({ length: OWNERS }, (_, index) => {
    const [vtep, ...entries] = changes
      .slice(index * share, (index + 1) * share)
      .flatMap(({ added }, part) => (part === 0 ? added : added.slice(1)));
    if (vtep === undefined) throw new RangeError('Cannot generate a node: expected a VTEP');
    return {
      name: changes[index * share]?.node ?? '',
      entries: [vtep, ...entries.slice(0, perNode)],
    };
  });
}

/** Returns the loopback address on which the node with this index gossips. */
export function ownerAddress(index: number): string {
  return `127.77.0.${index + 1}`;
}

/**
 * Returns the endpoint update for step `turn`. The steps cycle through the owner's endpoints and
 * alternate each endpoint between draining and active.
 */
export function changeOf({ entries }: Owner, turn: number): LoadEntry {
  const count = entries.length - 1;
  const entry = entries[1 + (turn % count)];
  if (entry === undefined) throw new RangeError('Cannot change an owner without endpoints');
  const state = Math.floor(turn / count) % 2 === 0 ? 'draining' : 'active';
  return { key: entry.key, value: { ...(entry.value as object), state } };
}

/**
 * Returns the size of all entries as JSON text. The text is ASCII, so its length equals its size in
 * bytes.
 */
export function textBytes(owners: readonly Owner[]): number {
  return owners.reduce(
    (sum, { entries }) =>
      sum + entries.reduce((text, entry) => text + JSON.stringify(entry).length, 0),
    0,
  );
}

/**
 * Returns a copy of `owners` with all endpoints on one network, at consecutive addresses starting
 * at `first`.
 */
export function onNetwork(owners: readonly Owner[], networkId: string, first: string): Owner[] {
  let next = parseIpv4(first) as number;
  const moved = ({ value }: LoadEntry): LoadEntry => {
    const address = formatIpv4(next++);
    const key = endpointKey(networkId, address);
    return { key, value: { ...(value as object), networkId, address } };
  };
  return owners.map(({ name, entries }) => {
    return { name, entries: [...entries.slice(0, 1), ...entries.slice(1).map(moved)] };
  });
}

const CIPHER = new NodeGossipCipher();

/** Creates a gossip node that is configured like an agent's, with encryption enabled. */
export function newNode(self: PeerAddress & { readonly name: string }, key: Uint8Array): Gossip {
  const deps = { random: SYSTEM_RANDOM, cipher: CIPHER, epochMs: () => SYSTEM_CLOCK.epochMs() };
  const { name, address, port } = self;
  const config = { name, address, port, generation: 1 };
  const gossip = new Gossip(deps, config, SYSTEM_CLOCK.nowMs());
  gossip.setKeys([key], { seal: true, strict: true });
  return gossip;
}

/**
 * Creates a gossip node for each owner that `isWanted` accepts. Each node already knows all owners
 * and their entries.
 */
export function knowingNodes(
  owners: readonly (Owner & PeerAddress)[],
  key: Uint8Array,
  isWanted: (owner: Owner) => boolean,
): Gossip[] {
  const members: Member[] = [];
  const records: EndpointRecord[] = [];
  const nodes: Gossip[] = [];
  for (const owner of owners) {
    const gossip = newNode(owner, key);
    for (const entry of owner.entries) gossip.table.setLocal(entry.key, entry.value);
    const known = gossip.snapshot();
    members.push(...known.members);
    records.push(...known.records);
    if (isWanted(owner)) nodes.push(gossip);
  }
  // The nodes in one process share a single copy of each record.
  for (const record of records) record.isShared = nodes.length > 1;
  for (const gossip of nodes) gossip.restore({ members, records }, SYSTEM_CLOCK.nowMs());
  return nodes;
}
