import * as z from 'zod';
import { AddressWords } from '../../../core/net/address-words.ts';
import { formatIp, type Ip, parseIp } from '../../../core/net/ip.ts';
import type { Json } from '../../../core/store.ts';
import { isCarriedGroup } from '../../../dataplane/multicast/group-addresses.ts';
import { NETWORK_GROUPS_MAX } from '../../../dataplane/multicast/memberships.ts';
import type { Topic } from '../../../node/gossip/endpoint-index.ts';

const KEY_PREFIX = 'groups/';
/** Maximum length of an IPv6 address in its canonical form. */
const GROUP_CHARS_MAX = 39;
const groupsSchema = z.object({ groups: z.array(z.string().max(GROUP_CHARS_MAX)) });

/** One entry per network. One per group would let a task fill the record with tombstones. */
export function groupsKey(networkId: string): string {
  return KEY_PREFIX + networkId;
}

/** Serializes groups for announcement. Equal sets yield equal values. */
export function writeGroups(groups: Iterable<Ip>): Json {
  return { groups: Array.from(groups, formatIp).sort() };
}

/** Parses a peer's groups, which are untrusted input. Omits invalid and excess groups. */
export function readGroups(value: Json | undefined): Set<Ip> {
  const groups = new Set<Ip>();
  const texts = groupsSchema.safeParse(value).data?.groups ?? [];
  for (const text of texts.slice(0, NETWORK_GROUPS_MAX)) {
    try {
      const group = parseIp(text);
      if (isCarriedGroup(AddressWords.of(group))) groups.add(group);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
    }
  }
  return groups;
}

/** Multicast groups that the peers announce. Memory use is BOUNDED by the endpoint table. */
export class AnnouncedGroups implements Topic {
  readonly keyPrefix = KEY_PREFIX;
  /** Called for each group that a peer adds or withdraws. */
  onChanged: (networkId: string, group: Ip) => void = () => {};
  /** Groups by network id and node. No map and no set is empty. */
  readonly #networks = new Map<string, Map<string, ReadonlySet<Ip>>>();

  set(node: string, key: string, value: Json | undefined): void {
    const networkId = key.slice(KEY_PREFIX.length);
    const nodes = this.#networks.get(networkId) ?? new Map<string, ReadonlySet<Ip>>();
    const before = nodes.get(node) ?? new Set<Ip>();
    const after = readGroups(value);
    if (after.size === 0) nodes.delete(node);
    else nodes.set(node, after);
    if (nodes.size === 0) this.#networks.delete(networkId);
    else this.#networks.set(networkId, nodes);
    for (const group of before) if (!after.has(group)) this.onChanged(networkId, group);
    for (const group of after) if (!before.has(group)) this.onChanged(networkId, group);
  }

  /** Returns the groups of each node on a network. */
  on(networkId: string): ReadonlyMap<string, ReadonlySet<Ip>> {
    return this.#networks.get(networkId) ?? new Map();
  }

  *entries(): Generator<{ node: string; key: string; value: Json }> {
    for (const [networkId, nodes] of this.#networks) {
      for (const [node, groups] of nodes) {
        yield { node, key: groupsKey(networkId), value: writeGroups(groups) };
      }
    }
  }
}
