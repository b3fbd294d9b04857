import { type Ipv4, parseCidr } from '../../core/net/address.ts';
import { ipBits, ipOfBits, parseIpv6Cidr } from '../../core/net/cidr.ts';
import { formatIp, type Ipv6 } from '../../core/net/ip.ts';
import type { PortAssignment } from '../../protocol/session-protocol.ts';

/** Protocol and number that identify a port of this host. */
export type TaskPortName = Pick<PortAssignment, 'protocol' | 'publishedPort'>;

/**
 * Subnet of the host-local VIPs through which host-mode published ports reach their tasks, with one
 * address per port number. The lower half is for TCP, and the upper half is for UDP. The range is
 * reserved (class E, RFC 1112, section 4) and never routed. Only this host's kernel and agent see
 * these addresses.
 */
export const TASK_PORT_SUBNET = '240.86.0.0/15';

/**
 * Interface identifier bits that mark the host-local IPv6 VIP of a host-mode published port. IPAM
 * allocates upward from 0 and never reaches this range.
 */
const TASK_PORT_BITS6 = 0xffffn << 48n;
const PORT_BITS = 16;
/**
 * Maximum IPv6 prefix length that leaves room for the VIPs of host-mode ports
 * ({@link TASK_PORT_BITS6}). The ingress network has exactly this length.
 */
const PREFIX6_MAX = 64;

/**
 * Returns the host-local IPv4 VIP through which a host-mode published port reaches its task. The
 * VIP depends only on the protocol and the port number.
 */
export function taskPortAddress({ protocol, publishedPort }: TaskPortName): Ipv4 {
  const { address } = parseCidr(TASK_PORT_SUBNET);
  const half = protocol === 'tcp' ? 0 : 2 ** PORT_BITS;
  return ipOfBits(BigInt(address + half + publishedPort), address);
}

/**
 * Returns the host-local IPv6 VIP through which a host-mode published port reaches its task. The
 * VIP is on the ingress network, which the host routes to the agent.
 *
 * @param subnet6 - IPv6 subnet of the ingress network.
 * @returns undefined if the subnet is too small, which never happens in a real cluster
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

/**
 * Returns the host-local VIPs of a host-mode published port as text, IPv4 first. Returns only the
 * IPv4 VIP if `subnet6` is undefined.
 */
export function taskPortVips(name: TaskPortName, subnet6: string | undefined): readonly string[] {
  const address6 = subnet6 === undefined ? undefined : taskPortAddress6(name, subnet6);
  const address = formatIp(taskPortAddress(name));
  return address6 === undefined ? [address] : [address, address6];
}
