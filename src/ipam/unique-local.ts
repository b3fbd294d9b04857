import { formatIpCidr, type Ipv6Cidr, ipOfBits } from '../core/net/cidr.ts';
import { type Ipv6, parseIpv6 } from '../core/net/ip.ts';

/** Size of the Global ID in an IPv6 unique local address (RFC 4193 section 3.1). */
export const GLOBAL_ID_BYTES = 5;
/** First byte of a locally assigned address: fc00::/7 with the L bit (RFC 4193 section 3.1). */
const LOCAL_PREFIX = 0xfdn;
const ANY: Ipv6 = parseIpv6('::');

/**
 * Returns a cluster's /48 of unique local addresses for {@link GLOBAL_ID_BYTES} random bytes. Two
 * clusters are unlikely to share a prefix.
 */
export function uniqueLocalPrefix(globalId: Uint8Array): string {
  let bits = LOCAL_PREFIX;
  for (const byte of globalId.subarray(0, GLOBAL_ID_BYTES)) bits = (bits << 8n) | BigInt(byte);
  const cidr: Ipv6Cidr = { address: ipOfBits(bits << 80n, ANY), prefix: 48 };
  return formatIpCidr(cidr);
}
