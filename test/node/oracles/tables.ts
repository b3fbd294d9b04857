import { parseCidr, parseIpv4 } from '../../../src/core/net/address.ts';
import { parseIpv6Cidr } from '../../../src/core/net/cidr.ts';
import { formatIp, type Ip, isIpv6, parseIp, parseIpv6 } from '../../../src/core/net/ip.ts';
import type { DataPlaneCommand } from '../../../src/dataplane/commands.ts';
import {
  type EndpointRecord,
  endpointKey,
  type VtepRecord,
} from '../../../src/node/gossip/announcements.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../../src/protocol/session-protocol.ts';
import type { MeshService } from '../../../src/routing-mesh/service-table.ts';
import { HOST_SCOPE } from '../../../src/routing-mesh/verdict.ts';
import { toVni } from '../../../src/vxlan/header.ts';

/**
 * Endpoint, with the VTEP through which it is reached. This node's own endpoints have no `vtep`.
 */
export interface PlacedEndpoint {
  readonly record: EndpointRecord;
  readonly vtep?: VtepRecord;
  /**
   * True if gossip suspects the endpoint's node. The node is not yet dead, but new flows should
   * avoid it.
   */
  readonly suspect?: boolean;
}

/** Assignments and announcements from which the forwarding tables are derived. */
export interface TableSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  /** Endpoints of this node and of all live peers. */
  readonly endpoints: readonly PlacedEndpoint[];
  /** VTEPs of the live peers, each with its traffic counter slot. */
  readonly vteps: readonly (VtepRecord & { readonly slot: number })[];
}

type TableCommand = Extract<
  DataPlaneCommand,
  { kind: 'setNetwork' | 'setEndpoint' | 'setVtep' | 'setService' }
>;

/**
 * Forwarding table entries in the order to apply them, keyed by the object that each entry
 * describes.
 */
export type DesiredTables = ReadonlyMap<string, TableCommand>;

/**
 * Computes the forwarding tables from scratch, excluding switch ports. This is the slow reference
 * implementation.
 */
export function desiredTables(sources: TableSources): DesiredTables {
  const tables = new Map<string, TableCommand>();
  const networks = new Map(sources.networks.map((network) => [network.id, network]));
  for (const network of sources.networks) {
    const command = networkCommand(network);
    tables.set(`network/${command.vni}`, command);
  }
  for (const { address, port, slot } of sources.vteps) {
    tables.set(`vtep/${address}`, { kind: 'setVtep', address, port, slot });
  }
  const isOwn = new Set(
    sources.endpoints.flatMap(({ record, vtep }) =>
      vtep === undefined ? [endpointKey(record.networkId, String(record.address))] : [],
    ),
  );
  for (const { record, vtep } of sources.endpoints) {
    const network = networks.get(record.networkId);
    if (network === undefined || vtep === undefined) continue;
    if (isOwn.has(endpointKey(record.networkId, String(record.address)))) continue;
    const { address, address6, mac } = record;
    tables.set(`endpoint/${network.vni}/${address}`, {
      kind: 'setEndpoint',
      vni: network.vni,
      address,
      ...(address6 === undefined ? {} : { address6 }),
      mac,
      vtep: vtep.address,
      serviceId: record.memberOf ?? record.serviceId,
    });
  }
  for (const service of meshServices(sources, networks)) {
    tables.set(`service/${service.scope}/${service.vip}`, { kind: 'setService', service });
  }
  return tables;
}

function networkCommand(network: NetworkAssignment): TableCommand & { kind: 'setNetwork' } {
  const { vni, subnet, gateway, subnet6, gateway6, encrypted, ingress, hostReach } = network;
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
    ...(hostReach === true ? { hostReach } : {}),
  };
}

/** VIP of a service in one scope and address family, with its candidate backends. */
interface Vip {
  readonly scope: number;
  readonly vip: string;
  readonly gateway: string;
  readonly placed: readonly PlacedEndpoint[];
}

/** Returns one load-balanced service per VIP. A dual-stack service has two VIPs per scope. */
function meshServices(
  sources: TableSources,
  networks: ReadonlyMap<string, NetworkAssignment>,
): MeshService[] {
  const byService = Map.groupBy(sources.endpoints, ({ record }) => record.serviceId);
  return sources.services.flatMap((service) => {
    const placed = byService.get(service.id) ?? [];
    const vips = [
      ...internalVips(service, placed, networks),
      ...ingressVips(service, placed, networks),
    ];
    return vips.map((vip) => meshService(vip, networks));
  });
}

function internalVips(
  service: ServiceAssignment,
  placed: readonly PlacedEndpoint[],
  networks: ReadonlyMap<string, NetworkAssignment>,
): Vip[] {
  return service.vips.flatMap(({ networkId, address, address6 }): Vip[] => {
    const network = networks.get(networkId);
    if (network === undefined) return [];
    const { vni: scope, gateway, gateway6 } = network;
    const here = placed.filter(({ record }) => record.networkId === networkId);
    const vips: Vip[] = [{ scope, vip: address, gateway, placed: here }];
    if (address6 === undefined || gateway6 === undefined) return vips;
    return [...vips, { scope, vip: address6, gateway: gateway6, placed: here }];
  });
}

function ingressVips(
  { ingressVip, ingressVip6 }: ServiceAssignment,
  all: readonly PlacedEndpoint[],
  networks: ReadonlyMap<string, NetworkAssignment>,
): Vip[] {
  if (ingressVip === undefined) return [];
  const ingress = [...networks.values()].find((network) => network.ingress);
  const placed = all.filter(({ record }) => record.primary);
  const scope = HOST_SCOPE;
  const vips: Vip[] = [{ scope, vip: ingressVip, gateway: ingress?.gateway ?? '0.0.0.0', placed }];
  if (ingressVip6 === undefined) return vips;
  return [...vips, { scope, vip: ingressVip6, gateway: ingress?.gateway6 ?? '::', placed }];
}

function meshService(
  { scope, vip, gateway, placed }: Vip,
  networks: ReadonlyMap<string, NetworkAssignment>,
): MeshService {
  const isTrusted = ({ record, suspect }: PlacedEndpoint): boolean =>
    record.state === 'active' && suspect !== true;
  const address = parseIp(vip);
  // Every node must build the same Maglev table, so the backends need a deterministic order.
  const rank = ({ record }: PlacedEndpoint): string =>
    `${record.taskId} ${formatIp(addressLike(address, record) ?? 0)}`;
  const sorted = placed
    .filter(({ record }) => addressLike(address, record) !== undefined)
    .sort((a, b) => (rank(a) < rank(b) ? -1 : 1));
  const reachable = sorted.filter(
    ({ record }, index) => record.taskId !== sorted[index + 1]?.record.taskId,
  );
  // If all active backends are suspect, this node is probably the isolated one, so they stay
  // eligible. Endpoints with weight 0 do not influence this choice.
  const weighted = reachable.filter(({ record }) => record.weight !== 0);
  const someTrusted = weighted.some(isTrusted);
  const someActive = weighted.some(({ record }) => record.state === 'active');
  const backends = reachable.flatMap((endpoint) => {
    const { networkId, taskId, state, weight = 1 } = endpoint.record;
    const network = networks.get(networkId);
    const own = addressLike(address, endpoint.record);
    if (network === undefined || own === undefined || state === 'warm') return [];
    const isEligible = someTrusted ? isTrusted(endpoint) : someActive && state === 'active';
    const meshState = isEligible ? ('active' as const) : ('draining' as const);
    return [{ id: taskId, address: own, scope: network.vni, weight, state: meshState }];
  });
  return { scope, vip: address, gateway: parseIp(gateway), backends };
}

/**
 * Returns an endpoint's address in the same family as `ip`, or undefined if the endpoint has none.
 */
function addressLike(ip: Ip, { address, address6 }: EndpointRecord): Ip | undefined {
  return isIpv6(ip) ? address6 : address;
}

/**
 * Returns the commands that turn the `applied` tables into the `desired` tables. A network is added
 * before its contents, and removed after them.
 */
export function tableChanges(applied: DesiredTables, desired: DesiredTables): DataPlaneCommand[] {
  const gone = [...applied].filter(([key]) => !desired.has(key)).map(([, command]) => command);
  const changed = [...desired]
    .filter(([key, command]) => JSON.stringify(applied.get(key)) !== JSON.stringify(command))
    .map(([, command]) => command);
  return [...gone.reverse().map(removalOf), ...changed];
}

function removalOf(command: TableCommand): DataPlaneCommand {
  switch (command.kind) {
    case 'setNetwork':
      return { kind: 'removeNetwork', vni: command.vni };
    case 'setVtep':
      return { kind: 'removeVtep', address: command.address };
    case 'setEndpoint': {
      const { vni, address, vtep } = command;
      return { kind: 'removeEndpoint', vni, address, vtep };
    }
    case 'setService': {
      const { scope, vip } = command.service;
      return { kind: 'removeService', scope, vip };
    }
  }
}
