import { type Ipv4, parseCidr } from '../../core/address.ts';
import { ipBits, ipOfBits, parseIpv6Cidr } from '../../core/cidr.ts';
import { formatIp, type Ipv6 } from '../../core/ip.ts';
import type { PortAssignment } from '../../manager/protocol/session-protocol.ts';

/** What names a port of this host. */
export type TaskPortName = Pick<PortAssignment, 'protocol' | 'publishedPort'>;

/**
 * Addresses that stand for the ports of this host which lead to one task, one for each: half of them
 * for TCP and half for UDP. They are reserved (RFC 1112, section 4: class E), routed to no one, and seen
 * by nobody but this host's kernel and its agent.
 */
export const HOST_PORT_SUBNET = '240.86.0.0/15';

/** In the host part of an IPv6 address: what networks give out counts up from 0, and is never so high. */
const HOST_PORT_BITS6 = 0xffffn << 48n;
const PORT_BITS = 16;
/** The longest prefix that leaves room for {@link HOST_PORT_BITS6}; the ingress network has just that. */
const PREFIX6_MAX = 64;

/** The address behind a port of this host, whichever task has the port: it is the port's VIP. */
export function taskPortAddress({ protocol, publishedPort }: TaskPortName): Ipv4 {
  const { address } = parseCidr(HOST_PORT_SUBNET);
  const half = protocol === 'tcp' ? 0 : 2 ** PORT_BITS;
  return ipOfBits(BigInt(address + half + publishedPort), address);
}

/**
 * The same of IPv6, on the ingress network, which is routed to the agent.
 *
 * @param subnet6 - The ingress network's.
 * @returns undefined if that is too small, as no cluster's is
 */
export function taskPortAddress6(
  { protocol, publishedPort }: TaskPortName,
  subnet6: string,
): Ipv6 | undefined {
  const { address, prefix } = parseIpv6Cidr(subnet6);
  if (prefix > PREFIX6_MAX) return undefined;
  const half = protocol === 'tcp' ? 0n : 1n << BigInt(PORT_BITS);
  const bits = ipBits(address) + HOST_PORT_BITS6 + half + BigInt(publishedPort);
  return ipOfBits(bits, address);
}

/** Both addresses behind a port of this host, as texts, IPv4 first; `subnet6` absent: that one alone. */
export function taskPortVips(name: TaskPortName, subnet6: string | undefined): readonly string[] {
  const address6 = subnet6 === undefined ? undefined : taskPortAddress6(name, subnet6);
  const address = formatIp(taskPortAddress(name));
  return address6 === undefined ? [address] : [address, address6];
}
