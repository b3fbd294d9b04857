import type { Ipv4 } from '../../core/net/address.ts';
import type { Json } from '../../core/store.ts';
import type { EndpointChange } from '../../gossip/effects.ts';
import {
  type EndpointRecord,
  readEndpointRecord,
  readVtepRecord,
  VTEP_KEY,
  type VtepRecord,
  writeEndpointRecord,
  writeVtepRecord,
} from './announcements.ts';
import { EjectionIndex } from './ejection-index.ts';

/** Key-value entry that a live node has announced in the gossiped endpoint table. */
export interface VisibleEntry {
  readonly node: string;
  readonly key: string;
  readonly value: Json;
}

export type PlacedVtep = VtepRecord & { readonly node: string };

/** Endpoint with the VTEP that reaches it. This node's own have no `vtep`. */
export interface PlacedEndpoint {
  readonly record: EndpointRecord;
  readonly vtep?: VtepRecord;
  /** True if gossip suspects the endpoint's node, which new flows should avoid. */
  readonly suspect?: boolean;
}

export interface Announcer {
  readonly node: string;
  readonly isSelf: boolean;
  /** VTEP of the node. A peer's endpoints are unreachable until the peer announces its VTEP. */
  readonly vtep: VtepRecord | undefined;
  /** True if gossip suspects the node, or the node is silent. Always false for this node. */
  readonly isSuspect: boolean;
  /** True if gossip has lost the node, but nothing proves yet that the node's tasks have ended. */
  readonly isSilent: boolean;
}

/** A change of the endpoint creates a new object. A change of its node updates `by` in place. */
export interface Announced {
  readonly by: Announcer;
  readonly key: string;
  readonly record: EndpointRecord;
}

/** Changes of the index since the last `takeTouched`. */
export interface Touched {
  /** Addresses whose endpoints changed, keyed by network id. */
  readonly addresses: ReadonlyMap<string, ReadonlySet<Ipv4>>;
  /** Ids of the services for which an endpoint or its reachability changed. */
  readonly services: ReadonlySet<string>;
  readonly vteps: boolean;
}

/** Listener that is called synchronously whenever an endpoint or its reachability changes. */
export interface EndpointFollower {
  readonly touched: (networkId: string, serviceId: string) => void;
  /** Called when the host name or address of any node changes, including this node. */
  readonly hostsTouched: () => void;
  /** Called when a node announces or withdraws the ejection of a backend. */
  readonly ejectionsTouched?: (serviceId: string) => void;
}

/** Entries of a feature in the endpoint table. The index keeps them as long as endpoints. */
export interface Topic {
  readonly keyPrefix: string;
  /** Takes a peer's entry, which is untrusted. An undefined value removes the entry. */
  set(node: string, key: string, value: Json | undefined): void;
  /** Yields the valid entries, which outlive a restart of the agent. */
  entries(): Iterable<VisibleEntry>;
}

interface Owner extends Announcer {
  vtep: VtepRecord | undefined;
  isSuspect: boolean;
  isSilent: boolean;
  /** Endpoints by their key. BOUNDED by gossip's limit on entries per node. */
  readonly endpoints: Map<string, Announced>;
}

/**
 * Parsed, indexed copy of the gossiped endpoint table, and BOUNDED by its size. The cost of an
 * update depends only on the size of the change.
 */
export class EndpointIndex {
  readonly ejections: EjectionIndex = new EjectionIndex();
  readonly #self: string;
  /** BOUNDED by the features. */
  readonly #topics: Topic[] = [];
  readonly #owners = new Map<string, Owner>();
  readonly #suspects = new Set<string>();
  readonly #silent = new Set<string>();
  /** Endpoints by network id and address. A list only if several claim the address. */
  readonly #byNetwork = new Map<string, Map<Ipv4, Announced | readonly Announced[]>>();
  readonly #byService = new Map<string, Set<Announced>>();
  /** Endpoints, keyed by network id and then by service id. */
  readonly #byPlace = new Map<string, Map<string, Set<Announced>>>();
  /** BOUNDED, because only the node's own parts register. */
  readonly #followers: EndpointFollower[] = [];
  /** Listeners for removed endpoints. The list is BOUNDED like that of the followers. */
  readonly #removalListeners: ((record: EndpointRecord) => void)[] = [];
  #addresses = new Map<string, Set<Ipv4>>();
  #services = new Set<string>();
  #vtepsTouched = false;
  #vtepsVersion = 0;

  /** @param self - Id of this node. */
  constructor(self: string) {
    this.#self = self;
  }

  get self(): string {
    return this.#self;
  }

  /** Counter that increases with each change to a peer's VTEP. */
  get vtepsVersion(): number {
    return this.#vtepsVersion;
  }

  /** Treats an invalid entry as absent. */
  change({ node, added, changed, removed }: EndpointChange): void {
    const owner = this.#owners.get(node) ?? this.#newOwner(node);
    this.#owners.set(node, owner);
    for (const { key, value } of added) this.#put(owner, key, value);
    for (const { key, value } of changed) this.#put(owner, key, value);
    for (const key of removed) this.#remove(owner, key);
    if (owner.vtep === undefined && owner.endpoints.size === 0) this.#owners.delete(node);
  }

  /** Removes the VTEP and all endpoints and ejections that a node has announced. */
  drop(node: string): void {
    for (const topic of this.#topics) {
      const entries = [...topic.entries()].filter((entry) => entry.node === node);
      for (const { key } of entries) topic.set(node, key, undefined);
    }
    for (const key of this.ejections.keysOf(node)) this.#changeEjection(node, key, undefined);
    const owner = this.#owners.get(node);
    if (owner === undefined) return;
    this.change({ node, added: [], changed: [], removed: [VTEP_KEY, ...owner.endpoints.keys()] });
  }

  /** See {@link EjectionIndex.doubt}. */
  doubt(serviceId: string, taskId: string, isDoubted: boolean): void {
    this.ejections.doubt(serviceId, taskId, isDoubted);
    this.#services.add(serviceId);
  }

  /** Marks a peer as suspect, or clears the mark. */
  suspect(node: string, isSuspect: boolean): void {
    if (node === this.#self || isSuspect === this.#suspects.has(node)) return;
    if (isSuspect) this.#suspects.add(node);
    else this.#suspects.delete(node);
    this.#trustChanged(node);
  }

  /**
   * Marks a peer as silent, or clears the mark. A silent node loses each endpoint whose address a
   * living node claims, and all entries if a living node claims its VTEP address.
   */
  silence(node: string, isSilent: boolean): void {
    if (node === this.#self || isSilent === this.#silent.has(node)) return;
    if (isSilent) this.#silent.add(node);
    else this.#silent.delete(node);
    this.#trustChanged(node);
    const owner = this.#owners.get(node);
    for (const { record } of owner?.endpoints.values() ?? []) this.#settleAddress(record);
    this.#settleVtep(owner?.vtep);
  }

  #trustChanged(node: string): void {
    const owner = this.#owners.get(node);
    if (owner === undefined) return;
    Object.assign(owner, this.#trustOf(node));
    for (const { record } of owner.endpoints.values()) {
      this.#services.add(record.serviceId);
      this.#notify(record.networkId, record.serviceId);
    }
  }

  #trustOf(node: string): Pick<Announcer, 'isSuspect' | 'isSilent'> {
    const isSilent = this.#silent.has(node);
    return { isSuspect: isSilent || this.#suspects.has(node), isSilent };
  }

  /** Removes the claims of silent nodes to an address that a living node claims. */
  #settleAddress({ networkId, address }: EndpointRecord): void {
    const claims = listOf(this.#byNetwork.get(networkId)?.get(address));
    if (claims.every(({ by }) => by.isSilent)) return;
    for (const { by, key } of claims) {
      if (by.isSilent) this.change({ node: by.node, added: [], changed: [], removed: [key] });
    }
  }

  /** Removes the silent nodes at the address of `vtep`, if a living node has that address. */
  #settleVtep(vtep: VtepRecord | undefined): void {
    if (vtep === undefined || this.#silent.size === 0) return;
    const claims = [...this.#owners.values()].filter((one) => one.vtep?.address === vtep.address);
    if (claims.every(({ isSilent }) => isSilent)) return;
    for (const { node, isSilent } of claims) if (isSilent) this.drop(node);
  }

  /** Registers a listener, which does not affect {@link takeTouched}. */
  follow(follower: EndpointFollower): void {
    this.#followers.push(follower);
  }

  /** Registers a topic. Call this method before the first change. */
  addTopic(topic: Topic): void {
    this.#topics.push(topic);
  }

  /** Calls `listener` with each endpoint that is removed, or replaced by a changed record. */
  onRemoved(listener: (record: EndpointRecord) => void): void {
    this.#removalListeners.push(listener);
  }

  /** Returns what changed since the last call. */
  takeTouched(): Touched {
    const touched = {
      addresses: this.#addresses,
      services: this.#services,
      vteps: this.#vtepsTouched,
    };
    this.#addresses = new Map();
    this.#services = new Set();
    this.#vtepsTouched = false;
    return touched;
  }

  /** Yields the peers' VTEPs, in the order in which the peers became known. */
  *vteps(): Generator<PlacedVtep> {
    for (const { node, isSelf, vtep } of this.#owners.values()) {
      if (!isSelf && vtep !== undefined) yield { node, ...vtep };
    }
  }

  /** Yields the VTEPs of all nodes, including this node. */
  *hosts(): Generator<PlacedVtep> {
    for (const { node, vtep } of this.#owners.values())
      if (vtep !== undefined) yield { node, ...vtep };
  }

  /** Yields the reachable endpoints: this node's own, and those of peers that announce a VTEP. */
  *endpoints(): Generator<PlacedEndpoint> {
    for (const { isSelf, vtep, isSuspect, endpoints } of this.#owners.values()) {
      if (!isSelf && vtep === undefined) continue;
      for (const { record } of endpoints.values()) {
        yield isSelf || vtep === undefined ? { record } : { record, vtep, suspect: isSuspect };
      }
    }
  }

  *own(): Generator<EndpointRecord> {
    for (const { record } of this.#owners.get(this.#self)?.endpoints.values() ?? []) yield record;
  }

  /** Yields all valid endpoints, including unreachable endpoints. */
  *announced(): Generator<Announced> {
    for (const { endpoints } of this.#owners.values()) yield* endpoints.values();
  }

  /** Yields the peers' valid announcements as endpoint table entries. */
  *others(): Generator<VisibleEntry> {
    for (const topic of this.#topics) yield* topic.entries();
    for (const { node, isSelf, vtep, endpoints } of this.#owners.values()) {
      if (isSelf) continue;
      if (vtep !== undefined) yield { node, key: VTEP_KEY, value: writeVtepRecord(vtep) };
      for (const { key, record } of endpoints.values()) {
        yield { node, key, value: writeEndpointRecord(record) };
      }
    }
  }

  /**
   * Returns undefined for a local or unused address. Among reachable endpoints that claim it, the
   * last in {@link isAfter} order wins, so all nodes agree.
   */
  remoteAt(networkId: string, address: Ipv4): Announced | undefined {
    const holder = this.holderOf(networkId, address);
    return holder?.by.isSelf === true ? undefined : holder;
  }

  /** Returns the reachable endpoint at an address. A local one wins over remote ones. */
  holderOf(networkId: string, address: Ipv4): Announced | undefined {
    let found: Announced | undefined;
    for (const announced of listOf(this.#byNetwork.get(networkId)?.get(address))) {
      if (!isReachable(announced.by)) continue;
      if (found === undefined || takesPrecedence(announced, found)) found = announced;
    }
    return found;
  }

  addressesOf(networkId: string): Iterable<Ipv4> {
    return this.#byNetwork.get(networkId)?.keys() ?? [];
  }

  servicesOn(networkId: string): Iterable<string> {
    return this.#byPlace.get(networkId)?.keys() ?? [];
  }

  /** Returns a service's endpoints on a network, unordered. '' selects those of no service. */
  at(networkId: string, serviceId: string): Iterable<Announced> {
    return this.#byPlace.get(networkId)?.get(serviceId) ?? [];
  }

  /** Returns all endpoints of a service, in no particular order. */
  ofService(serviceId: string): Iterable<Announced> {
    return this.#byService.get(serviceId) ?? [];
  }

  /** Yields the number of reachable endpoints per service and state, without silent nodes. */
  *counts(): Generator<{ serviceId: string; state: EndpointRecord['state']; count: number }> {
    for (const [serviceId, endpoints] of this.#byService) {
      const states = new Map<EndpointRecord['state'], number>();
      for (const { by, record } of endpoints) {
        if (!isReachable(by) || by.isSilent) continue;
        states.set(record.state, (states.get(record.state) ?? 0) + 1);
      }
      for (const [state, count] of states) yield { serviceId, state, count };
    }
  }

  #newOwner(node: string): Owner {
    const isSelf = node === this.#self;
    return { node, isSelf, vtep: undefined, ...this.#trustOf(node), endpoints: new Map() };
  }

  #put(owner: Owner, key: string, value: Json): void {
    if (this.#changeTopic(owner, key, value)) return;
    if (key === VTEP_KEY) {
      this.#setVtep(owner, readVtepRecord(value));
      this.#settleVtep(owner.vtep);
      return;
    }
    if (this.#changeEjection(owner.node, key, value)) return;
    this.#remove(owner, key);
    const record = readEndpointRecord(value);
    if (record === undefined) return;
    const announced: Announced = { by: owner, key, record };
    owner.endpoints.set(key, announced);
    this.#index(announced);
    this.#touch(announced);
    if (this.#silent.size > 0) this.#settleAddress(record);
  }

  #remove(owner: Owner, key: string): void {
    if (this.#changeTopic(owner, key, undefined)) return;
    if (key === VTEP_KEY) {
      this.#setVtep(owner, undefined);
      return;
    }
    if (this.#changeEjection(owner.node, key, undefined)) return;
    const announced = owner.endpoints.get(key);
    if (announced === undefined) return;
    owner.endpoints.delete(key);
    this.#unindex(announced);
    this.#touch(announced);
    for (const listener of this.#removalListeners) listener(announced.record);
  }

  /** Returns false if `key` belongs to no topic. */
  #changeTopic({ node, isSelf }: Owner, key: string, value: Json | undefined): boolean {
    const topic = this.#topics.find(({ keyPrefix }) => key.startsWith(keyPrefix));
    if (!isSelf) topic?.set(node, key, value);
    return topic !== undefined;
  }

  /** Returns false if `key` names no ejection. */
  #changeEjection(node: string, key: string, value: Json | undefined): boolean {
    const serviceId = this.ejections.change(node, key, value);
    if (serviceId === undefined) return false;
    this.#services.add(serviceId);
    for (const { ejectionsTouched } of this.#followers) ejectionsTouched?.(serviceId);
    return true;
  }

  #setVtep(owner: Owner, vtep: VtepRecord | undefined): void {
    const before = owner.vtep;
    owner.vtep = vtep;
    if (before?.address !== vtep?.address || before?.hostname !== vtep?.hostname) {
      for (const { hostsTouched } of this.#followers) hostsTouched();
    }
    if (owner.isSelf) return;
    this.#vtepsTouched = true;
    this.#vtepsVersion += 1;
    if (before?.address === vtep?.address) return;
    for (const announced of owner.endpoints.values()) this.#touch(announced);
  }

  #index(announced: Announced): void {
    const { networkId, address, serviceId } = announced.record;
    const network = this.#byNetwork.get(networkId) ?? new Map();
    this.#byNetwork.set(networkId, network);
    const others = network.get(address);
    network.set(address, others === undefined ? announced : [...listOf(others), announced]);
    const service = this.#byService.get(serviceId) ?? new Set();
    this.#byService.set(serviceId, service);
    service.add(announced);
    const places = this.#byPlace.get(networkId) ?? new Map<string, Set<Announced>>();
    this.#byPlace.set(networkId, places);
    const place = places.get(serviceId) ?? new Set();
    places.set(serviceId, place.add(announced));
  }

  #unindex(announced: Announced): void {
    const { networkId, address, serviceId } = announced.record;
    const network = this.#byNetwork.get(networkId);
    const [first, ...rest] = listOf(network?.get(address)).filter((one) => one !== announced);
    if (first === undefined) network?.delete(address);
    else network?.set(address, rest.length === 0 ? first : [first, ...rest]);
    if (network?.size === 0) this.#byNetwork.delete(networkId);
    const service = this.#byService.get(serviceId);
    service?.delete(announced);
    if (service?.size === 0) this.#byService.delete(serviceId);
    const places = this.#byPlace.get(networkId);
    const place = places?.get(serviceId);
    place?.delete(announced);
    if (place?.size === 0) places?.delete(serviceId);
    if (places?.size === 0) this.#byPlace.delete(networkId);
  }

  #touch({ record: { networkId, address, serviceId } }: Announced): void {
    const addresses = this.#addresses.get(networkId) ?? new Set();
    this.#addresses.set(networkId, addresses);
    addresses.add(address);
    this.#services.add(serviceId);
    this.#notify(networkId, serviceId);
    // Another endpoint may now win the address, so notify the services of all claimants.
    for (const other of listOf(this.#byNetwork.get(networkId)?.get(address))) {
      if (other.record.serviceId !== serviceId) this.#notify(networkId, other.record.serviceId);
    }
  }

  #notify(networkId: string, serviceId: string): void {
    for (const { touched } of this.#followers) touched(networkId, serviceId);
  }
}

/** Checks whether endpoint `a` wins over endpoint `b` when both claim the same address. */
function takesPrecedence(a: Announced, b: Announced): boolean {
  return a.by.isSelf === b.by.isSelf ? isAfter(a, b) : a.by.isSelf;
}

/** Checks whether this node can send frames to the endpoints of `announcer`. */
export function isReachable({ isSelf, vtep }: Announcer): boolean {
  return isSelf || vtep !== undefined;
}

/** Orders by node id and then by key, on which all nodes agree. */
export function isAfter(a: Announced, b: Announced): boolean {
  return a.by.node === b.by.node ? a.key > b.key : a.by.node > b.by.node;
}

function listOf(announced: Announced | readonly Announced[] | undefined): readonly Announced[] {
  if (announced === undefined) return [];
  return 'length' in announced ? announced : [announced];
}
