import { cidrContains, type Ipv4, type Ipv4Cidr, parseCidr } from '../core/net/address.ts';
import {
  formatIpCidr,
  hostBitsOf,
  type IpCidr,
  type Ipv6Cidr,
  ipCidrsOverlap,
  parseIpCidr,
  parseIpv6Cidr,
} from '../core/net/cidr.ts';
import { IpamError } from './ipam-error.ts';

/** Minimum number of host bits in a subnet, enough for a gateway and one host. */
const HOST_BITS_MIN = 2;

/**
 * CIDR blocks that a network's subnet must not overlap (RFC 6890, RFC 1112 for multicast and class
 * E, RFC 4291 section 2.4). Link-local addresses are unusable because they are unique only per
 * link.
 */
const UNUSABLE_BLOCKS: readonly (readonly [block: IpCidr, use: string])[] = [
  [parseCidr('0.0.0.0/8'), 'this network'],
  [parseCidr('127.0.0.0/8'), 'loopback'],
  [parseCidr('224.0.0.0/4'), 'multicast'],
  [parseCidr('240.0.0.0/4'), 'reserved'],
  [parseIpv6Cidr('::/8'), 'loopback and reserved'],
  [parseIpv6Cidr('fe80::/10'), 'link-local'],
  [parseIpv6Cidr('ff00::/8'), 'multicast'],
];

/**
 * Parses and validates the IPv4 or IPv6 subnet of a network.
 *
 * @param text - CIDR notation with all host bits zero, such as `10.0.1.0/24` or `fd00:1::/64`.
 * @throws {IpamError} SUBNET_INVALID if the subnet is malformed, has fewer than two host bits, or
 *   is not unicast
 */
export function parseSubnet(text: string): IpCidr {
  return parseUsable(parseIpCidr, text);
}

/** @throws {IpamError} SUBNET_INVALID if the subnet is malformed, too small or not unicast */
export function parseIpv4Subnet(text: string): Ipv4Cidr {
  return parseUsable(parseCidr, text);
}

/** @throws {IpamError} SUBNET_INVALID if the subnet is malformed, too small or not unicast */
export function parseIpv6Subnet(text: string): Ipv6Cidr {
  return parseUsable(parseIpv6Cidr, text);
}

function parseUsable<Cidr extends IpCidr>(parse: (text: string) => Cidr, text: string): Cidr {
  const refuse: Refuse = (reason, options) =>
    new IpamError({ code: 'SUBNET_INVALID', subnet: text, reason }, options);
  const subnet = parseOrRefuse(parse, text, refuse);
  const hostBits = hostBitsOf(subnet);
  if (hostBits < HOST_BITS_MIN) {
    const prefixMax = subnet.prefix + hostBits - HOST_BITS_MIN;
    throw refuse(`it has no room for a gateway and a host, expected /${prefixMax} or larger`);
  }
  for (const [block, use] of UNUSABLE_BLOCKS) {
    if (ipCidrsOverlap(subnet, block)) {
      throw refuse(`it overlaps ${formatIpCidr(block)} (${use}), expected unicast addresses`);
    }
  }
  return subnet;
}

/** Returns the highest address of `cidr`, which for a subnet is the broadcast address. */
export function lastAddress(cidr: Ipv4Cidr): Ipv4 {
  return cidr.address + 2 ** (32 - cidr.prefix) - 1;
}

/** Checks whether `address` is in `subnet` and is neither its network nor its broadcast address. */
export function isHostAddress(subnet: Ipv4Cidr, address: Ipv4): boolean {
  return (
    cidrContains(subnet, address) && address !== subnet.address && address !== lastAddress(subnet)
  );
}

/** Function that creates an IPAM error from the reason why an address or subnet is invalid. */
export type Refuse = (reason: string, options?: ErrorOptions) => IpamError;

/** Parses a user's address or subnet. Throws the error from `refuse` if it is malformed. */
export function parseOrRefuse<T>(parse: (text: string) => T, text: string, refuse: Refuse): T {
  try {
    return parse(text);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    // The IpamError quotes the input itself, so keep only the reason from the parser's message.
    const reason = error.message.slice(error.message.lastIndexOf(': ') + 2);
    throw refuse(reason, { cause: error });
  }
}
