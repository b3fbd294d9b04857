import { parseMac } from '../../core/net/address.ts';
import { linkLocalOf } from '../../core/net/address-words.ts';
import { formatIp } from '../../core/net/ip.ts';
import { IpCommand } from './ip-command.ts';

/** Maximum metric of a route for groups. The kernel gives each interface an IPv6 one with 256. */
const METRIC_MAX = 255;

/**
 * Prepares an endpoint's interface on a network with multicast. Idempotent.
 *
 * A socket that names no interface then uses the first such interface, instead of the default route.
 * The link-local address is the one that source validation accepts. Without that address, the
 * endpoint could not answer the link-local addresses from which others send to link-local groups.
 *
 * @param netns - Name or path of the interface's namespace.
 * @throws {CommandError} if the interface is missing or down
 */
export async function setUpMulticast(netns: string, name: string, hasIpv6: boolean): Promise<void> {
  const ip = new IpCommand();
  const metric = Math.min(METRIC_MAX, 1 + Number(/\d+$/.exec(name)?.[0] ?? 0));
  const lines = [`route replace 224.0.0.0/4 dev ${name} metric ${metric}`];
  const links = hasIpv6 ? await ip.interfaces(netns) : [];
  const mac = links.find((link) => link.name === name)?.mac;
  if (mac !== undefined) {
    lines.push(
      `addr replace ${formatIp(linkLocalOf(parseMac(mac)).toIp())}/64 dev ${name} nodad`,
      `route replace multicast ff00::/8 dev ${name} table local metric ${metric}`,
    );
  }
  await ip.batch(netns, lines);
}
