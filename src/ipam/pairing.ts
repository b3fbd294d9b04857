import { formatCidr, type Ipv4, type Ipv4Cidr } from '../core/net/address.ts';
import {
  formatIpCidr,
  hostBitsOf,
  type Ipv6Cidr,
  ipBits,
  ipCidrContains,
  ipOfBits,
  parseIpv6Cidr,
} from '../core/net/cidr.ts';
import { type Ipv6, parseIpv6 } from '../core/net/ip.ts';
import { IpamError } from './ipam-error.ts';
import {
  isHostAddress,
  lastAddress,
  parseIpv6Subnet,
  parseOrRefuse,
  type Refuse,
} from './subnet.ts';

/**
 * Mapping from the IPv4 addresses of a dual-stack network to its IPv6 addresses. The n-th address
 * of the IPv4 subnet is paired with the n-th address of the IPv6 range. IPv6 therefore needs no
 * allocator of its own.
 *
 * This type is an alias, not an interface, so that it is assignable to `Json`.
 */
export type Ipv6Pairing = {
  /** IPv6 subnet, such as `fd00:1::/64`. */
  readonly subnet: string;
  readonly gateway: string;
  /** Part of the subnet that supplies endpoint addresses. At least as large as the IPv4 subnet. */
  readonly ipRange: string;
};

/** IPv6 configuration of a network, with the same fields as the IPv4 configuration. */
export interface Ipv6Config {
  readonly subnet: string;
  /** Gateway address. Defaults to the subnet's first host address. */
  readonly gateway?: string;
  /** Range for endpoint addresses. Defaults to the whole subnet. */
  readonly ipRange?: string;
  /** Addresses reserved for other devices on the network, by name. */
  readonly auxAddresses?: Readonly<Record<string, string>>;
}

/**
 * Validates the IPv6 configuration of a network and creates its mapping from IPv4 to IPv6
 * addresses.
 *
 * @param subnet - The network's IPv4 subnet.
 * @returns the mapping, and the reserved gateway and auxiliary addresses
 * @throws {IpamError} SUBNET_INVALID, GATEWAY_INVALID, IP_RANGE_INVALID or AUX_ADDRESS_INVALID if
 *   the corresponding setting is invalid
 */
export function createPairing(
  config: Ipv6Config,
  subnet: Ipv4Cidr,
): { readonly pairing: Ipv6Pairing; readonly reserved: readonly Ipv6[] } {
  const cidr = parseIpv6Subnet(config.subnet);
  requireRoom(cidr, subnet, (reason) => {
    return new IpamError({ code: 'SUBNET_INVALID', subnet: config.subnet, reason });
  });
  const ipRange = config.ipRange === undefined ? cidr : parseRange(config.ipRange, cidr, subnet);
  const gateway = parseGateway(config.gateway, cidr);
  const reserved = new Map<Ipv6, string>([[gateway, 'the gateway']]);
  for (const [name, text] of Object.entries(config.auxAddresses ?? {})) {
    const refuse: Refuse = (reason, options) =>
      new IpamError({ code: 'AUX_ADDRESS_INVALID', name, address: text, reason }, options);
    const address = parseHost(text, cidr, refuse);
    const holder = reserved.get(address);
    if (holder !== undefined) throw refuse(`${holder} has it`);
    reserved.set(address, `auxiliary address ${JSON.stringify(name)}`);
  }
  return {
    pairing: { subnet: formatIpCidr(cidr), gateway, ipRange: formatIpCidr(ipRange) },
    reserved: [...reserved.keys()],
  };
}

/** Returns the IPv6 address that a dual-stack network assigns together with `address`. */
export function pairedAddress(pairing: Ipv6Pairing, subnet: Ipv4Cidr, address: Ipv4): Ipv6 {
  const { address: first } = parseIpv6Cidr(pairing.ipRange);
  return ipOfBits(ipBits(first) + BigInt(address - subnet.address), first);
}

/** Returns the IPv4 address, if any, that a dual-stack network assigns together with `address`. */
export function pairedIpv4(
  pairing: Ipv6Pairing,
  subnet: Ipv4Cidr,
  address: Ipv6,
): Ipv4 | undefined {
  const number = ipBits(address) - ipBits(parseIpv6Cidr(pairing.ipRange).address);
  const isPaired = number >= 0n && number >> BigInt(hostBitsOf(subnet)) === 0n;
  return isPaired ? subnet.address + Number(number) : undefined;
}

/**
 * Parses a requested IPv6 address and returns its paired IPv4 address.
 *
 * @throws {IpamError} ADDRESS_INVALID without IPv6, or if `text` maps to no IPv4 host address
 */
export function pairedWith(pairing: Ipv6Pairing | undefined, subnet: Ipv4Cidr, text: string): Ipv4 {
  const refuse: Refuse = (reason, options) =>
    new IpamError({ code: 'ADDRESS_INVALID', address: text, reason }, options);
  if (pairing === undefined) throw refuse('the network has no IPv6');
  const address = pairedIpv4(pairing, subnet, parseOrRefuse(parseIpv6, text, refuse));
  if (address !== undefined && isHostAddress(subnet, address)) return address;
  const first = pairedAddress(pairing, subnet, subnet.address + 1);
  const last = pairedAddress(pairing, subnet, lastAddress(subnet) - 1);
  throw refuse(
    `expected an address paired with a host of ${formatCidr(subnet)}: ${first} to ${last}`,
  );
}

function parseRange(text: string, subnet6: Ipv6Cidr, subnet: Ipv4Cidr): Ipv6Cidr {
  const refuse: Refuse = (reason, options) =>
    new IpamError({ code: 'IP_RANGE_INVALID', ipRange: text, reason }, options);
  const range = parseOrRefuse(parseIpv6Cidr, text, refuse);
  if (range.prefix < subnet6.prefix || !ipCidrContains(subnet6, range.address)) {
    throw refuse(`expected a part of ${formatIpCidr(subnet6)}`);
  }
  requireRoom(range, subnet, refuse);
  return range;
}

function requireRoom(range: Ipv6Cidr, subnet: Ipv4Cidr, refuse: Refuse): void {
  const prefixMax = 128 - hostBitsOf(subnet);
  if (range.prefix <= prefixMax) return;
  throw refuse(
    `it has fewer addresses than ${formatCidr(subnet)}, expected /${prefixMax} or larger`,
  );
}

function parseGateway(text: string | undefined, subnet: Ipv6Cidr): Ipv6 {
  if (text === undefined) return ipOfBits(ipBits(subnet.address) + 1n, subnet.address);
  return parseHost(
    text,
    subnet,
    (reason, options) => new IpamError({ code: 'GATEWAY_INVALID', gateway: text, reason }, options),
  );
}

/** Parses a host address in `subnet`. Rejects the Subnet-Router anycast address (RFC 4291). */
function parseHost(text: string, subnet: Ipv6Cidr, refuse: Refuse): Ipv6 {
  const address = parseOrRefuse(parseIpv6, text, refuse);
  if (!ipCidrContains(subnet, address) || address === subnet.address) {
    throw refuse(`expected a host address of ${formatIpCidr(subnet)}`);
  }
  return address;
}
