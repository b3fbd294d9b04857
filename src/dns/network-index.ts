import { append } from '../core/collections.ts';
import { cidrContains, type Ipv4Cidr } from '../core/net/address.ts';
import { type Ipv6Cidr, ipCidrContains } from '../core/net/cidr.ts';
import { type Ip, isIpv6 } from '../core/net/ip.ts';
import { EndpointEntry, ServiceEntry } from './index-entries.ts';
import { nameOf, parentsOf } from './name.ts';
import type { NumberedEndpoint, ServiceHead } from './zone.ts';

/**
 * Services or endpoints that a DNS name refers to. Service names take precedence over aliases, and
 * aliases over endpoint names. The kinds of match are:
 * - `services`: a service name, such as `web`
 * - `tasks`: the tasks of a service, such as `tasks.web`
 * - `ports`: an SRV name, such as `_http._tcp.web` or `_tcp.web`; the port need not exist
 * - `endpoints`: a task or container name, such as `web.1.abc`
 */
export type Named =
  | { readonly kind: 'services' | 'tasks'; readonly services: readonly ServiceEntry[] }
  | {
      readonly kind: 'ports';
      readonly services: readonly ServiceEntry[];
      /** Port name or number, as in `_http._tcp.web`. Undefined for a name such as `_tcp.web`. */
      readonly port: string | undefined;
      readonly protocol: string;
    }
  | { readonly kind: 'endpoints'; readonly endpoints: readonly EndpointEntry[] };

/** Prefix of `tasks.SERVICE`, which resolves to the service's tasks instead of its VIP. */
const TASKS = 'tasks.';
/** SRV owner name, `_port._protocol.service` (RFC 2782). The port label is optional. */
const PORT_NAME = /^(?:_([^.]+)\.)?_(tcp|udp)\.(.+)$/;

/** Service or endpoint that has a given IP address, for reverse DNS lookups. */
export type Owner = ServiceEntry | EndpointEntry;

/**
 * Index of the DNS names and IP addresses of one overlay network. An update touches only the
 * changed services and endpoints. The index is BOUNDED by the number of services and endpoints on
 * the network.
 */
export class NetworkIndex {
  readonly id: string;
  /** Name of the network as the user wrote it. */
  readonly name: string;
  /** Name of the network as an escaped DNS name. Undefined if the name is not valid in DNS. */
  readonly domain: string | undefined;
  readonly isInternal: boolean;
  readonly #subnet: Ipv4Cidr;
  readonly #subnet6: Ipv6Cidr | undefined;
  /** Services by their exact, case-sensitive names. */
  readonly #services = new Map<string, ServiceEntry>();
  readonly #others = new Map<number, EndpointEntry>();
  readonly #byName = new Map<string, ServiceEntry[]>();
  readonly #byAlias = new Map<string, ServiceEntry[]>();
  readonly #byEndpoint = new Map<string, EndpointEntry[]>();
  readonly #byAddress = new Map<Ip, Owner[]>();
  /** Number of names below each ancestor domain, to recognize empty non-terminals. */
  readonly #parents = new Map<string, number>();

  constructor(head: {
    readonly id: string;
    readonly name: string;
    readonly subnet: Ipv4Cidr;
    readonly subnet6?: Ipv6Cidr;
    readonly isInternal?: true;
  }) {
    this.id = head.id;
    this.name = head.name;
    this.domain = nameOf(head.name);
    this.isInternal = head.isInternal === true;
    this.#subnet = head.subnet;
    this.#subnet6 = head.subnet6;
  }

  /** Returns a copy of a network's DNS index, with a new network name or new subnets. */
  renamed(head: ConstructorParameters<typeof NetworkIndex>[0]): NetworkIndex {
    const index = new NetworkIndex(head);
    for (const service of this.#services.values()) {
      index.setService(service.head);
      index.change(service.head.name, [], service.numbered());
    }
    const others = [...this.#others].map(([id, { endpoint }]) => ({ id, endpoint }));
    index.change(undefined, [], others);
    return index;
  }

  /** Adds or updates a service. An update keeps its endpoints. */
  setService(head: ServiceHead): void {
    const known = this.#services.get(head.name);
    if (known !== undefined) this.#unlistService(known);
    const service = known ?? new ServiceEntry(head);
    service.head = head;
    this.#services.set(head.name, service);
    this.#listService(service);
  }

  /** Removes a service and its endpoints from the network's DNS index. */
  removeService(name: string): void {
    const service = this.#services.get(name);
    if (service === undefined) return;
    this.#services.delete(name);
    this.#unlistService(service);
    for (const entry of service.endpoints.values()) this.#unlistEndpoint(entry);
  }

  /** Changes the endpoints of a service, or those without one. Ignores an unknown service. */
  change(
    serviceName: string | undefined,
    gone: readonly number[],
    added: readonly NumberedEndpoint[],
  ): void {
    const service = serviceName === undefined ? undefined : this.#services.get(serviceName);
    if (serviceName !== undefined && service === undefined) return;
    const endpoints = service?.endpoints ?? this.#others;
    for (const id of gone) {
      const entry = endpoints.get(id);
      endpoints.delete(id);
      if (entry !== undefined) this.#unlistEndpoint(entry);
    }
    for (const { id, endpoint } of added) {
      const entry = new EndpointEntry(endpoint, service?.head.name);
      endpoints.set(id, entry);
      this.#listEndpoint(entry);
    }
    service?.changed();
  }

  /** Looks up a lowercase name. */
  find(key: string): Named | undefined {
    const services = this.#servicesOf(key);
    if (services !== undefined) return { kind: 'services', services };
    if (key.startsWith(TASKS)) {
      const named = this.#servicesOf(key.slice(TASKS.length));
      if (named !== undefined) return { kind: 'tasks', services: named };
    }
    const endpoints = this.#byEndpoint.get(key);
    if (endpoints !== undefined) return { kind: 'endpoints', endpoints };
    return key.startsWith('_') ? this.#findPort(key) : undefined;
  }

  /** Checks whether a name contains a dot and is a service's alias, but not a service's name. */
  hasDottedAlias(key: string): boolean {
    return key.includes('.') && !this.#byName.has(key) && this.#byAlias.has(key);
  }

  #findPort(key: string): Named | undefined {
    const [, port, protocol = '', owner = ''] = PORT_NAME.exec(key) ?? [];
    const named = owner.startsWith(TASKS) ? owner.slice(TASKS.length) : owner;
    const services = this.#servicesOf(owner) ?? this.#servicesOf(named);
    return services && { kind: 'ports', services, port, protocol };
  }

  #servicesOf(key: string): readonly ServiceEntry[] | undefined {
    return this.#byName.get(key) ?? this.#byAlias.get(key);
  }

  /** Checks whether the network has any DNS name below the domain `key`. */
  hasBelow(key: string): boolean {
    return this.#parents.has(key);
  }

  contains(address: Ip): boolean {
    if (!isIpv6(address)) return cidrContains(this.#subnet, address);
    return this.#subnet6 !== undefined && ipCidrContains(this.#subnet6, address);
  }

  /** Returns the owner of an address. A service's VIP takes precedence over an endpoint. */
  owner(address: Ip): Owner | undefined {
    const owners = this.#byAddress.get(address);
    return owners?.find((owner) => owner instanceof ServiceEntry) ?? owners?.[0];
  }

  #listService(service: ServiceEntry): void {
    for (const key of service.nameKeys()) this.#list(this.#byName, key, service);
    for (const key of service.aliasKeys()) this.#list(this.#byAlias, key, service);
    for (const vip of service.head.vips) append(this.#byAddress, vip, service);
  }

  #unlistService(service: ServiceEntry): void {
    for (const key of service.nameKeys()) this.#unlist(this.#byName, key, service);
    for (const key of service.aliasKeys()) this.#unlist(this.#byAlias, key, service);
    for (const vip of service.head.vips) take(this.#byAddress, vip, service);
  }

  #listEndpoint(entry: EndpointEntry): void {
    for (const key of entry.keys()) this.#list(this.#byEndpoint, key, entry);
    for (const address of entry.endpoint.addresses) append(this.#byAddress, address, entry);
  }

  #unlistEndpoint(entry: EndpointEntry): void {
    for (const key of entry.keys()) this.#unlist(this.#byEndpoint, key, entry);
    for (const address of entry.endpoint.addresses) take(this.#byAddress, address, entry);
  }

  #list<Entry>(map: Map<string, Entry[]>, key: string, entry: Entry): void {
    append(map, key, entry);
    for (const parent of parentsOf(key)) {
      this.#parents.set(parent, (this.#parents.get(parent) ?? 0) + 1);
    }
  }

  #unlist<Entry>(map: Map<string, Entry[]>, key: string, entry: Entry): void {
    take(map, key, entry);
    for (const parent of parentsOf(key)) {
      const left = (this.#parents.get(parent) ?? 1) - 1;
      if (left > 0) this.#parents.set(parent, left);
      else this.#parents.delete(parent);
    }
  }
}

function take<Key, Entry>(map: Map<Key, Entry[]>, key: Key, entry: Entry): void {
  const entries = map.get(key) ?? [];
  const at = entries.indexOf(entry);
  if (at >= 0) entries.splice(at, 1);
  if (entries.length === 0) map.delete(key);
}
