import { ipBits, ipOfBits, parseIpCidr } from '../../../core/net/cidr.ts';
import { formatIp, parseIp } from '../../../core/net/ip.ts';

/** Returns an address without its optional prefix length. */
export function addressOf(text: string): string {
  return text.split('/')[0] ?? '';
}

/** Returns the prefix length with its slash, such as `/24`, or else an empty string. */
export function prefixOf(text: string): string {
  const slash = text.indexOf('/');
  return slash < 0 ? '' : text.slice(slash);
}

/** Compares two addresses or CIDR strings, ignoring differences in IPv6 notation. */
export function isSame(a: string, b: string): boolean {
  return a === b || canonical(a) === canonical(b);
}

function canonical(text: string): string {
  return formatIp(parseIp(addressOf(text))) + prefixOf(text);
}

/** Returns the first host address of a subnet, which is the default gateway address. */
export function firstAddressOf(subnet: string): string {
  const { address } = parseIpCidr(subnet);
  return formatIp(ipOfBits(ipBits(address) + 1n, address));
}

/**
 * Returns the address in subnet `other` with the same host number as `address` has in `subnet`.
 * Dual-stack networks pair their addresses this way.
 */
export function pairedAddress(address: string, subnet: string, other: string): string {
  const host = ipBits(parseIp(address)) - ipBits(parseIpCidr(subnet).address);
  const base = parseIpCidr(other).address;
  return formatIp(ipOfBits(ipBits(base) + host, base));
}
