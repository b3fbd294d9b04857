import { formatCidr, type Ipv4Cidr, parseCidr } from './address.ts';
import {
  formatIp,
  type Ip,
  type Ipv6,
  ipv6Bits,
  ipv6OfWords,
  isIpv6,
  parseIp,
  parseIpv6,
} from './ip.ts';

/** IPv6 subnet. The host bits of `address` are zero. */
export interface Ipv6Cidr {
  readonly address: Ipv6;
  /** Prefix length in bits, 0 to 128. */
  readonly prefix: number;
}

/** IPv4 or IPv6 subnet. Its arithmetic uses bigints, which are too slow for the packet path. */
export type IpCidr = Ipv4Cidr | Ipv6Cidr;

export function isIpv6Cidr(cidr: IpCidr): cidr is Ipv6Cidr {
  return isIpv6(cidr.address);
}

export function isSameFamily(a: Ip, b: Ip): boolean {
  return isIpv6(a) === isIpv6(b);
}

/** Returns the size of `ip` in bits: 32 for IPv4, 128 for IPv6. */
export function widthOf(ip: Ip): 32 | 128 {
  return isIpv6(ip) ? 128 : 32;
}

/** Converts `ip` to an unsigned integer whose most significant byte is the first octet. */
export function ipBits(ip: Ip): bigint {
  return isIpv6(ip) ? ipv6Bits(ip) : BigInt(ip);
}

/** Converts an integer to an address in the family of `like`, or throws a RangeError. */
export function ipOfBits<Family extends Ip>(bits: bigint, like: Family): Family;
export function ipOfBits(bits: bigint, like: Ip): Ip {
  if (bits < 0n || bits >> BigInt(widthOf(like)) !== 0n) {
    throw new RangeError(`Cannot make an address of ${bits}: expected ${widthOf(like)} bits`);
  }
  if (!isIpv6(like)) return Number(bits);
  return ipv6OfWords([96n, 64n, 32n, 0n].map((shift) => Number((bits >> shift) & 0xffff_ffffn)));
}

/** Builds a subnet from an integer base address, in the family of `like`. */
export function cidrOfBits(bits: bigint, prefix: number, like: IpCidr): IpCidr {
  return isIpv6Cidr(like)
    ? { address: ipOfBits(bits, like.address), prefix }
    : { address: ipOfBits(bits, like.address), prefix };
}

/** Returns the subnet of length `prefix` that contains `ip`. */
export function cidrAround(ip: Ip, prefix: number): IpCidr {
  const like = isIpv6(ip) ? { address: ip, prefix } : { address: ip, prefix };
  const hostBits = BigInt(hostBitsOf(like));
  return cidrOfBits((ipBits(ip) >> hostBits) << hostBits, prefix, like);
}

/** Returns the subnet that contains only `ip`. */
export function cidrOfOne(ip: Ip): IpCidr {
  return cidrAround(ip, widthOf(ip));
}

/** Parses a subnet, or an address as the subnet of only that address. Throws a `RangeError`. */
export function parseCidrOrIp(text: string): IpCidr {
  return text.includes('/') ? parseIpCidr(text) : cidrOfOne(parseIp(text));
}

export function hostBitsOf(cidr: IpCidr): number {
  return widthOf(cidr.address) - cidr.prefix;
}

/** Returns the highest address of `cidr` as an integer. */
export function lastBitsOf(cidr: IpCidr): bigint {
  return ipBits(cidr.address) + (1n << BigInt(hostBitsOf(cidr))) - 1n;
}

/** Parses `fd00:1::/64`. Throws a RangeError if `text` is malformed or has host bits set. */
export function parseIpv6Cidr(text: string): Ipv6Cidr {
  const [addressText = '', prefixText = '', ...rest] = text.split('/');
  const prefix = /^\d{1,3}$/.test(prefixText) && rest.length === 0 ? Number(prefixText) : -1;
  if (prefix < 0 || prefix > 128) {
    throw new RangeError(
      `Cannot read ${JSON.stringify(text)} as a subnet: expected an IPv6 address and /n with n in [0, 128]`,
    );
  }
  const address = parseIpv6(addressText);
  const hostBits = BigInt(128 - prefix);
  const bits = ipBits(address);
  const networkBits = (bits >> hostBits) << hostBits;
  if (networkBits !== bits) {
    const network = ipOfBits(networkBits, address);
    throw new RangeError(
      `Cannot use ${text} as a subnet: host bits are set, did you mean ${network}/${prefix}?`,
    );
  }
  return { address, prefix };
}

/** @throws {RangeError} if `text` is malformed or has host bits set */
export function parseIpCidr(text: string): IpCidr {
  return text.includes(':') ? parseIpv6Cidr(text) : parseCidr(text);
}

/** Formats a subnet, such as `10.0.0.0/24` or `fd00:1::/64`. */
export function formatIpCidr(cidr: IpCidr): string {
  return isIpv6Cidr(cidr) ? `${formatIp(cidr.address)}/${cidr.prefix}` : formatCidr(cidr);
}

/** Checks whether the subnet `cidr` contains `ip`. Returns false if their families differ. */
export function ipCidrContains(cidr: IpCidr, ip: Ip): boolean {
  if (!isSameFamily(cidr.address, ip)) return false;
  const hostBits = BigInt(hostBitsOf(cidr));
  return ipBits(ip) >> hostBits === ipBits(cidr.address) >> hostBits;
}

/** Checks whether two subnets share an address. Returns false if their families differ. */
export function ipCidrsOverlap(a: IpCidr, b: IpCidr): boolean {
  return a.prefix <= b.prefix ? ipCidrContains(a, b.address) : ipCidrContains(b, a.address);
}

/** Orders subnets: IPv4 before IPv6, then by address. */
export function compareIpCidrs(a: IpCidr, b: IpCidr): number {
  if (!isSameFamily(a.address, b.address)) return isIpv6Cidr(a) ? 1 : -1;
  const [left, right] = [ipBits(a.address), ipBits(b.address)];
  return left < right ? -1 : left > right ? 1 : 0;
}

/**
 * Checks whether `ip` stands for a whole subnet: as its network or broadcast address, or as its
 * Subnet-Router anycast address. Point-to-point subnets have none (RFC 3021, RFC 6164).
 */
export function isSubnetBound(cidr: IpCidr, ip: Ip): boolean {
  if (hostBitsOf(cidr) < 2) return false;
  return (
    ip === cidr.address || (!isIpv6(ip) && !isIpv6Cidr(cidr) && ipBits(ip) === lastBitsOf(cidr))
  );
}

/** Checks whether an address is `0.0.0.0` or `::`. */
export function isUnspecified(ip: Ip): boolean {
  return ipBits(ip) === 0n;
}

/** IPv4 ranges that the internet does not route (RFC 1918, RFC 6598). */
const PRIVATE_RANGES = ['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10'].map(
  parseIpCidr,
);

/** Checks for {@link PRIVATE_RANGES}, and for a unique local address (RFC 4193). */
export function isPrivate(address: Ip): boolean {
  if (isIpv6(address)) return /^f[cd]\w\w:/.test(address);
  return PRIVATE_RANGES.some((range) => ipCidrContains(range, address));
}
