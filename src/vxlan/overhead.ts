import { ETHERNET_HEADER_BYTES, UDP_HEADER_BYTES } from '../core/net/packet.ts';
import { VXLAN_HEADER_BYTES } from './header.ts';

/** Sizes of the outer IP header, without options or extension headers. */
const OUTER_IPV4_HEADER_BYTES = 20;
const OUTER_IPV6_HEADER_BYTES = 40;
/** Overhead per datagram: type and receiver index (8), counter (8), authentication tag (16). */
const ENCRYPTION_OVERHEAD_BYTES = 32;

/** Properties of a VXLAN tunnel that determine its overhead: outer IP version and encryption. */
export interface TunnelKind {
  readonly ipv6: boolean;
  /** True if the frame's network is encrypted. */
  readonly encrypted: boolean;
}

/** Returns the total size of the outer IP and UDP headers, in bytes. */
export function outerHeaderBytes(ipv6: boolean): number {
  return (ipv6 ? OUTER_IPV6_HEADER_BYTES : OUTER_IPV4_HEADER_BYTES) + UDP_HEADER_BYTES;
}

/**
 * Returns the encapsulation overhead per inner IP packet: outer IP, UDP, VXLAN and inner Ethernet
 * headers. The overhead is 50 bytes over IPv4 and 70 over IPv6, plus 32 with encryption.
 */
export function tunnelOverheadBytes({ ipv6, encrypted }: TunnelKind): number {
  const plain = outerHeaderBytes(ipv6) + VXLAN_HEADER_BYTES + ETHERNET_HEADER_BYTES;
  return encrypted ? plain + ENCRYPTION_OVERHEAD_BYTES : plain;
}

/** Returns the size of the largest inner IP packet that fits the underlay's PMTU. */
export function innerMtuBytes(pathMtuBytes: number, kind: TunnelKind): number {
  return pathMtuBytes - tunnelOverheadBytes(kind);
}
