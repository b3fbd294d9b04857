import { formatIp, type Ip } from '../core/ip.ts';
import { type AddressData, addressData } from './index-entries.ts';
import { nameKey, nameOf, parentsOf } from './name.ts';
import { type Named, NetworkIndex, type Owner } from './network-index.ts';
import { WEFT_DOMAIN, type ZoneChange, type ZoneNode } from './zone.ts';

/** From where is asked: what a socket is for. */
export type Scope =
  | { readonly kind: 'network'; readonly networkId: string }
  | { readonly kind: 'host' };

/** Who has a name on which network. */
export interface Match {
  readonly network: NetworkIndex;
  readonly named: Named;
}

/**
 * What a name means to who asks:
 * - `found`: what has it; several networks' only on the host
 * - `node`: the addresses of a node
 * - `empty`: nothing has it, but names below it exist, or may
 * - `absent`: it can only be one of ours, and is none
 * - `foreign`: it is none of ours
 */
export type Resolved =
  | { readonly kind: 'found'; readonly matches: readonly Match[] }
  | { readonly kind: 'node'; readonly addresses: readonly AddressData[] }
  | { readonly kind: 'empty' | 'absent' | 'foreign' };

const SUFFIX = `.${WEFT_DOMAIN}`;

/**
 * All names that this node knows, by who asks. A name is looked for:
 * 1. below `weft`: as `HOST`, then as `NAME.NETWORK`; nobody else is asked for it
 * 2. as it is on the network that is asked from, then on the others that the asker is on; from the host on
 *    all: the same service on several networks has the addresses of all, an endpoint's name counts if one
 *    network alone has it
 * 3. as `NAME.NETWORK`; of several ways to split it, the longest network's name that fits comes first, and
 *    several networks of that name count as in 2. It comes before an alias with dots: no alias can stand for
 *    the service of another network
 *
 * In which order it was told of networks changes no answer to a name.
 *
 * BOUNDED by what it is told.
 */
export class Zones {
  readonly #networks = new Map<string, NetworkIndex>();
  /** By their names' keys: equal names are the networks of a cluster that has just changed. */
  readonly #byName = new Map<string, NetworkIndex[]>();
  #nodes = new Map<string, AddressData[]>();
  #nodeParents = new Set<string>();
  /** By their addresses' texts. BOUNDED by the askers that are told. */
  readonly #askers = new Map<string, readonly string[]>();

  /** Takes one change over. */
  apply(change: ZoneChange): void {
    if (change.kind === 'network') this.#setNetwork(change);
    else if (change.kind === 'networkGone') this.#removeNetwork(change.id);
    else if (change.kind === 'nodes') this.#setNodes(change.nodes);
    else if (change.kind === 'asker') this.#setAsker(change.address, change.networkIds);
    else {
      const network = this.#networks.get(change.networkId);
      if (change.kind === 'service') network?.setService(change.head);
      else if (change.kind === 'serviceGone') network?.removeService(change.name);
      else network?.change(change.service, change.gone, change.added);
    }
  }

  /**
   * The networks that one who asks is on, that which he asks from first; on the host all.
   *
   * @param asker - Text of his address.
   */
  visible(scope: Scope, asker: string): readonly NetworkIndex[] {
    if (scope.kind === 'host') return [...this.#networks.values()];
    const others = this.#askers.get(asker);
    if (others === undefined) {
      const network = this.#networks.get(scope.networkId);
      return network === undefined ? [] : [network];
    }
    const ids = new Set([scope.networkId, ...others]);
    return [...ids].flatMap((id) => this.#networks.get(id) ?? []);
  }

  /** What `key`, a name in lower case, means on `visible` networks. */
  resolve(key: string, scope: Scope, visible: readonly NetworkIndex[]): Resolved {
    if (key === WEFT_DOMAIN) return { kind: 'empty' };
    if (key.endsWith(SUFFIX)) return this.#below(key.slice(0, -SUFFIX.length), scope, visible);
    const found = plain(key, scope, visible);
    if (found !== undefined && !isDottedAlias(key, found)) return found;
    return this.#qualified(key, scope, visible) ?? found ?? { kind: 'foreign' };
  }

  /** Whose an address is, if that is for the asker to know. */
  owner(
    address: Ip,
    visible: readonly NetworkIndex[],
  ): { readonly network: NetworkIndex; readonly owner: Owner } | 'absent' | 'foreign' {
    let isOurs = false;
    for (const network of this.#networks.values()) {
      if (!network.contains(address)) continue;
      isOurs = true;
      const owner = visible.includes(network) ? network.owner(address) : undefined;
      if (owner !== undefined) return { network, owner };
    }
    return isOurs ? 'absent' : 'foreign';
  }

  #below(key: string, scope: Scope, visible: readonly NetworkIndex[]): Resolved {
    const addresses = this.#nodes.get(key);
    if (addresses !== undefined) return { kind: 'node', addresses };
    const found = this.#qualified(key, scope, visible);
    if (found !== undefined) return found;
    return { kind: this.#hasBelow(key, visible) ? 'empty' : 'absent' };
  }

  #qualified(key: string, scope: Scope, visible: readonly NetworkIndex[]): Resolved | undefined {
    for (const [name, networks] of splits(key, this.#byName)) {
      const those = visible.filter((network) => networks.includes(network));
      const found = plain(name, scope, those);
      if (found !== undefined) return found;
    }
    return undefined;
  }

  /** Whether names below `key.weft` exist for the asker. */
  #hasBelow(key: string, visible: readonly NetworkIndex[]): boolean {
    for (const [name, networks] of splits(key, this.#byName)) {
      if (networks.some((one) => visible.includes(one) && one.hasBelow(name))) return true;
    }
    const below = `.${key}`;
    const isDomain = (domain: string | undefined): boolean => {
      const other = nameKey(domain ?? '');
      return other === key || other.endsWith(below);
    };
    if (visible.some(({ domain }) => isDomain(domain))) return true;
    return this.#nodeParents.has(key);
  }

  #setNetwork(head: ConstructorParameters<typeof NetworkIndex>[0]): void {
    const known = this.#networks.get(head.id);
    if (known !== undefined) this.#unlist(known);
    const network = known === undefined ? new NetworkIndex(head) : known.renamed(head);
    this.#networks.set(head.id, network);
    if (network.domain === undefined) return;
    const key = nameKey(network.domain);
    this.#byName.set(key, [...(this.#byName.get(key) ?? []), network]);
  }

  #removeNetwork(id: string): void {
    const network = this.#networks.get(id);
    this.#networks.delete(id);
    if (network !== undefined) this.#unlist(network);
  }

  #unlist(network: NetworkIndex): void {
    if (network.domain === undefined) return;
    const key = nameKey(network.domain);
    const others = (this.#byName.get(key) ?? []).filter((other) => other !== network);
    if (others.length > 0) this.#byName.set(key, others);
    else this.#byName.delete(key);
  }

  #setNodes(nodes: readonly ZoneNode[]): void {
    this.#nodes = new Map();
    this.#nodeParents = new Set();
    for (const { hostname, addresses } of nodes) {
      const name = nameOf(hostname);
      if (name === undefined) continue;
      const key = nameKey(name);
      this.#nodes.set(key, [...(this.#nodes.get(key) ?? []), ...addresses.map(addressData)]);
      for (const parent of parentsOf(key)) this.#nodeParents.add(parent);
    }
  }

  #setAsker(address: Ip, networkIds: readonly string[]): void {
    if (networkIds.length > 0) this.#askers.set(formatIp(address), networkIds);
    else this.#askers.delete(formatIp(address));
  }
}

/** Tells whether an alias such as `web.backend` was found. It must not hide the service of that name. */
function isDottedAlias(key: string, found: Resolved): boolean {
  return (
    found.kind === 'found' && found.matches.every(({ network }) => network.hasDottedAlias(key))
  );
}

/** The names that a network's name can follow, and the networks, the longest network's name first. */
function* splits(
  key: string,
  networks: ReadonlyMap<string, readonly NetworkIndex[]>,
): Generator<readonly [string, readonly NetworkIndex[]]> {
  for (let dot = key.indexOf('.'); dot >= 0; dot = key.indexOf('.', dot + 1)) {
    const found = networks.get(key.slice(dot + 1));
    if (found !== undefined) yield [key.slice(0, dot), found];
  }
}

/** What a name without a network's means on `networks`, that which is asked from first. */
function plain(key: string, scope: Scope, networks: readonly NetworkIndex[]): Resolved | undefined {
  return scope.kind === 'host' ? onHost(key, networks) : onNetworks(key, networks);
}

function onNetworks(key: string, visible: readonly NetworkIndex[]): Resolved | undefined {
  for (const network of visible) {
    const named = network.find(key);
    if (named !== undefined) return { kind: 'found', matches: [{ network, named }] };
  }
  return undefined;
}

function onHost(key: string, visible: readonly NetworkIndex[]): Resolved | undefined {
  const matches = visible.flatMap((network) => {
    const named = network.find(key);
    return named === undefined ? [] : [{ network, named }];
  });
  const services = matches.filter(({ named }) => named.kind !== 'endpoints');
  if (services.length > 0) return { kind: 'found', matches: services };
  return matches.length === 1 ? { kind: 'found', matches } : undefined;
}
