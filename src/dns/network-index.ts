import { cidrContains, type Ipv4Cidr } from '../core/address.ts';
import { type Ipv6Cidr, ipCidrContains } from '../core/cidr.ts';
import { type Ip, isIpv6 } from '../core/ip.ts';
import { EndpointEntry, ServiceEntry } from './index-entries.ts';
import { nameOf, parentsOf } from './name.ts';
import type { NumberedEndpoint, ServiceHead } from './zone.ts';

/**
 * Who has a name. Where several have it, services come before their aliases, and those before endpoints.
 * - `services`: `web`
 * - `tasks`: `tasks.web`
 * - `ports`: `_http._tcp.web`, whether it has that port or not; `_tcp.web`, where there is none
 * - `endpoints`: `web.1.abc`
 */
export type Named =
  | { readonly kind: 'services' | 'tasks'; readonly services: readonly ServiceEntry[] }
  | {
      readonly kind: 'ports';
      readonly services: readonly ServiceEntry[];
      /** Its name or number. */
      readonly port: string | undefined;
      readonly protocol: string;
    }
  | { readonly kind: 'endpoints'; readonly endpoints: readonly EndpointEntry[] };

/** What the name of all tasks of a service begins with. */
const TASKS = 'tasks.';
/** The owner name of a port (RFC 2782), and what it lies below. */
const PORT_NAME = /^(?:_([^.]+)\.)?_(tcp|udp)\.(.+)$/;

/** Whose address it is. */
export type Owner = ServiceEntry | EndpointEntry;

/**
 * The names and addresses of one network. A change costs what it changes.
 *
 * BOUNDED by what the network has.
 */
export class NetworkIndex {
  readonly id: string;
  /** As people wrote it. */
  readonly name: string;
  /** The name as text of DNS; undefined if it cannot be one. */
  readonly domain: string | undefined;
  readonly #subnet: Ipv4Cidr;
  readonly #subnet6: Ipv6Cidr | undefined;
  /** By their names as they are. */
  readonly #services = new Map<string, ServiceEntry>();
  readonly #others = new Map<number, EndpointEntry>();
  readonly #byName = new Map<string, ServiceEntry[]>();
  readonly #byAlias = new Map<string, ServiceEntry[]>();
  readonly #byEndpoint = new Map<string, EndpointEntry[]>();
  readonly #byAddress = new Map<Ip, Owner[]>();
  /** Names that have names below them, and how many. */
  readonly #parents = new Map<string, number>();

  constructor(head: {
    readonly id: string;
    readonly name: string;
    readonly subnet: Ipv4Cidr;
    readonly subnet6?: Ipv6Cidr;
  }) {
    this.id = head.id;
    this.name = head.name;
    this.domain = nameOf(head.name);
    this.#subnet = head.subnet;
    this.#subnet6 = head.subnet6;
  }

  /** The same content under another name or with other subnets. */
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

  /** Adds a service, or changes all of one but its endpoints. */
  setService(head: ServiceHead): void {
    const known = this.#services.get(head.name);
    if (known !== undefined) this.#unlistService(known);
    const service = known ?? new ServiceEntry(head);
    service.head = head;
    this.#services.set(head.name, service);
    this.#listService(service);
  }

  /** Forgets a service and its endpoints. */
  removeService(name: string): void {
    const service = this.#services.get(name);
    if (service === undefined) return;
    this.#services.delete(name);
    this.#unlistService(service);
    for (const entry of service.endpoints.values()) this.#unlistEndpoint(entry);
  }

  /** Changes endpoints of a service that is known, or of none. */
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

  /** Who has the name; undefined if nobody has. */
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

  /** Tells whether a name has dots and is nothing but an alias. */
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

  /** Whether there are names below this one. */
  hasBelow(key: string): boolean {
    return this.#parents.has(key);
  }

  /** Whether an address is one of its subnets'. */
  contains(address: Ip): boolean {
    if (!isIpv6(address)) return cidrContains(this.#subnet, address);
    return this.#subnet6 !== undefined && ipCidrContains(this.#subnet6, address);
  }

  /** Whose address it is: a service's before an endpoint's. */
  owner(address: Ip): Owner | undefined {
    const owners = this.#byAddress.get(address);
    return owners?.find((owner) => owner instanceof ServiceEntry) ?? owners?.[0];
  }

  #listService(service: ServiceEntry): void {
    for (const key of service.nameKeys()) this.#list(this.#byName, key, service);
    for (const key of service.aliasKeys()) this.#list(this.#byAlias, key, service);
    for (const vip of service.head.vips) put(this.#byAddress, vip, service);
  }

  #unlistService(service: ServiceEntry): void {
    for (const key of service.nameKeys()) this.#unlist(this.#byName, key, service);
    for (const key of service.aliasKeys()) this.#unlist(this.#byAlias, key, service);
    for (const vip of service.head.vips) take(this.#byAddress, vip, service);
  }

  #listEndpoint(entry: EndpointEntry): void {
    for (const key of entry.keys()) this.#list(this.#byEndpoint, key, entry);
    for (const address of entry.endpoint.addresses) put(this.#byAddress, address, entry);
  }

  #unlistEndpoint(entry: EndpointEntry): void {
    for (const key of entry.keys()) this.#unlist(this.#byEndpoint, key, entry);
    for (const address of entry.endpoint.addresses) take(this.#byAddress, address, entry);
  }

  #list<Entry>(map: Map<string, Entry[]>, key: string, entry: Entry): void {
    put(map, key, entry);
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

function put<Key, Entry>(map: Map<Key, Entry[]>, key: Key, entry: Entry): void {
  const entries = map.get(key);
  if (entries === undefined) map.set(key, [entry]);
  else entries.push(entry);
}

function take<Key, Entry>(map: Map<Key, Entry[]>, key: Key, entry: Entry): void {
  const entries = map.get(key) ?? [];
  const at = entries.indexOf(entry);
  if (at >= 0) entries.splice(at, 1);
  if (entries.length === 0) map.delete(key);
}
