import { formatIpv4, parseCidr } from '../../core/address.ts';
import { parseIpv6Cidr } from '../../core/cidr.ts';
import { type Ip, parseIp } from '../../core/ip.ts';
import type { ZoneEndpoint, ZoneNetwork, ZoneNode, ZoneService } from '../../dns/zone.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../manager/protocol/session-protocol.ts';
import { hasWeight } from '../tables/announcements.ts';
import { eligibleBackends } from '../tables/eligible-backends.ts';
import type { Announced, EndpointIndex } from '../tables/endpoint-index.ts';

/** What the manager says that names follow from. */
export interface ZoneSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
}

/** What is different of all that has a name. */
export interface ZoneChanges {
  /** New ones and changed ones. What is the same in them as before is the same object. */
  readonly networks: readonly ZoneNetwork[];
  /** Ids of networks that are gone. */
  readonly removed: readonly string[];
  /** All of them, if one is different. */
  readonly nodes?: readonly ZoneNode[];
}

/** A service on one network, as the manager says it. */
type ServiceFrame = Omit<ZoneService, 'endpoints'>;

/** What the manager says of a network, read. */
interface NetworkFrame {
  readonly identity: Omit<ZoneNetwork, 'services' | 'endpoints'>;
  /** Nothing on it has a name: the mesh's own network. */
  readonly isNameless: boolean;
  /** By id. */
  readonly services: ReadonlyMap<string, ServiceFrame>;
}

/** What was told of a network, in pieces: by id of their service. */
interface Told {
  identity: NetworkFrame['identity'];
  readonly services: Map<string, ZoneService>;
  /** Endpoints whose service has no name here, and those that are behind none. */
  readonly loose: Map<string, readonly ZoneEndpoint[]>;
}

/**
 * All that has a name, and where it leads: it follows from what the manager says and from what the nodes
 * announce, by the rules of the mesh. Looks at nothing else than what has changed. Where no manager and no
 * other node answers, it is what was known last.
 *
 * BOUNDED by its view and by what the manager assigns.
 */
export class ZoneBuilder {
  readonly #view: EndpointIndex;
  #frames: ReadonlyMap<string, NetworkFrame> = new Map();
  /** By network id. */
  readonly #told = new Map<string, Told>();
  /** Ids of services to look at, by network id. */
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
   * Takes what the manager says now.
   *
   * @throws {RangeError} if an address or a subnet is none; all is as it was then
   */
  define(sources: ZoneSources): void {
    const before = this.#frames;
    const after = framesOf(sources);
    this.#frames = after;
    for (const id of new Set([...before.keys(), ...after.keys()])) {
      this.#compare(id, before.get(id), after.get(id));
    }
  }

  /** What has become different since the last call. */
  changes(): ZoneChanges {
    const touched = this.#touched;
    this.#touched = new Map();
    const networks: ZoneNetwork[] = [];
    const removed: string[] = [];
    for (const [id, services] of touched) {
      const frame = this.#frames.get(id);
      if (frame === undefined) {
        if (this.#told.delete(id)) removed.push(id);
      } else if (this.#update(id, frame, services)) {
        networks.push(this.#networkOf(id, frame));
      }
    }
    const nodes = this.#changedNodes();
    return { networks, removed, ...(nodes === undefined ? {} : { nodes }) };
  }

  /** All networks, as they were told last. */
  *networks(): Generator<ZoneNetwork> {
    for (const [id, frame] of this.#frames)
      if (this.#told.has(id)) yield this.#networkOf(id, frame);
  }

  /** All nodes that have names now. */
  nodes(): readonly ZoneNode[] {
    return zoneNodes(this.#view);
  }

  #touch(networkId: string, serviceId: string): void {
    const services = this.#touched.get(networkId) ?? new Set();
    this.#touched.set(networkId, services.add(serviceId));
  }

  /** Touches what the manager says differently. */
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

  /** @returns whether the network is not as it was told */
  #update(id: string, frame: NetworkFrame, services: ReadonlySet<string>): boolean {
    const known = this.#told.get(id);
    const told: Told = known ?? { identity: frame.identity, services: new Map(), loose: new Map() };
    this.#told.set(id, told);
    let isChanged = known === undefined || !isEqual(told.identity, frame.identity);
    told.identity = frame.identity;
    for (const serviceId of services) {
      const service = frame.services.get(serviceId);
      const endpoints = frame.isNameless ? [] : this.#endpoints(id, serviceId);
      const isChangedNow =
        service === undefined
          ? put(told.loose, serviceId, endpoints.length === 0 ? undefined : endpoints)
          : put(told.loose, serviceId, undefined);
      const named = service === undefined ? undefined : { ...service, endpoints };
      isChanged = put(told.services, serviceId, named) || isChangedNow || isChanged;
    }
    return isChanged;
  }

  /** Those of a service that have an address of their own and can be reached, by address. */
  #endpoints(networkId: string, serviceId: string): ZoneEndpoint[] {
    const all: Announced[] = [];
    for (const one of this.#view.at(networkId, serviceId)) {
      if (this.#view.holderOf(networkId, one.record.address) === one) all.push(one);
    }
    // What is behind no service stands for itself.
    const takes =
      serviceId === '' ? (one: Announced) => eligibleBackends([one])(one) : eligibleBackends(all);
    return all
      .sort((a, b) => a.record.address - b.record.address)
      .map((one) => {
        const { names = [], address, address6 } = one.record;
        const addresses: Ip[] = address6 === undefined ? [address] : [address, address6];
        return { names, addresses, serves: hasWeight(one.record) && takes(one) };
      });
  }

  #networkOf(id: string, { identity }: NetworkFrame): ZoneNetwork {
    const told = this.#told.get(id);
    const services = [...(told?.services ?? [])].sort(([a], [b]) => (a < b ? -1 : 1));
    const loose = [...(told?.loose ?? [])].sort(([a], [b]) => (a < b ? -1 : 1));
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

/** The nodes by their host names, at the addresses where other nodes reach them: those of the underlay. */
function zoneNodes(view: EndpointIndex): ZoneNode[] {
  const known = new Map<string, { hostname: string; addresses: Set<Ip> }>();
  for (const { hostname, address } of view.hosts()) {
    if (hostname === undefined) continue;
    const key = hostname.toLowerCase();
    const node = known.get(key) ?? { hostname: key, addresses: new Set() };
    known.set(key, node);
    node.addresses.add(address); // two hosts may have one name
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
  const { name, vips, names = [], ports } = service;
  const vip = vips.find((one) => one.networkId === networkId);
  const own = names.find((one) => one.networkId === networkId);
  const texts = vip === undefined ? [] : [vip.address, ...(vip.address6 ? [vip.address6] : [])];
  return {
    name,
    aliases: own?.aliases ?? [],
    vips: texts.map(parseIp),
    ports: ports.map(({ protocol, targetPort }) => ({ protocol, port: targetPort })),
  };
}

/** Puts a value, or takes it out, and keeps the object that was there if it is the same. @returns whether not */
function put<Value>(map: Map<string, Value>, key: string, value: Value | undefined): boolean {
  if (isEqual(map.get(key), value)) return false;
  if (value === undefined) map.delete(key);
  else map.set(key, value);
  return true;
}

/** All is made by the code above, field by field: what is equal has one text. */
function isEqual(a: unknown, b: unknown): boolean {
  return JSON.stringify(a) === JSON.stringify(b);
}

function byText(a: Ip, b: Ip): number {
  const text = (ip: Ip): string => (typeof ip === 'string' ? ip : formatIpv4(ip));
  return text(a) < text(b) ? -1 : 1;
}
