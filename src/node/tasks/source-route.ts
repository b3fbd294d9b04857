import { cidrOfOne, parseIpCidr } from '../../core/net/cidr.ts';
import type { Ip } from '../../core/net/ip.ts';
import { requireLink } from '../../io/routing/links.ts';
import { ignoring } from '../../io/routing/netlink.ts';
import { addRule, defaultVia, familyOf, replaceRoute } from '../../io/routing/route-changes.ts';

/** Default route for packets with one specific source address. */
export interface SourceRoute {
  readonly device: string;
  readonly address: Ip;
  /** Subnet of `address`, such as `10.0.1.0/24`. */
  readonly subnet: string;
  /** Next hop on the link of `device`, in the same family as `address`. */
  readonly gateway: Ip;
  /** Number of the routing table, which must be unique to the interface. */
  readonly table: number;
}

/**
 * Routes packets from an address through the gateway of its own network, regardless of the default
 * route. Replies must leave through the network of their source address. Idempotent.
 */
export async function setSourceRoute(
  netnsPath: string,
  { device, address, subnet, gateway, table }: SourceRoute,
): Promise<void> {
  const { index } = await requireLink(device, netnsPath);
  // An older agent marks a packet through the gateway like that of a client outside the overlay.
  await replaceRoute({ subnet: parseIpCidr(subnet), index, table }, netnsPath);
  await replaceRoute({ ...defaultVia(gateway), index, table }, netnsPath);
  const rule = { family: familyOf(address), from: cidrOfOne(address), table, priority: table };
  await addRule(rule, netnsPath).catch(ignoring('EEXIST'));
}
