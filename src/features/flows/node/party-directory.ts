import { listChanges } from '../../../core/list-changes.ts';
import type { Ipv4 } from '../../../core/net/address.ts';
import { AddressMap } from '../../../core/net/address-map.ts';
import type { AddressWords } from '../../../core/net/address-words.ts';
import { parseIpCidr } from '../../../core/net/cidr.ts';
import { formatIp, type Ip, parseIp } from '../../../core/net/ip.ts';
import { SubnetMap } from '../../../core/net/subnet-map.ts';
import { shortId } from '../../../core/phrases.ts';
import { namedTask } from '../../../node/common/find-named.ts';
import type { Announced, EndpointIndex } from '../../../node/gossip/endpoint-index.ts';
import { ingressPortsOf } from '../../../protocol/ingress-ports.ts';
import type { PartyNames } from '../../../protocol/messages/flow-record.ts';
import { HTTP_PROXY_NAME } from '../../../protocol/options/http-routes.ts';
import type { PairSide } from '../../../protocol/pair-statistics.ts';
import type {
  AssignmentSet,
  NetworkAssignment,
  PortAssignment,
  ServiceAssignment,
} from '../../../protocol/session-protocol.ts';
import type { TableClock } from '../../../routing-mesh/connections/table-clock.ts';

/** Maximum number of removed endpoints, and of removed services, whose names are kept. */
const DEPARTED_MAX = 1_024;
/** Maximum time for which new flows to the unused address of a removed endpoint get its name. */
const LINGER_MS = 60_000;

/** Side of the pairs in which a party counts. */
export interface Side extends PairSide {
  /** True after the removal of the side's service or node. */
  isRemoved: boolean;
}

/** Named holder of an address. All records of a holder share one object. */
export interface Party {
  readonly names: PartyNames;
  readonly side: Side;
  readonly network?: string | undefined;
  /** Address of a VIP. */
  readonly vip?: string | undefined;
  /** Published ports behind a VIP of the ingress network. */
  readonly published?: readonly PortAssignment[] | undefined;
}

/** Endpoint that has, or had, an address. */
interface Resident {
  readonly announced: Announced;
  node: string | undefined;
  party: Party | undefined;
  /** Time of the endpoint's removal on the `TableClock`, or `Infinity`. */
  untilMs: number;
}

type Assigned = Pick<AssignmentSet, 'networks' | 'services' | 'ingressAddress' | 'ingressAddress6'>;

export interface PartyDirectoryDeps {
  readonly tableClock: TableClock;
  readonly view: Pick<EndpointIndex, 'follow' | 'at' | 'announced' | 'hosts'>;
  readonly assignments: () => Assigned | undefined;
  /** Id and host name of this node. */
  readonly self: { readonly id: string; readonly name: string };
}

/** Names of present and recent holders. Subnets never overlap, so an address alone suffices. */
export class PartyDirectory {
  readonly #deps: PartyDirectoryDeps;
  readonly #outside = anonymous('outside');
  readonly #unknown = anonymous('unknown');
  readonly #containers: Side = { kind: 'container', name: 'containers', isRemoved: false };
  /** Holders of each address, oldest first. BOUNDED by the endpoint table and DEPARTED_MAX. */
  readonly #residents = new AddressMap<readonly Resident[]>();
  /** Current endpoints by `network/service` and address. BOUNDED by the endpoint table. */
  readonly #places = new Map<string, Map<Ipv4, Resident>>();
  /** Removed endpoints, oldest first. BOUNDED by DEPARTED_MAX. */
  readonly #departed: Resident[] = [];
  /** Places that have changed since the last update. BOUNDED by the endpoint table. */
  readonly #touched = new Map<string, readonly [networkId: string, serviceId: string]>();
  /** Sides by service id. BOUNDED by the assignments and DEPARTED_MAX. */
  readonly #services = new Map<string, Side>();
  /** Hosts by name. BOUNDED by the nodes of the cluster. */
  #hosts = new Map<string, Party>();
  /** VIPs and the addresses of hosts. BOUNDED by the assignments and the nodes. */
  #fixed = new AddressMap<Party>();
  /** Parties for the unused addresses of each network. BOUNDED by the assignments. */
  #subnets = new SubnetMap<Party>();
  #assigned: Assigned | undefined;
  #isFixedOutdated = true;

  constructor(deps: PartyDirectoryDeps) {
    this.#deps = deps;
    for (const { record } of deps.view.announced()) this.#touch(record.networkId, record.serviceId);
    deps.view.follow({
      touched: (networkId, serviceId) => this.#touch(networkId, serviceId),
      hostsTouched: () => {
        this.#isFixedOutdated = true;
      },
    });
  }

  /** Applies all changes of the cluster. Call it before a series of lookups. */
  update(): void {
    this.#updateEndpoints();
    if (!this.#isFixedOutdated) return;
    this.#isFixedOutdated = false;
    this.#indexFixed();
  }

  /**
   * Names the holder of an address at the start of a flow. Allocates only on the first lookup of
   * an endpoint.
   *
   * @param isFromHost - True for a client behind the host interface. Such a client is never an
   *   endpoint of another node, even if the addresses are equal.
   */
  find(address: AddressWords, flow: { readonly startMs: number }, isFromHost: boolean): Party {
    const resident = residentAt(this.#residents.find(address), flow);
    const isHolder = resident !== undefined && (!isFromHost || resident.announced.by.isSelf);
    if (isHolder && resident.untilMs >= flow.startMs) return this.#partyOf(resident);
    const fixed = this.#fixed.find(address);
    if (fixed !== undefined) return fixed;
    if (isFromHost) return this.#outside;
    if (isHolder) return this.#partyOf(resident);
    return this.#subnets.find(address) ?? (address.isLinkLocal ? this.#unknown : this.#outside);
  }

  /** Returns a service as the server of a flow that got no backend. */
  serviceNamed(name: string): Party {
    this.update();
    const id = this.#assigned?.services.find((service) => service.name === name)?.id;
    const side = this.#services.get(id ?? '');
    return side === undefined ? this.#unknown : { names: serviceNames(side), side };
  }

  /** Lists the services, endpoints and hosts that this node knows or remembers. */
  everyone(): PartyNames[] {
    this.update();
    const current = [...this.#places.values()].flatMap((place) => [...place.values()]);
    return [
      this.#containers,
      ...Array.from(this.#services.values(), serviceNames),
      ...[...current, ...this.#departed].map((resident) => this.#partyOf(resident).names),
      ...[...this.#hosts.values(), this.#outside, this.#unknown].map(({ names }) => names),
    ];
  }

  #touch(networkId: string, serviceId: string): void {
    // The index is still in the middle of its change.
    if (this.#touched.size === 0) queueMicrotask(() => this.#updateEndpoints());
    this.#touched.set(`${networkId}/${serviceId}`, [networkId, serviceId]);
  }

  #updateEndpoints(): void {
    this.#updateServices();
    if (this.#touched.size === 0) return;
    const arrived: Resident[] = [];
    for (const [key, [networkId, serviceId]] of this.#touched) {
      const before = this.#places.get(key) ?? new Map<Ipv4, Resident>();
      const after = new Map<Ipv4, Resident>();
      for (const announced of this.#deps.view.at(networkId, serviceId)) {
        const { address } = announced.record;
        if (after.has(address)) continue;
        let resident = before.get(address);
        if (resident !== undefined && isSameEndpoint(resident, announced)) {
          before.delete(address);
        } else {
          resident = { announced, node: undefined, party: undefined, untilMs: Infinity };
          arrived.push(resident);
        }
        resident.node ??= announced.by.vtep?.hostname;
        after.set(address, resident);
      }
      for (const resident of before.values()) this.#retire(resident);
      if (after.size === 0) this.#places.delete(key);
      else this.#places.set(key, after);
    }
    this.#touched.clear();
    for (const resident of arrived) this.#edit(resident, (all) => [...all, resident]);
  }

  #retire(resident: Resident): void {
    resident.untilMs = this.#deps.tableClock.nowMs();
    this.#departed.push(resident);
    const oldest = this.#departed.length > DEPARTED_MAX ? this.#departed.shift() : undefined;
    if (oldest !== undefined) this.#edit(oldest, (all) => all.filter((one) => one !== oldest));
  }

  /** Changes the list of holders for each address of an endpoint. */
  #edit({ announced }: Resident, change: (all: readonly Resident[]) => readonly Resident[]): void {
    const { address, address6 } = announced.record;
    for (const ip of address6 === undefined ? [address] : [address, address6]) {
      const residents = change(this.#residents.get(ip) ?? []);
      if (residents.length === 0) this.#residents.delete(ip);
      else this.#residents.set(ip, residents);
    }
  }

  #updateServices(): void {
    const [before, assigned] = [this.#assigned, this.#deps.assignments()];
    this.#assigned = assigned;
    if (assigned?.networks !== before?.networks) this.#isFixedOutdated = true;
    if (assigned === undefined || assigned.services === before?.services) return;
    this.#isFixedOutdated = true;
    const { removed, added } = listChanges(before?.services ?? [], assigned.services);
    for (const { id } of removed) {
      const side = this.#services.get(id);
      if (side !== undefined) side.isRemoved = true;
    }
    for (const { id, name } of added) {
      const side = this.#services.get(id) ?? { kind: 'task', name, serviceId: id, isRemoved: true };
      side.isRemoved = false;
      this.#services.set(id, side);
    }
    for (const [id, { isRemoved }] of this.#services) {
      if (this.#services.size <= assigned.services.length + DEPARTED_MAX) break;
      if (isRemoved) this.#services.delete(id);
    }
  }

  #indexFixed(): void {
    const { networks = [], services = [], ingressAddress, ingressAddress6 } = this.#assigned ?? {};
    const { self, view } = this.#deps;
    const before = this.#hosts;
    this.#hosts = new Map();
    this.#fixed = new AddressMap();
    this.#subnets = new SubnetMap();
    const addHost = (id: string, name: string, addresses: readonly Ip[]): void => {
      // Hosts with the same name share a side, because metrics need unique labels.
      const party = hostParty(id, name, (this.#hosts.get(name) ?? before.get(name))?.side);
      this.#hosts.set(name, party);
      for (const address of addresses) this.#fixed.set(address, party);
    };
    for (const { node, hostname, address } of view.hosts()) {
      addHost(node, node === self.id ? self.name : (hostname ?? formatIp(address)), [address]);
    }
    const gateways = networks.flatMap(({ gateway, gateway6 }) => [gateway, gateway6]);
    const own = present(['127.0.0.1', '::1', ingressAddress, ingressAddress6, ...gateways]);
    addHost(self.id, self.name, own.map(parseIp));
    for (const [name, { side }] of before) side.isRemoved = !this.#hosts.has(name);
    for (const { name, subnet, subnet6 } of networks) {
      for (const text of present([subnet, subnet6])) {
        this.#subnets.set(parseIpCidr(text), { ...this.#unknown, network: name });
      }
    }
    const byId = new Map(networks.map((network) => [network.id, network]));
    const ingress = networks.find((network) => network.ingress)?.name;
    for (const service of services) this.#indexVips(service, byId, ingress);
  }

  #indexVips(
    service: ServiceAssignment,
    networks: ReadonlyMap<string, NetworkAssignment>,
    ingress: string | undefined,
  ): void {
    const { id, vips, ingressVip, ingressVip6, http } = service;
    const published = ingressPortsOf(service);
    const side = this.#services.get(id) ?? this.#unknown.side;
    const names = serviceNames(side);
    for (const { networkId, address, address6 } of vips) {
      const network = networks.get(networkId)?.name;
      for (const vip of present([address, address6])) {
        this.#fixed.set(parseIp(vip), { names, side, network, vip });
      }
    }
    if (http !== undefined) {
      this.#fixed.set(parseIp(http.vip), { names, side, network: HTTP_PROXY_NAME, vip: http.vip });
    }
    for (const vip of present([ingressVip, ingressVip6])) {
      this.#fixed.set(parseIp(vip), { names, side, network: ingress, published });
    }
  }

  #partyOf(resident: Resident): Party {
    return resident.party ?? this.#describe(resident);
  }

  #describe(resident: Resident): Party {
    const { by, record } = resident.announced;
    const { serviceId, taskId, networkId } = record;
    const name = record.names?.[0] ?? shortId(taskId);
    const task = namedTask({ id: taskId, name }).name;
    const node = by.isSelf ? this.#deps.self.name : (resident.node ?? by.vtep?.hostname);
    const side = serviceId === '' ? this.#containers : this.#services.get(serviceId);
    const kind = serviceId === '' ? 'container' : 'task';
    const owner = side?.kind === 'task' ? serviceNames(side) : ({ kind, name: task } as const);
    const network = this.#assigned?.networks.find(({ id }) => id === networkId)?.name;
    const party: Party = {
      names: { ...owner, task, taskId, node, nodeId: by.node },
      side: side ?? this.#unknown.side,
      network,
    };
    // Gossip can be faster than the assignments, which name the service and the network.
    if (side !== undefined && network !== undefined) resident.party = party;
    return party;
  }
}

/** Selects the holder at the start of a flow, or else the holder that left shortly before. */
function residentAt(
  residents: readonly Resident[] | undefined,
  flow: { readonly startMs: number },
): Resident | undefined {
  if (residents === undefined) return undefined;
  for (let index = 0; index < residents.length; index += 1) {
    const resident = residents[index]; // Loop by index: an iterator would allocate memory.
    if (resident !== undefined && resident.untilMs >= flow.startMs) return resident;
  }
  const last = residents[residents.length - 1];
  return last !== undefined && last.untilMs + LINGER_MS >= flow.startMs ? last : undefined;
}

function isSameEndpoint({ announced }: Resident, { by, record }: Announced): boolean {
  const before = announced.record;
  return (
    announced.by.node === by.node &&
    before.taskId === record.taskId &&
    before.address6 === record.address6 &&
    before.names?.[0] === record.names?.[0]
  );
}

function serviceNames({ name, serviceId }: PairSide): PartyNames {
  return { kind: 'task', name, service: name, serviceId };
}

/** Creates a party that has no name but its kind. */
export function anonymous(kind: 'outside' | 'unknown'): Party {
  return { names: { kind, name: kind }, side: { kind, name: kind, isRemoved: false } };
}

function hostParty(nodeId: string, node: string, known: Side | undefined): Party {
  const side: Side = known ?? { kind: 'host', name: `host:${node}`, isRemoved: false };
  return { names: { kind: 'host', name: side.name, node, nodeId }, side };
}

function present(texts: readonly (string | undefined)[]): string[] {
  return texts.filter((text) => text !== undefined);
}
