import { parseCidr } from '../../../src/core/net/address.ts';
import { parseIpv6Cidr } from '../../../src/core/net/cidr.ts';
import { formatIp, parseIp } from '../../../src/core/net/ip.ts';
import type { ZoneEndpoint, ZoneNetwork, ZoneNode } from '../../../src/dns/zone.ts';
import {
  type EndpointRecord,
  readEndpointRecord,
  readVtepRecord,
  VTEP_KEY,
} from '../../../src/node/gossip/announcements.ts';
import type { VisibleEntry } from '../../../src/node/gossip/endpoint-index.ts';
import type {
  NetworkAssignment,
  ServiceAssignment,
} from '../../../src/protocol/session-protocol.ts';

/** Assignments and announcements from which the DNS zones are derived. */
export interface SlowSources {
  readonly networks: readonly NetworkAssignment[];
  readonly services: readonly ServiceAssignment[];
  /** Entries of the endpoint table, sorted by node and key. */
  readonly entries: readonly VisibleEntry[];
  readonly self: string;
  readonly suspects: ReadonlySet<string>;
}

interface Placed {
  readonly node: string;
  readonly record: EndpointRecord;
}

/**
 * Computes the zones of all networks from scratch, keyed by network id. This is the slow reference
 * implementation.
 */
export function slowZones(sources: SlowSources): Map<string, ZoneNetwork> {
  const placed = holders(sources);
  return new Map(
    sources.networks.map((network) => [network.id, slowNetwork(network, sources, placed)]),
  );
}

/** Computes the nodes' DNS names and addresses from scratch, sorted by name. */
export function slowNodes({ entries }: SlowSources): ZoneNode[] {
  const vteps = entries.flatMap(({ key, value }) => {
    const vtep = key === VTEP_KEY ? readVtepRecord(value) : undefined;
    return vtep?.hostname === undefined ? [] : [{ ...vtep, name: vtep.hostname.toLowerCase() }];
  });
  const names = [...new Set(vteps.map(({ name }) => name))].sort();
  return names.map((hostname) => {
    const texts = vteps.flatMap(({ name, address }) =>
      name === hostname ? [formatIp(address)] : [],
    );
    return { hostname, addresses: [...new Set(texts)].sort().map(parseIp) };
  });
}

/**
 * Returns the endpoint that holds each address on each network. This node's endpoint wins, and
 * otherwise the last reachable endpoint.
 */
function holders({ entries, self }: SlowSources): Placed[] {
  const reachable = new Set([self]);
  for (const { node, key, value } of entries) {
    if (key === VTEP_KEY && readVtepRecord(value) !== undefined) reachable.add(node);
  }
  const holding = new Map<string, Placed>();
  for (const { node, key, value } of entries) {
    const record = key === VTEP_KEY ? undefined : readEndpointRecord(value);
    if (record === undefined || !reachable.has(node)) continue;
    const place = `${record.networkId}/${record.address}`;
    if (holding.get(place)?.node === self && node !== self) continue;
    holding.set(place, { node, record });
  }
  return [...holding.values()];
}

function slowNetwork(
  network: NetworkAssignment,
  { services, suspects }: SlowSources,
  placed: readonly Placed[],
): ZoneNetwork {
  const { id, name, subnet, subnet6, ingress } = network;
  const identity = {
    id,
    name,
    subnet: parseCidr(subnet),
    ...(subnet6 === undefined ? {} : { subnet6: parseIpv6Cidr(subnet6) }),
  };
  if (ingress) return { ...identity, services: [], endpoints: [] };
  const here = placed.filter(({ record }) => record.networkId === id);
  const isHere = ({ vips, names = [] }: ServiceAssignment): boolean =>
    [...vips, ...names].some(({ networkId }) => networkId === id);
  const known = services.filter(isHere).toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const of = (serviceId: string) => here.filter(({ record }) => record.serviceId === serviceId);
  const looseIds = new Set(here.map(({ record }) => record.serviceId));
  for (const service of known) looseIds.delete(service.id);
  return {
    ...identity,
    services: known.map((service) => {
      const vip = service.vips.find(({ networkId }) => networkId === id);
      const texts = vip === undefined ? [] : [vip.address, vip.address6].filter(Boolean);
      return {
        name: service.name,
        aliases: service.names?.find(({ networkId }) => networkId === id)?.aliases ?? [],
        vips: texts.map((text) => parseIp(text ?? '')),
        ports: service.ports.map(({ protocol, targetPort: port }) => ({ protocol, port })),
        endpoints: slowEndpoints(of(service.id), suspects),
      };
    }),
    endpoints: [...looseIds].sort().flatMap((serviceId) =>
      serviceId === ''
        ? of('')
            .flatMap((one) => slowEndpoints([one], suspects))
            .sort(byAddress)
        : slowEndpoints(of(serviceId), suspects),
    ),
  };
}

function slowEndpoints(placed: readonly Placed[], suspects: ReadonlySet<string>): ZoneEndpoint[] {
  const able = placed.filter(({ record }) => record.weight !== 0);
  const active = able.filter(({ record }) => record.state === 'active');
  const trusted = active.filter(({ node }) => !suspects.has(node));
  const reserve = able.filter(({ record }) => record.state === 'draining' && record.reserve);
  const eligible = [trusted, active, reserve].find((some) => some.length > 0) ?? [];
  return placed
    .map((one) => {
      const { names = [], address, address6 } = one.record;
      return {
        names,
        addresses: address6 === undefined ? [address] : [address, address6],
        serves: eligible.includes(one),
        ...(one.record.state === 'warm' && { isStarting: true as const }),
      };
    })
    .sort(byAddress);
}

function byAddress(a: ZoneEndpoint, b: ZoneEndpoint): number {
  return Number(a.addresses[0]) - Number(b.addresses[0]);
}
