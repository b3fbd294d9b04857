import { listChanges, Selection } from '../../core/list-changes.ts';
import { parseCidr, parseIpv4 } from '../../core/net/address.ts';
import { parseIpv6Cidr } from '../../core/net/cidr.ts';
import { formatIp, type Ip, parseIp, parseIpv6 } from '../../core/net/ip.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import type { BalancingAssignment } from '../../protocol/balancing-protocol.ts';
import { traitsOf } from '../../protocol/network-traits.ts';
import type {
  NetworkAssignment,
  NodeAssignment,
  ServiceAssignment,
} from '../../protocol/session-protocol.ts';
import { HOST_SCOPE } from '../../routing-mesh/verdict.ts';
import { toVni } from '../../vxlan/header.ts';
import { taskPortAddress, taskPortAddress6 } from './task-port-address.ts';
import type { MappedEndpoint, TaskPort } from './task-ports.ts';

export interface TableSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  readonly taskPorts: readonly TaskPort[];
  /** Nodes with the host names and labels that the services' weights and preferences use. */
  readonly nodes?: readonly NodeAssignment[];
  /** IDs of the peers in this node's site. An unchanged set must stay the same object. */
  readonly sameSite?: ReadonlySet<string>;
}

export type SetNetwork = Extract<DataPlaneCommand, { kind: 'setNetwork' }>;

/**
 * One VIP to load-balance: a service's VIP in one network and address family, or a host-mode port's
 * host-local VIP. A dual-stack service has two VIPs per network.
 */
export interface VipDefinition {
  /** `scope/address`. The scope is the VNI, or `HOST_SCOPE` for a published port. */
  readonly key: string;
  readonly serviceId: string;
  readonly scope: number;
  readonly vip: Ip;
  readonly gateway: Ip;
  /** Network of the backends. If absent, each task's first network. */
  readonly networkId?: string;
  /** Only task that can be the backend. If absent, all tasks of the service can. */
  readonly taskId?: string;
  /** Only backend of a port mapping's VIP. The backend then needs no announcement. */
  readonly endpoint?: MappedEndpoint;
  readonly balancing?: BalancingAssignment;
  /** True if each source address stands for a group of clients, as those of the HTTP proxy do. */
  readonly hasGroups?: true;
}

export interface TableDefinitions {
  /** Networks, keyed by id, in creation order. */
  readonly networks: ReadonlyMap<string, SetNetwork>;
  /** VIPs, keyed by {@link VipDefinition.key}. */
  readonly vips: ReadonlyMap<string, VipDefinition>;
  /** Keys of the VIPs that differ from the previous definitions. */
  readonly changedVips: readonly string[];
}

export const NO_DEFINITIONS: TableDefinitions = {
  networks: new Map(),
  vips: new Map(),
  changedVips: [],
};

/** Assigned networks, with the commands and VIPs derived from them. */
interface ReadNetworks {
  readonly assigned: readonly NetworkAssignment[];
  /** ID of the HTTP proxy's service. */
  readonly proxyId: string | undefined;
  readonly byId: ReadonlyMap<string, NetworkAssignment>;
  readonly commands: ReadonlyMap<string, SetNetwork>;
}

/** Parser of assignments into table entries. While the networks stay, it reads only new services. */
export class DefinitionReader {
  readonly #proxies = new Selection<ServiceAssignment>(({ httpProxy }) => httpProxy !== undefined);
  #networks: ReadNetworks = readNetworks([]);
  #services: readonly ServiceAssignment[] = [];
  /** Like `#ofService`, BOUNDED by the services and the local tasks' ports. */
  readonly #vips = new Map<string, VipDefinition>();
  readonly #ofService = new Map<string, readonly VipDefinition[]>();
  #ofPorts: readonly VipDefinition[] = [];

  /**
   * Returns the definitions, which are valid until the next call.
   *
   * @throws {RangeError} if an address or VNI is invalid; nothing has then changed
   */
  read({ networks, services, taskPorts }: TableSources): TableDefinitions {
    const proxyId = this.#proxies.of(services)[0]?.id;
    const isKnown = networks === this.#networks.assigned && proxyId === this.#networks.proxyId;
    const read = isKnown ? this.#networks : readNetworks(networks, proxyId);
    const { removed, added } = isKnown
      ? listChanges(this.#services, services)
      : { removed: this.#services, added: services };
    const parsed = new Map(added.map((service) => [service.id, serviceVips(service, read)]));
    const ofPorts = taskPorts.flatMap((port) => taskPortVips(port, networks));
    const old = [...removed.flatMap(({ id }) => this.#ofService.get(id) ?? []), ...this.#ofPorts];
    for (const { id } of removed) this.#ofService.delete(id);
    for (const [id, vips] of parsed) this.#ofService.set(id, vips);
    this.#networks = read;
    this.#services = services;
    this.#ofPorts = ofPorts;
    const changedVips = this.#replace(old, [...parsed.values(), ofPorts].flat());
    return { networks: read.commands, vips: this.#vips, changedVips };
  }

  /** Lists the VIPs of a service and of its local tasks' ports. */
  vipsOf(serviceId: string): readonly VipDefinition[] {
    const ofPorts = this.#ofPorts.filter((vip) => vip.serviceId === serviceId);
    return [...(this.#ofService.get(serviceId) ?? []), ...ofPorts];
  }

  /** Returns the keys whose definitions differ afterwards. */
  #replace(old: readonly VipDefinition[], current: readonly VipDefinition[]): string[] {
    const vips = this.#vips;
    const before = new Map([...old, ...current].map(({ key }) => [key, vips.get(key)]));
    for (const vip of old) if (vips.get(vip.key) === vip) vips.delete(vip.key);
    for (const vip of current) vips.set(vip.key, vip);
    return [...before.keys()].filter((key) => !isSameVip(before.get(key), vips.get(key)));
  }
}

function isSameVip(a: VipDefinition | undefined, b: VipDefinition | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (
    a.serviceId === b.serviceId &&
    a.gateway === b.gateway &&
    a.networkId === b.networkId &&
    a.taskId === b.taskId &&
    a.balancing === b.balancing
  );
}

function serviceVips(service: ServiceAssignment, networks: ReadNetworks): VipDefinition[] {
  return [
    ...internalVips(service, networks.byId),
    ...ingressVips(service, networks.assigned),
    ...httpVips(service, networks.assigned),
  ];
}

function readNetworks(assigned: readonly NetworkAssignment[], proxyId?: string): ReadNetworks {
  return {
    assigned,
    proxyId,
    byId: new Map(assigned.map((network) => [network.id, network])),
    commands: new Map(assigned.map((network) => [network.id, setNetwork(network, proxyId)])),
  };
}

function setNetwork(network: NetworkAssignment, proxyId: string | undefined): SetNetwork {
  const { vni, subnet, gateway, subnet6, gateway6, encrypted, ingress, hostReach } = network;
  const { isIsolated, hasOutsideClients } = traitsOf(network);
  const ipv6 =
    subnet6 === undefined || gateway6 === undefined
      ? {}
      : { subnet6: parseIpv6Cidr(subnet6), gateway6: parseIpv6(gateway6) };
  return {
    kind: 'setNetwork',
    vni: toVni(vni),
    subnet: parseCidr(subnet),
    gateway: parseIpv4(gateway),
    ...ipv6,
    ...(encrypted === true ? { encrypted } : {}),
    ...(ingress ? { ingress } : {}),
    ...(isIsolated && { isIsolated, ...(proxyId !== undefined && { vipClientId: proxyId }) }),
    ...(hasOutsideClients && { hasOutsideClients }),
    ...(hostReach === true ? { hostReach } : {}),
    ...(network.fastPath === false ? { fastPath: false } : {}),
  };
}

function internalVips(
  { id: serviceId, vips, balancing }: ServiceAssignment,
  networks: ReadonlyMap<string, NetworkAssignment>,
): VipDefinition[] {
  return vips.flatMap(({ networkId, address, address6 }) => {
    const network = networks.get(networkId);
    if (network === undefined) return [];
    const { vni: scope, gateway, gateway6 } = network;
    const common = { serviceId, scope, networkId, ...(balancing && { balancing }) };
    const vips = [vipDefinition({ ...common, vip: address, gateway })];
    if (address6 === undefined || gateway6 === undefined) return vips;
    return [...vips, vipDefinition({ ...common, vip: address6, gateway: gateway6 })];
  });
}

function ingressVips(
  { id: serviceId, ingressVip, ingressVip6, balancing }: ServiceAssignment,
  networks: readonly NetworkAssignment[],
): VipDefinition[] {
  if (ingressVip === undefined) return [];
  const { gateway = '0.0.0.0', gateway6 = '::' } = networks.find(({ ingress }) => ingress) ?? {};
  const common = { serviceId, scope: HOST_SCOPE, ...(balancing && { balancing }) };
  const vips = [vipDefinition({ ...common, vip: ingressVip, gateway })];
  if (ingressVip6 === undefined) return vips;
  return [...vips, vipDefinition({ ...common, vip: ingressVip6, gateway: gateway6 })];
}

function httpVips(
  { id: serviceId, http, balancing }: ServiceAssignment,
  networks: readonly NetworkAssignment[],
): VipDefinition[] {
  const network = http && networks.find((one) => traitsOf(one).hasRouteVips && !one.removed);
  if (http === undefined || network === undefined) return [];
  const common = { serviceId, scope: network.vni, ...(balancing && { balancing }) };
  return [vipDefinition({ ...common, vip: http.vip, gateway: network.gateway, hasGroups: true })];
}

function taskPortVips(port: TaskPort, networks: readonly NetworkAssignment[]): VipDefinition[] {
  const { serviceId, taskId, hasIpv6, mapped } = port;
  const ingress = networks.find((network) => network.ingress);
  if (ingress === undefined) return [];
  const { gateway, subnet6, gateway6 } = ingress;
  const common = {
    serviceId,
    taskId,
    scope: HOST_SCOPE,
    ...(mapped && { endpoint: mapped.endpoint }),
  };
  const vips = [vipDefinition({ ...common, vip: formatIp(taskPortAddress(port)), gateway })];
  const vip6 = subnet6 === undefined ? undefined : taskPortAddress6(port, subnet6);
  if (!hasIpv6 || vip6 === undefined || gateway6 === undefined) return vips;
  return [...vips, vipDefinition({ ...common, vip: vip6, gateway: gateway6 })];
}

function vipDefinition(
  text: Omit<VipDefinition, 'key' | 'vip' | 'gateway'> & {
    readonly vip: string;
    readonly gateway: string;
  },
): VipDefinition {
  const vip = parseIp(text.vip);
  return { ...text, vip, gateway: parseIp(text.gateway), key: `${text.scope}/${vip}` };
}
