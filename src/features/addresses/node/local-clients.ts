import { networkInterfaces } from 'node:os';
import { cidrAround, ipCidrContains } from '../../../core/net/cidr.ts';
import { type Ip, parseIp } from '../../../core/net/ip.ts';
import type { TrackedFlow } from '../../../io/routing/conntrack.ts';

/**
 * Returns a test for connections to floating addresses that pass this host whichever node holds the
 * address. Their clients are the host itself, or on one of its other links, such as a bridge.
 */
export function localClientTest(): (flow: TrackedFlow) => boolean {
  const links = Object.values(networkInterfaces()).map((all = []) =>
    all.map(({ address, cidr }) => {
      const own = parseIp(address);
      return { own, subnet: cidrAround(own, Number(cidr?.split('/')[1] ?? 0)) };
    }),
  );
  const owned = new Set(links.flat().map(({ own }) => own));
  const linkOf = (ip: Ip) =>
    links.find((link) => link.some(({ subnet }) => ipCidrContains(subnet, ip)));
  return ({ original, reply }) => {
    // The replies also go to the host's own address if the host masquerades the client.
    if (owned.has(reply.destination)) return true;
    const link = linkOf(original.source);
    return link !== undefined && link !== linkOf(original.destination);
  };
}
