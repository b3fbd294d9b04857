import * as z from 'zod';
import { type IpCidr, ipCidrContains, parseIpCidr } from '../../../core/net/cidr.ts';
import { parseIp } from '../../../core/net/ip.ts';
import type { Json } from '../../../core/store.ts';
import type { AddressHolder } from '../../../protocol/address-holders.ts';
import type { FloatingAssignment } from '../../../protocol/floating-protocol.ts';
import { hashString } from '../../../routing-mesh/flow-hash.ts';

/** Maximum number of links in an offer. With 256 claims, the offer then fits a gossip entry. */
export const LINKS_MAX = 32;
export const TERM_MAX = 0xffff_ffff;
/** Maximum number of addresses in a peer's offer, with room for a later version. */
const ADDRESSES_MAX = 1_024;

/** A node's entry about floating addresses in the endpoint table. */
export type Offer = {
  /** Subnets on which the node can serve an address now. */
  readonly subnets: readonly string[];
  /** Interfaces on which the node can serve the addresses that name them. */
  readonly devices?: readonly string[];
  /** Terms of the addresses that the node holds. The highest term wins a conflict. */
  readonly claims: Readonly<Record<string, number>>;
  /** Addresses that the node leaves alone, because an unknown host answers for them. */
  readonly inUse: readonly string[];
};

export interface Claim {
  readonly node: string;
  readonly term: number;
  /** False if the node may no longer hold the address, and waits for a successor. */
  readonly isEligible: boolean;
}

/** Nodes that matter to one address. */
export interface Lineup {
  /** Claims, the strongest first. */
  readonly claims: readonly Claim[];
  /** First eligible nodes without a claim, in the order of succession. */
  readonly standbys: readonly string[];
}

/** Number of nodes that watch the holder. Further nodes move up when gossip reports a failure. */
const STANDBYS = 3;

const offerSchema = z.object({
  subnets: z.array(z.string().max(64)).max(LINKS_MAX),
  devices: z.array(z.string().max(64)).max(LINKS_MAX).exactOptional(),
  claims: z
    .record(z.string(), z.int().min(0).max(TERM_MAX))
    .refine((claims) => Object.keys(claims).length <= ADDRESSES_MAX),
  inUse: z.array(z.string()).max(ADDRESSES_MAX),
});

/** Sorts nodes by the hash of node and address (rendezvous hashing), the preferred node first. */
export function rankNodes(address: string, nodeIds: readonly string[]): string[] {
  const seed = hashString(address, 0);
  return nodeIds
    .map((id) => ({ id, hash: hashString(id, seed) }))
    .sort((a, b) => b.hash - a.hash || (a.id < b.id ? -1 : 1))
    .map(({ id }) => id);
}

/** Floating addresses of the cluster, with the offers of all live nodes including this node. */
export class AddressOffers {
  /** Ranked nodes by address. The map is BOUNDED by the assigned addresses. */
  #ranked: ReadonlyMap<string, readonly string[]> = new Map();
  /** Named interfaces by address. The map is BOUNDED by the assigned addresses. */
  #devices: ReadonlyMap<string, string | undefined> = new Map();
  /** Offers by node. The map is BOUNDED by the gossip members. */
  readonly #offers = new Map<string, Offer & { readonly cidrs: readonly IpCidr[] }>();
  /** Cache of {@link lineup}. The map is BOUNDED by the assigned addresses. */
  readonly #lineups = new Map<string, Lineup>();

  get addresses(): readonly string[] {
    return [...this.#ranked.keys()];
  }

  assign(addresses: readonly FloatingAssignment[]): void {
    this.#ranked = new Map(
      addresses.map(({ address, nodeIds }) => [address, rankNodes(address, nodeIds)]),
    );
    this.#devices = new Map(addresses.map(({ address, device }) => [address, device]));
    this.#lineups.clear();
  }

  /** Sets a node's offer, which is untrusted input. An invalid offer counts as none. */
  set(node: string, value: Json | undefined): void {
    this.#lineups.clear();
    this.#offers.delete(node);
    if (value === undefined) return;
    try {
      const offer = offerSchema.parse(value);
      this.#offers.set(node, { ...offer, cidrs: offer.subnets.map(parseIpCidr) });
    } catch {
      // The node is then not eligible.
    }
  }

  lineup(address: string): Lineup {
    const lineup = this.#lineups.get(address) ?? this.#findLineup(address);
    this.#lineups.set(address, lineup);
    return lineup;
  }

  /** Lists the nodes that the manager allows to hold an address, the preferred node first. */
  ranked(address: string): readonly string[] {
    return this.#ranked.get(address) ?? [];
  }

  allows(node: string, address: string): boolean {
    return this.ranked(address).includes(node);
  }

  /** Lists the nodes that offer the link of an address, whether or not they may hold the address. */
  nodesOnLink(address: string): string[] {
    return [...this.#offers.keys()].filter(this.#linkTest(address)).sort();
  }

  /** Returns the holder of each address, or the reason why the address has none. */
  holders(): AddressHolder[] {
    return this.addresses.map((address) => {
      const { claims, standbys } = this.lineup(address);
      if (claims[0] !== undefined) return { address, nodeId: claims[0].node };
      if (standbys.length === 0) return { address, reason: 'no-node' };
      const isInUse = standbys.some((node) => this.#offers.get(node)?.inUse.includes(address));
      return { address, reason: isInUse ? 'in-use' : 'pending' };
    });
  }

  #linkTest(address: string): (node: string) => boolean {
    const [ip, device] = [parseIp(address), this.#devices.get(address)];
    return (node) => {
      const { cidrs = [], devices = [] } = this.#offers.get(node) ?? {};
      if (device !== undefined) return devices.includes(device);
      return cidrs.some((cidr) => ipCidrContains(cidr, ip));
    };
  }

  #findLineup(address: string): Lineup {
    const ranked = this.ranked(address);
    const isOnLink = this.#linkTest(address);
    const claims: Claim[] = [];
    for (const [node, offer] of this.#offers) {
      const term = offer.claims[address];
      if (term === undefined) continue;
      claims.push({ node, term, isEligible: ranked.includes(node) && isOnLink(node) });
    }
    claims.sort(
      (a, b) =>
        Number(b.isEligible) - Number(a.isEligible) ||
        b.term - a.term ||
        ranked.indexOf(a.node) - ranked.indexOf(b.node),
    );
    const standbys: string[] = [];
    for (const node of ranked) {
      if (!isOnLink(node) || claims.some((claim) => claim.node === node)) continue;
      if (standbys.push(node) === STANDBYS) break;
    }
    return { claims, standbys };
  }
}
