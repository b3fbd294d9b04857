/** Size of the fixed IPv6 header in bytes (RFC 8200 section 3). */
export const IPV6_HEADER_BYTES = 40;
/** Offsets of the fields in the fixed IPv6 header. */
export const IPV6_PAYLOAD_LENGTH_OFFSET = 4;
export const IPV6_NEXT_HEADER_OFFSET = 6;
export const IPV6_HOP_LIMIT_OFFSET = 7;
export const IPV6_SOURCE_OFFSET = 8;
export const IPV6_DESTINATION_OFFSET = 24;

// Next header numbers of extension headers (IANA).
const HOP_BY_HOP = 0;
const ROUTING = 43;
/**
 * Next header number of the fragment header (RFC 8200 section 4.5). The header's layout is:
 * | next 8 | reserved 8 | offset 13, 0 0, more | identification 32 |
 */
export const PROTO_IPV6_FRAGMENT = 44;
const AUTHENTICATION = 51;
const DESTINATION_OPTIONS = 60;

/** RFC 8200 defines six extension headers, so longer chains only waste time. */
const EXTENSION_HEADERS_MAX = 8;

/** Upper-layer protocol and fragment state of an IPv6 packet, filled by {@link walkIpv6Headers}. */
export interface Ipv6Upper {
  /** Upper-layer protocol, or 43 if the packet has a routing header with segments left. */
  protocol: number;
  /** Offset of the upper-layer header. For a non-first fragment, offset of the fragment's data. */
  l4Start: number;
  /** Identification in the fragment header, signed. 0 without that header. */
  identification: number;
  isFragment: boolean;
  isLaterFragment: boolean;
}

/**
 * Walks the extension headers of an IPv6 packet and fills `upper`. Checks every length before
 * reading. An atomic fragment does not count as a fragment (RFC 6946). The walk stops at the
 * fragment header of a non-first fragment.
 *
 * @param ip - Offset of the fixed header, which must be complete.
 * @param end - Offset of the packet's end.
 * @returns false if a header is truncated or misplaced, or if there are too many headers
 */
export function walkIpv6Headers(
  view: DataView,
  ip: number,
  end: number,
  upper: Ipv6Upper,
): boolean {
  let next = view.getUint8(ip + IPV6_NEXT_HEADER_OFFSET);
  let at = ip + IPV6_HEADER_BYTES;
  let sawFragmentHeader = false;
  upper.identification = 0;
  upper.isFragment = false;
  upper.isLaterFragment = false;
  for (let count = 0; isExtensionHeader(next) && !upper.isLaterFragment; count++) {
    const isMisplaced =
      next === HOP_BY_HOP ? count > 0 : next === PROTO_IPV6_FRAGMENT && sawFragmentHeader;
    if (count === EXTENSION_HEADERS_MAX || isMisplaced || at + 8 > end) return false;
    const bytes = extensionHeaderBytes(view, at, next);
    if (at + bytes > end) return false;
    if (next === PROTO_IPV6_FRAGMENT) {
      sawFragmentHeader = true;
      readFragmentHeader(view, at, upper);
    }
    // Stop at a routing header with segments left. The transport checksum then covers the final
    // destination, not the IPv6 header's destination (RFC 8200 section 8.1).
    if (next === ROUTING && view.getUint8(at + 3) !== 0) break;
    next = view.getUint8(at);
    at += bytes;
  }
  upper.protocol = next;
  upper.l4Start = at;
  return true;
}

function isExtensionHeader(next: number): boolean {
  return (
    next === HOP_BY_HOP ||
    next === ROUTING ||
    next === PROTO_IPV6_FRAGMENT ||
    next === AUTHENTICATION ||
    next === DESTINATION_OPTIONS
  );
}

/**
 * Returns the size of an IPv6 extension header in bytes. Its length field counts 8-byte units,
 * minus 1. In the authentication header, the field counts 4-byte units, minus 2.
 */
function extensionHeaderBytes(view: DataView, at: number, header: number): number {
  if (header === PROTO_IPV6_FRAGMENT) return 8;
  const length = view.getUint8(at + 1);
  return header === AUTHENTICATION ? (length + 2) * 4 : (length + 1) * 8;
}

function readFragmentHeader(view: DataView, at: number, upper: Ipv6Upper): void {
  const offsetAndFlags = view.getUint16(at + 2);
  const offset = offsetAndFlags >>> 3;
  upper.isLaterFragment = offset !== 0;
  upper.isFragment = offset !== 0 || (offsetAndFlags & 1) !== 0;
  upper.identification = view.getInt32(at + 4);
}
