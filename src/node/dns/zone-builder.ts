import { isSameJson } from '../../core/json-values.ts';
import { listChanges } from '../../core/list-changes.ts';
import { formatIpv4, parseCidr } from '../../core/net/address.ts';
import { parseIpv6Cidr } from '../../core/net/cidr.ts';
import { type Ip, parseIp } from '../../core/net/ip.ts';
import type { ZoneEndpoint, ZoneNetwork, ZoneNode, ZoneService } from '../../dns/zone.ts';
import { ingressPortsOf } from '../../protocol/ingress-ports.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import type { NetworkAssignment, ServiceAssignment } from '../../protocol/session-protocol.ts';
import { eligibleBackends } from '../forwarding/eligible-backends.ts';
import { hasWeight } from '../gossip/announcements.ts';
import type { Announced, EndpointIndex } from '../gossip/endpoint-index.ts';

export interface ZoneSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
}

/** Changes to the DNS zones since the previous update. */
export interface ZoneChanges {
  /** New and changed zones. Unchanged services and endpoints remain the same objects. */
  readonly networks: readonly ZoneNetwork[];
  readonly removed: readonly string[];
  /** Complete list of the nodes that have DNS names. Present only if any node changed. */
  readonly nodes?: readonly ZoneNode[];
}

/** DNS data of a service on one network, without the service's endpoints. */
type ServiceFrame = Omit<ZoneService, 'endpoints'>;

/** DNS data of a network from the leader, without the endpoints from gossip. */
interface NetworkFrame {
  readonly identity: Omit<ZoneNetwork, 'services' | 'endpoints'>;
  /** True for the ingress network, on which nothing has a DNS name. */
  readonly isNameless: boolean;
  /** Services on the network, keyed by id. */
  readonly services: Map<string, ServiceFrame>;
}

/** Zone as last passed to the DNS server, with its records by service id. */
interface EmittedZone {
  identity: NetworkFrame['identity'];
  readonly services: Map<string, ZoneService>;
  /** Endpoints that belong to no service, or whose service has no DNS name on this network. */
  readonly loose: Map<string, readonly ZoneEndpoint[]>;
}

/**
 * Builder of the zones from assignments and gossip, by the load balancer's rules. Recomputes only
 * what changed, and keeps the last zones while no manager or peer is reachable. BOUNDED by the
 * networks, services and endpoints.
 */
export class ZoneBuilder {
  readonly #view: EndpointIndex;
  #sources: ZoneSources = { networks: [], services: [] };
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

  /** Throws a `RangeError` for an invalid address or subnet, and then changes nothing. */
  define({ networks, services }: ZoneSources): void {
    if (networks === this.#sources.networks) this.#defineServices(services);
    else this.#defineAll({ networks, services });
    this.#sources = { networks, services };
  }

  #defineServices(services: ZoneSources['services']): void {
    const { removed, added } = listChanges(this.#sources.services, services);
    const placed = placeServices(added);
    for (const service of removed) {
      for (const networkId of networkIdsOf(service)) {
        if (this.#frames.get(networkId)?.services.delete(service.id))
          this.#touch(networkId, service.id);
      }
    }
    for (const [networkId, there] of placed) {
      const frame = this.#frames.get(networkId);
      if (frame === undefined || frame.isNameless) continue;
      for (const [id, service] of there) {
        frame.services.set(id, service);
        this.#touch(networkId, id);
      }
    }
  }

  #defineAll(sources: ZoneSources): void {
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

  nodes(): readonly ZoneNode[] {
    return zoneNodes(this.#view);
  }

  #touch(networkId: string, serviceId: string): void {
    const services = this.#touched.get(networkId) ?? new Set();
    this.#touched.set(networkId, services.add(serviceId));
  }

  /** Marks the services whose records a new definition of a network affects. */
  #compare(id: string, before: NetworkFrame | undefined, after: NetworkFrame | undefined): void {
    const isSame = isSameJson(before?.identity, after?.identity);
    const services = new Set([
      ...(before?.services.keys() ?? []),
      ...(after?.services.keys() ?? []),
    ]);
    for (const service of services) {
      if (isSame && isSameJson(before?.services.get(service), after?.services.get(service)))
        continue;
      this.#touch(id, service);
    }
    if (isSame && before?.isNameless === after?.isNameless) return;
    if (!this.#touched.has(id)) this.#touched.set(id, new Set());
    for (const service of this.#view.servicesOn(id)) this.#touch(id, service);
  }

  /** Recomputes the records of services. Returns true if the network's zone changed. */
  #update(id: string, frame: NetworkFrame, services: ReadonlySet<string>): boolean {
    const known = this.#emitted.get(id);
    const zone: EmittedZone = known ?? {
      identity: frame.identity,
      services: new Map(),
      loose: new Map(),
    };
    this.#emitted.set(id, zone);
    let isChanged = known === undefined || !isSameJson(zone.identity, frame.identity);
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

  /** Returns reachable endpoints by address. Of several claimants, only the winner counts. */
  #endpoints(networkId: string, serviceId: string): ZoneEndpoint[] {
    const all: Announced[] = [];
    for (const one of this.#view.at(networkId, serviceId)) {
      if (this.#view.holderOf(networkId, one.record.address) === one) all.push(one);
    }
    // Endpoints without a service cannot replace each other, so check each one alone.
    const isEligibleAlone = (one: Announced) => !one.by.isSilent && eligibleBackends([one])(one);
    const isEligible = serviceId === '' ? isEligibleAlone : eligibleBackends(all);
    return all
      .sort((a, b) => a.record.address - b.record.address)
      .map((one) => {
        const { names = [], address, address6 } = one.record;
        const addresses: Ip[] = address6 === undefined ? [address] : [address, address6];
        const serves = hasWeight(one.record) && isEligible(one);
        const isStarting = one.record.state === 'warm' && !one.by.isSilent;
        return { names, addresses, serves, ...(isStarting && { isStarting }) };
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
  const placed = placeServices(services);
  return new Map(networks.map((network) => [network.id, networkFrame(network, placed)]));
}

function networkIdsOf({ vips, names = [] }: ServiceAssignment): string[] {
  return [...vips, ...names].map(({ networkId }) => networkId);
}

/** Returns the frames of `services`, by network and service. */
function placeServices(services: ZoneSources['services']): Map<string, Map<string, ServiceFrame>> {
  const placed = new Map<string, Map<string, ServiceFrame>>();
  for (const service of services) {
    for (const id of networkIdsOf(service)) {
      const there = placed.get(id) ?? new Map<string, ServiceFrame>();
      placed.set(id, there.set(service.id, serviceFrame(service, id)));
    }
  }
  return placed;
}

function networkFrame(
  network: NetworkAssignment,
  placed: ReadonlyMap<string, Map<string, ServiceFrame>>,
): NetworkFrame {
  const { id, name, subnet, subnet6, internal } = network;
  const ipv6 = subnet6 === undefined ? {} : { subnet6: parseIpv6Cidr(subnet6) };
  const identity = {
    id,
    name,
    subnet: parseCidr(subnet),
    ...ipv6,
    ...(internal && { isInternal: internal }),
  };
  const isNameless = !traitsOf(network).hasNames;
  const services = isNameless ? undefined : placed.get(id);
  return { identity, isNameless, services: services ?? new Map() };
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

/** Sets or deletes an entry, but keeps an equal object. Returns true if the map changed. */
function put<Value>(map: Map<string, Value>, key: string, value: Value | undefined): boolean {
  if (isSameJson(map.get(key), value)) return false;
  if (value === undefined) map.delete(key);
  else map.set(key, value);
  return true;
}

function byText(a: Ip, b: Ip): number {
  const text = (ip: Ip): string => (typeof ip === 'string' ? ip : formatIpv4(ip));
  return text(a) < text(b) ? -1 : 1;
}
