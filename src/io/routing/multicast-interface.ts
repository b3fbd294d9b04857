import { parseMac } from '../../core/net/address.ts';
import { linkLocalOf } from '../../core/net/address-words.ts';
import { parseIpCidr } from '../../core/net/cidr.ts';
import { replaceAddress } from './link-addresses.ts';
import { requireLink } from './links.ts';
import { LOCAL_TABLE, MAIN_TABLE, replaceRoute } from './route-changes.ts';

const GROUPS = parseIpCidr('224.0.0.0/4');
const GROUPS6 = parseIpCidr('ff00::/8');
/** Maximum metric of a route for groups. The kernel gives each interface an IPv6 one with 256. */
const METRIC_MAX = 255;

/**
 * Prepares an endpoint's interface on a network with multicast. Idempotent.
 *
 * A socket that names no interface then uses the first such interface, instead of the default route.
 * The link-local address is the one that source validation accepts. Without that address, the
 * endpoint could not answer the link-local addresses from which others send to link-local groups.
 *
 * @throws {Error} if the interface is missing or down
 */
export async function setUpMulticast(
  netnsPath: string,
  name: string,
  hasIpv6: boolean,
): Promise<void> {
  const { index, mac } = await requireLink(name, netnsPath);
  const metric = Math.min(METRIC_MAX, 1 + Number(/\d+$/.exec(name)?.[0] ?? 0));
  await replaceRoute({ subnet: GROUPS, table: MAIN_TABLE, index, metric }, netnsPath);
  if (!hasIpv6) return;
  const address = linkLocalOf(parseMac(mac)).toIp();
  await replaceAddress({ index, address, prefix: 64 }, netnsPath);
  const route = { type: 'multicast', subnet: GROUPS6, table: LOCAL_TABLE, index, metric } as const;
  await replaceRoute(route, netnsPath);
}
