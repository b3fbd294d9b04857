import { formatIpv4, parseCidr } from '../../core/net/address.ts';
import { parseIpv6Cidr } from '../../core/net/cidr.ts';
import { type Ip, parseIp } from '../../core/net/ip.ts';
import type { ZoneEndpoint, ZoneNetwork, ZoneNode, ZoneService } from '../../dns/zone.ts';
import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import type { NetworkAssignment, ServiceAssignment } from '../../protocol/session-protocol.ts';
import { eligibleBackends } from '../forwarding/eligible-backends.ts';
import { hasWeight } from '../gossip/announcements.ts';
import type { Announced, EndpointIndex } from '../gossip/endpoint-index.ts';

/** Assigned networks and services, from which the DNS zones are derived. */
export interface ZoneSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
}

/** Changes to the DNS zones since the previous update. */
export interface ZoneChanges {
  /**
   * DNS zones of new and changed networks. Unchanged services and endpoints keep their JavaScript
   * object identity.
   */
  readonly networks: readonly ZoneNetwork[];
  /** Ids of the removed networks. */
  readonly removed: readonly string[];
  /** Complete list of the nodes that have DNS names. Present only if any node changed. */
  readonly nodes?: readonly ZoneNode[];
}

/** DNS data of a service on one network, without the service's endpoints. */
type ServiceFrame = Omit<ZoneService, 'endpoints'>;

/**
 * DNS data of a network and its services, as received from the leader. Excludes the endpoints,
 * which come from gossip.
 */
interface NetworkFrame {
  readonly identity: Omit<ZoneNetwork, 'services' | 'endpoints'>;
  /** True for the ingress network, on which nothing has a DNS name. */
  readonly isNameless: boolean;
  /** Services on the network, keyed by id. */
  readonly services: ReadonlyMap<string, ServiceFrame>;
}

/**
 * DNS zone of a network as last passed to the DNS server, with its records grouped by service id.
 */
interface EmittedZone {
  identity: NetworkFrame['identity'];
  readonly services: Map<string, ZoneService>;
  /** Endpoints that belong to no service, or whose service has no DNS name on this network. */
  readonly loose: Map<string, readonly ZoneEndpoint[]>;
}

/**
 * Builder of the DNS zones from the assigned networks and services, and from the gossiped
 * endpoints. Selects backends by the load balancer's rules, and recomputes only the changed parts.
 * Keeps the last known zones while no manager or peer is reachable.
 *
 * Memory use is BOUNDED by the number of networks, services and endpoints.
 */
export class ZoneBuilder {
  readonly #view: EndpointIndex;
  #frames: ReadonlyMap<string, NetworkFrame> = new Map();
  /** DNS zones as last passed to the DNS server, keyed by network id. */
  readonly #emitted = new Map<string, EmittedZone>();
  /** Ids of the services whose DNS records need recomputing, keyed by network id. */
  #touched = new Map<string, Set<string>>();
  #hostsTouched = true;
  #nodes = '';

  constructor(view: EndpointIndex) {
    this.#view = view;
    view.follow({
      touched: (networkId, serviceId) => {
        if (this.#frames.has(networkId)) this.#touch(networkId, serviceId);
      },
      hostsTouched: () => {
        this.#hostsTouched = true;
      },
    });
  }

  /**
   * Updates the DNS zones from newly assigned networks and services.
   *
   * @throws {RangeError} if an address or subnet is invalid. The zones then stay unchanged.
   */
  define(sources: ZoneSources): void {
    const before = this.#frames;
    const after = framesOf(sources);
    this.#frames = after;
    for (const id of new Set([...before.keys(), ...after.keys()])) {
      this.#compare(id, before.get(id), after.get(id));
    }
  }

  /** Returns the changes to the DNS zones since the last call. */
  changes(): ZoneChanges {
    const touched = this.#touched;
    this.#touched = new Map();
    const networks: ZoneNetwork[] = [];
    const removed: string[] = [];
    for (const [id, services] of touched) {
      const frame = this.#frames.get(id);
      if (frame === undefined) {
        if (this.#emitted.delete(id)) removed.push(id);
      } else if (this.#update(id, frame, services)) {
        networks.push(this.#networkOf(id, frame));
      }
    }
    const nodes = this.#changedNodes();
    return { networks, removed, ...(nodes === undefined ? {} : { nodes }) };
  }

  /** Yields the DNS zones of all networks, as of the last call to `changes`. */
  *networks(): Generator<ZoneNetwork> {
    for (const [id, frame] of this.#frames)
      if (this.#emitted.has(id)) yield this.#networkOf(id, frame);
  }

  /** Returns all nodes that currently have a DNS name. */
  nodes(): readonly ZoneNode[] {
    return zoneNodes(this.#view);
  }

  #touch(networkId: string, serviceId: string): void {
    const services = this.#touched.get(networkId) ?? new Set();
    this.#touched.set(networkId, services.add(serviceId));
  }

  /**
   * Compares the old and new definitions of a network and its services. Marks the affected services
   * so that their DNS records are recomputed.
   */
  #compare(id: string, before: NetworkFrame | undefined, after: NetworkFrame | undefined): void {
    const isSame = isEqual(before?.identity, after?.identity);
    const services = new Set([
      ...(before?.services.keys() ?? []),
      ...(after?.services.keys() ?? []),
    ]);
    for (const service of services) {
      if (isSame && isEqual(before?.services.get(service), after?.services.get(service))) continue;
      this.#touch(id, service);
    }
    if (isSame && before?.isNameless === after?.isNameless) return;
    if (!this.#touched.has(id)) this.#touched.set(id, new Set());
    for (const service of this.#view.servicesOn(id)) this.#touch(id, service);
  }

  /**
   * Recomputes the DNS records of the given services on a network.
   *
   * @returns true if the network's zone changed
   */
  #update(id: string, frame: NetworkFrame, services: ReadonlySet<string>): boolean {
    const known = this.#emitted.get(id);
    const zone: EmittedZone = known ?? {
      identity: frame.identity,
      services: new Map(),
      loose: new Map(),
    };
    this.#emitted.set(id, zone);
    let isChanged = known === undefined || !isEqual(zone.identity, frame.identity);
    zone.identity = frame.identity;
    for (const serviceId of services) {
      const service = frame.services.get(serviceId);
      const endpoints = frame.isNameless ? [] : this.#endpoints(id, serviceId);
      const isChangedNow =
        service === undefined
          ? put(zone.loose, serviceId, endpoints.length === 0 ? undefined : endpoints)
          : put(zone.loose, serviceId, undefined);
      const named = service === undefined ? undefined : { ...service, endpoints };
      isChanged = put(zone.services, serviceId, named) || isChangedNow || isChanged;
    }
    return isChanged;
  }

  /**
   * Returns a service's reachable endpoints, sorted by IP address. If several endpoints claim one
   * address, only the endpoint that receives the traffic is included.
   */
  #endpoints(networkId: string, serviceId: string): ZoneEndpoint[] {
    const all: Announced[] = [];
    for (const one of this.#view.at(networkId, serviceId)) {
      if (this.#view.holderOf(networkId, one.record.address) === one) all.push(one);
    }
    // Endpoints without a service cannot replace each other, so check each endpoint's eligibility
    // for DNS answers separately.
    const isEligibleAlone = (one: Announced) => !one.by.isSilent && eligibleBackends([one])(one);
    const isEligible = serviceId === '' ? isEligibleAlone : eligibleBackends(all);
    return all
      .sort((a, b) => a.record.address - b.record.address)
      .map((one) => {
        const { names = [], address, address6 } = one.record;
        const addresses: Ip[] = address6 === undefined ? [address] : [address, address6];
        return { names, addresses, serves: hasWeight(one.record) && isEligible(one) };
      });
  }

  #networkOf(id: string, { identity }: NetworkFrame): ZoneNetwork {
    const zone = this.#emitted.get(id);
    const services = [...(zone?.services ?? [])].sort(([a], [b]) => (a < b ? -1 : 1));
    const loose = [...(zone?.loose ?? [])].sort(([a], [b]) => (a < b ? -1 : 1));
    return {
      ...identity,
      services: services.map(([, service]) => service),
      endpoints: loose.flatMap(([, endpoints]) => endpoints),
    };
  }

  #changedNodes(): readonly ZoneNode[] | undefined {
    if (!this.#hostsTouched) return undefined;
    this.#hostsTouched = false;
    const nodes = zoneNodes(this.#view);
    const text = JSON.stringify(nodes);
    if (text === this.#nodes) return undefined;
    this.#nodes = text;
    return nodes;
  }
}

/** Returns the nodes' host names with their underlay addresses. */
function zoneNodes(view: EndpointIndex): ZoneNode[] {
  const known = new Map<string, { hostname: string; addresses: Set<Ip> }>();
  for (const { hostname, address } of view.hosts()) {
    if (hostname === undefined) continue;
    const key = hostname.toLowerCase();
    const node = known.get(key) ?? { hostname: key, addresses: new Set() };
    known.set(key, node);
    node.addresses.add(address); // Two hosts may have the same host name.
  }
  return [...known.values()]
    .sort((a, b) => (a.hostname < b.hostname ? -1 : 1))
    .map(({ hostname, addresses }) => ({ hostname, addresses: [...addresses].sort(byText) }));
}

function framesOf({ networks, services }: ZoneSources): Map<string, NetworkFrame> {
  const placed = new Map<string, Map<string, ServiceFrame>>();
  for (const service of services) {
    const networkIds = [...service.vips, ...(service.names ?? [])].map((one) => one.networkId);
    for (const id of networkIds) {
      const there = placed.get(id) ?? new Map<string, ServiceFrame>();
      placed.set(id, there.set(service.id, serviceFrame(service, id)));
    }
  }
  return new Map(networks.map((network) => [network.id, networkFrame(network, placed)]));
}

function networkFrame(
  { id, name, subnet, subnet6, ingress }: NetworkAssignment,
  placed: ReadonlyMap<string, ReadonlyMap<string, ServiceFrame>>,
): NetworkFrame {
  const ipv6 = subnet6 === undefined ? {} : { subnet6: parseIpv6Cidr(subnet6) };
  const identity = { id, name, subnet: parseCidr(subnet), ...ipv6 };
  const services = ingress ? undefined : placed.get(id);
  return { identity, isNameless: ingress, services: services ?? new Map() };
}

function serviceFrame(service: ServiceAssignment, networkId: string): ServiceFrame {
  const { name, vips, names = [] } = service;
  const vip = vips.find((one) => one.networkId === networkId);
  const own = names.find((one) => one.networkId === networkId);
  const texts = vip === undefined ? [] : [vip.address, ...(vip.address6 ? [vip.address6] : [])];
  return {
    name,
    aliases: own?.aliases ?? [],
    vips: texts.map(parseIp),
    ports: ingressPortsOf(service).map(({ protocol, targetPort }) => ({
      protocol,
      port: targetPort,
    })),
  };
}

/**
 * Sets a map entry, or deletes the entry if `value` is undefined. Keeps the existing object if it
 * equals `value`.
 *
 * @returns true if the map changed
 */
function put<Value>(map: Map<string, Value>, key: string, value: Value | undefined): boolean {
  if (isEqual(map.get(key), value)) return false;
  if (value === undefined) map.delete(key);
  else map.set(key, value);
  return true;
}

/**
 * Compares two values by their JSON. This is safe because this file always builds objects with the
 * same field order.
 */
function isEqual(a: unknown, b: unknown): boolean {
  return JSON.stringify(a) === JSON.stringify(b);
}

function byText(a: Ip, b: Ip): number {
  const text = (ip: Ip): string => (typeof ip === 'string' ? ip : formatIpv4(ip));
  return text(a) < text(b) ? -1 : 1;
}
