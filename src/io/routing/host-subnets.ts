// Lists the parts of the address space that this host needs, and that no overlay may take.

import {
  cidrOfOne,
  formatIpCidr,
  type IpCidr,
  ipCidrContains,
  parseIpCidr,
} from '../../core/net/cidr.ts';
import {
  HOST_SUBNETS_MAX,
  type HostSubnet,
  SUMMARY_PREFIX_MAX,
} from '../../core/net/host-subnet.ts';
import { type Ip, isLoopback, parseIp } from '../../core/net/ip.ts';
import { isDefaultRoute } from '../../ipam/address-space.ts';
import { hostResolverAddresses } from '../host-resolvers.ts';
import { type RoutingState, readRoutingState } from './routing-state.ts';

/** Maximum number of routes to read. A host may have a million. */
const ROUTES_MAX = 4_096;
const LINK_LOCAL6 = parseIpCidr('fe80::/10');

/**
 * Reads the connected subnets, gateways, resolvers and routed subnets, in that order. Those of
 * `ownDevice`, weft's host interface, belong to the overlay.
 */
export async function readHostSubnets(ownDevice: string): Promise<readonly HostSubnet[]> {
  let count = 0;
  const keeps = (subnet: IpCidr): boolean => isDefaultRoute(subnet) || ++count <= ROUTES_MAX;
  return hostSubnetsOf(
    await readRoutingState(undefined, keeps),
    hostResolverAddresses(),
    ownDevice,
  );
}

/** Lists at most {@link HOST_SUBNETS_MAX} subnets. Omits a subnet that an earlier one covers. */
export function hostSubnetsOf(
  { addresses, routes }: Pick<RoutingState, 'addresses' | 'routes'>,
  resolvers: readonly string[],
  ownDevice: string,
): HostSubnet[] {
  const single = (holder: string) => (ip: Ip) => ({ subnet: cidrOfOne(ip), holder });
  const foreign = routes.filter(({ device }) => device !== ownDevice);
  const candidates: readonly { subnet: IpCidr; holder: string; isRouted?: true }[] = [
    ...addresses
      .filter(({ device }) => device !== ownDevice)
      .map(({ subnet, device }) => ({ subnet, holder: device })),
    ...[...new Set(foreign.flatMap(({ via }) => via ?? []))].map(single('gateway')),
    ...resolvers.map((text) => parseIp(text.split('%')[0] ?? '')).map(single('resolver')),
    ...foreign
      .toSorted((a, b) => a.subnet.prefix - b.subnet.prefix)
      .map(({ subnet, device = 'a route' }) => ({
        subnet,
        holder: device,
        isRouted: true as const,
      })),
  ];
  const kept: (typeof candidates)[number][] = [];
  for (const one of candidates) {
    const { address, prefix } = one.subnet;
    if (kept.length === HOST_SUBNETS_MAX) break;
    if (isDefaultRoute(one.subnet) || isLoopback(address) || ipCidrContains(LINK_LOCAL6, address))
      continue;
    // A summary route does not hide the subnets within it, because the leader ignores such a route.
    const isCovered = kept.some(
      ({ subnet }) =>
        subnet.prefix > SUMMARY_PREFIX_MAX &&
        subnet.prefix <= prefix &&
        ipCidrContains(subnet, address),
    );
    if (!isCovered) kept.push(one);
  }
  return kept.map(({ subnet, ...rest }) => ({ destination: formatIpCidr(subnet), ...rest }));
}
