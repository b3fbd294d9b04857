// Finds the things outside weft that an overlay's subnet would take from this host.

import {
  cidrOfOne,
  formatIpCidr,
  type IpCidr,
  ipCidrContains,
  ipCidrsOverlap,
} from '../../core/net/cidr.ts';
import {
  formatIp,
  type Ip,
  isIpAddress,
  isIpv6,
  parseIp,
  splitHostPort,
} from '../../core/net/ip.ts';
import type { RouteState, RoutingState } from '../../io/routing/routing-state.ts';
import { isDefaultRoute } from '../../ipam/address-space.ts';
import { MANAGER_PORT } from '../../protocol/manager-port.ts';
import type { AssignmentSet } from '../../protocol/session-protocol.ts';

/** Network that this host's programs cannot reach, because the host needs a part of its subnet. */
export interface NetworkConflict {
  readonly network: string;
  readonly subnet: string;
  /** Conflicting interface, route or address, such as `eth0` or `10.0.0.0/8 via 192.168.1.1`. */
  readonly holder: string;
  /** True if this host's tasks can still use the network's DNS server. */
  readonly hasNames: boolean;
  /** This node's own address on the ingress network, if another machine may have that address. */
  readonly takenAddress?: string;
}

/** Address that this host must reach outside the overlay, even through a default route. */
export interface NeededAddress {
  readonly address: Ip;
  /** Description such as `the resolver 10.0.0.2`. */
  readonly holder: string;
}

/** Interfaces, routes and needed addresses of this host. */
export interface Holders {
  /** Describes the first holder of a part of `subnet`. */
  overlapping(subnet: IpCidr): string | undefined;
  /** Checks whether an address is needed or on one of the host's links, so weft must not take it. */
  has(address: Ip): boolean;
}

/** Lists nodes, managers and the host's resolvers, except resolvers at a VIP or a gateway. */
export function neededAddresses(
  {
    nodes,
    managers,
    networks,
    services,
  }: Pick<AssignmentSet, 'nodes' | 'managers' | 'networks' | 'services'>,
  resolvers: readonly string[],
): NeededAddress[] {
  const isInCluster = (resolver: string): boolean =>
    networks.some(({ gateway, ingress }) => gateway === resolver && !ingress) ||
    services.some(({ vips }) => vips.some(({ address }) => address === resolver));
  const named = (kind: string, texts: readonly string[]): NeededAddress[] =>
    texts
      .filter(isIpAddress)
      .map((text) => ({ address: parseIp(text), holder: `${kind} ${text}` }));
  return [
    ...named(
      'the node at',
      nodes.map(({ address }) => address),
    ),
    ...named(
      'the manager at',
      managers.map((one) => splitHostPort(one, MANAGER_PORT).host),
    ),
    ...named(
      'the resolver',
      resolvers.filter((one) => !isInCluster(one)),
    ),
  ];
}

/** @param state - Routing state without weft's own entries. */
export function holdersOf(state: RoutingState, needed: readonly NeededAddress[]): Holders {
  const hops = new Set(state.routes.flatMap(({ via }) => via ?? []));
  const gateways = Array.from(hops, (address) => ({
    address,
    holder: `the gateway ${formatIp(address)}`,
  }));
  const near = [
    ...state.addresses.map(({ subnet, device }) => ({ subnet, holder: device })),
    ...[...needed, ...gateways].map(({ address, holder }) => ({
      subnet: cidrOfOne(address),
      holder,
    })),
  ];
  // A table behind a rule with a selector serves other traffic than the host's new connections.
  const tables = new Set(
    state.rules
      .filter(({ from, mark, input = 'lo' }) => !from && !mark && input === 'lo')
      .map(({ table }) => table),
  );
  const routes = state.routes.filter((one) => tables.has(one.table) && !isDefaultRoute(one.subnet));
  return {
    overlapping(subnet) {
      const overlaps = (one: { subnet: IpCidr }): boolean => ipCidrsOverlap(one.subnet, subnet);
      const route = routes.find(overlaps);
      return near.find(overlaps)?.holder ?? (route && describeRoute(route));
    },
    has: (address) => near.some(({ subnet }) => ipCidrContains(subnet, address)),
  };
}

/** Returns a cheap test that passes at least every overlap. A host may have a million routes. */
export function mayOverlap(subnets: readonly IpCidr[]): (other: IpCidr) => boolean {
  const blockOf = ({ address }: IpCidr): string | number =>
    isIpv6(address) ? address.slice(0, address.indexOf(':')) : address >>> 16;
  const isWide = ({ prefix }: IpCidr): boolean => prefix < 16;
  const wide = subnets.filter(isWide);
  const blocks = new Set(subnets.map(blockOf));
  return (other) =>
    isWide(other) || blocks.has(blockOf(other)) || wide.some((one) => ipCidrsOverlap(one, other));
}

function describeRoute({ subnet, via, device }: RouteState): string {
  const way = via === undefined ? '' : ` via ${formatIp(via)}`;
  return `${formatIpCidr(subnet)}${way}${device === undefined ? '' : ` dev ${device}`}`;
}
