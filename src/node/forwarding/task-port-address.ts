import { type Ipv4, parseCidr } from '../../core/net/address.ts';
import { ipBits, ipOfBits, parseIpv6Cidr } from '../../core/net/cidr.ts';
import { formatIp, type Ipv6 } from '../../core/net/ip.ts';
import type { PortAssignment } from '../../protocol/session-protocol.ts';

/** Protocol and number that identify a port of this host. */
export type TaskPortName = Pick<PortAssignment, 'protocol' | 'publishedPort'>;

/**
 * Host-local VIPs of host-mode ports, one per port: TCP in the lower half, UDP in the upper. The
 * range is reserved (class E, RFC 1112, section 4), and only this host sees it.
 */
export const TASK_PORT_SUBNET = '240.86.0.0/15';

/** Bits that mark a host-mode port's IPv6 VIP. IPAM allocates from 0 and never reaches them. */
const TASK_PORT_BITS6 = 0xffffn << 48n;
const PORT_BITS = 16;
/** Maximum prefix length that leaves room for those VIPs. The ingress network has exactly it. */
const PREFIX6_MAX = 64;

/** Returns the host-local VIP of a host-mode port. */
export function taskPortAddress({ protocol, publishedPort }: TaskPortName): Ipv4 {
  const { address } = parseCidr(TASK_PORT_SUBNET);
  const half = protocol === 'tcp' ? 0 : 2 ** PORT_BITS;
  return ipOfBits(BigInt(address + half + publishedPort), address);
}

/**
 * Returns the host-local IPv6 VIP of a host-mode port, in the ingress network's `subnet6`.
 * Undefined if that subnet is too small, which never happens in a real cluster.
 */
export function taskPortAddress6(
  { protocol, publishedPort }: TaskPortName,
  subnet6: string,
): Ipv6 | undefined {
  const { address, prefix } = parseIpv6Cidr(subnet6);
  if (prefix > PREFIX6_MAX) return undefined;
  const half = protocol === 'tcp' ? 0n : 1n << BigInt(PORT_BITS);
  const bits = ipBits(address) + TASK_PORT_BITS6 + half + BigInt(publishedPort);
  return ipOfBits(bits, address);
}

/** Returns the host-local VIPs as text, IPv4 first, and IPv6 only with `subnet6`. */
export function taskPortVips(name: TaskPortName, subnet6: string | undefined): readonly string[] {
  const address6 = subnet6 === undefined ? undefined : taskPortAddress6(name, subnet6);
  const address = formatIp(taskPortAddress(name));
  return address6 === undefined ? [address] : [address, address6];
}
