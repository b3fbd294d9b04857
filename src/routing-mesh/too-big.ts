import { GATEWAY_MAC_WORDS } from '../core/net/address.ts';
import type { AddressWords } from '../core/net/address-words.ts';
import { fold16, sum16BigEndian } from '../core/net/checksum.ts';
import {
  IPV6_DESTINATION_OFFSET,
  IPV6_HEADER_BYTES,
  IPV6_NEXT_HEADER_OFFSET,
  IPV6_PAYLOAD_LENGTH_OFFSET,
  IPV6_SOURCE_OFFSET,
} from '../core/net/ipv6-headers.ts';
import {
  copyMac,
  ETHERNET_HEADER_BYTES,
  ICMP_HEADER_BYTES,
  IPV4_HEADER_BYTES_MIN,
  type Packet,
  PROTO_ICMP,
  PROTO_ICMPV6,
  writeMacWords,
} from '../core/net/packet.ts';
import { IPV4_CHECKSUM_OFFSET } from './nat.ts';

/** Minimum MTU of an IPv6 link (RFC 8200 section 5). "Packet too big" errors never report less. */
export const IPV6_MTU_BYTES_MIN = 1280;
/** Maximum sizes of an ICMP error (RFC 1812 section 4.3.2.3, RFC 4443 section 3.2). */
const ICMPV4_ERROR_BYTES_MAX = 576;
const ICMPV6_ERROR_BYTES_MAX = IPV6_MTU_BYTES_MIN;
/** Maximum size of a frame from {@link writeTooBig} or {@link writePortUnreachable}. */
export const TOO_BIG_FRAME_BYTES_MAX: number = ETHERNET_HEADER_BYTES + ICMPV6_ERROR_BYTES_MAX;

const DEFAULT_TTL = 64;
/** ICMP type and code for "fragmentation needed and DF set" (RFC 792, RFC 1191). */
const FRAGMENTATION_NEEDED = 0x0304;
/** ICMPv6 type and code for "packet too big" (RFC 4443 section 3.2). */
const PACKET_TOO_BIG = 0x0200;
/** ICMP and ICMPv6 type and code for "port unreachable" (RFC 792, RFC 4443 section 3.1). */
export const PORT_UNREACHABLE = 0x0303;
export const PORT_UNREACHABLE_6 = 0x0104;
/** ICMPv4 query types. No other type may trigger an ICMP error (RFC 1122 section 3.2.2). */
const ICMP_QUERIES: readonly number[] = [0, 8, 9, 10, 13, 14, 15, 16, 17, 18];
/** Minimum type of an informational ICMPv6 message (RFC 4443 section 2.1). */
const ICMPV6_INFORMATIONAL_MIN = 128;

/**
 * Writes an ICMP "fragmentation needed" (RFC 1191) or ICMPv6 "packet too big" error for `packet`.
 * The error quotes as much of the packet as the RFCs allow.
 *
 * @param offset - Start of a buffer of {@link TOO_BIG_FRAME_BYTES_MAX} bytes. Must not overlap the
 *   packet.
 * @param packet - Packet parsed from `view`. Its frame may be a superframe.
 * @param from - Source address of the error: a router of the network, in the packet's family.
 * @param mtuBytes - MTU to report.
 * @returns the number of bytes written; 0 for an ICMP error or a non-first IPv4 fragment, which get
 *   no reply
 */
export function writeTooBig(
  view: DataView,
  offset: number,
  packet: Packet,
  from: AddressWords,
  mtuBytes: number,
): number {
  if (!isAnswerable(packet)) return 0;
  const isIpv6 = packet.family === 6;
  const icmp = icmpStart(offset, packet);
  view.setUint16(icmp, isIpv6 ? PACKET_TOO_BIG : FRAGMENTATION_NEEDED);
  view.setUint32(icmp + 4, isIpv6 ? Math.max(mtuBytes, IPV6_MTU_BYTES_MIN) : mtuBytes & 0xffff);
  return finishError(view, offset, packet, from);
}

/** Writes a "port unreachable" error for a datagram, as {@link writeTooBig} writes its error. */
export function writePortUnreachable(
  view: DataView,
  offset: number,
  packet: Packet,
  from: AddressWords,
): number {
  const icmp = icmpStart(offset, packet);
  view.setUint16(icmp, packet.family === 6 ? PORT_UNREACHABLE_6 : PORT_UNREACHABLE);
  view.setUint32(icmp + 4, 0);
  return finishError(view, offset, packet, from);
}

function icmpStart(frame: number, { family }: Packet): number {
  return frame + ETHERNET_HEADER_BYTES + (family === 6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES_MIN);
}

/** Writes the headers, the quote and the checksum around an error's type, code and MTU. */
function finishError(view: DataView, offset: number, packet: Packet, from: AddressWords): number {
  copyMac(view, packet.start + 6, offset);
  writeMacWords(view, offset + 6, GATEWAY_MAC_WORDS);
  view.setUint16(offset + 12, packet.etherType);
  const ip = offset + ETHERNET_HEADER_BYTES;
  return packet.family === 6
    ? finishIpv6Error(view, ip, packet, from)
    : finishIpv4Error(view, ip, packet, from);
}

function isAnswerable(packet: Packet): boolean {
  if (packet.family === 6) {
    return !packet.isIcmp || packet.isLaterFragment || packet.icmpType >= ICMPV6_INFORMATIONAL_MIN;
  }
  if (packet.family === 0 || packet.isLaterFragment) return false;
  return !packet.isIcmp || ICMP_QUERIES.includes(packet.icmpType);
}

function finishIpv4Error(view: DataView, ip: number, packet: Packet, from: AddressWords): number {
  const headerBytes = IPV4_HEADER_BYTES_MIN + ICMP_HEADER_BYTES;
  const quoted = Math.min(packet.ipTotalBytes, ICMPV4_ERROR_BYTES_MAX - headerBytes);
  const icmp = ip + IPV4_HEADER_BYTES_MIN;
  view.setUint16(ip, 0x4500);
  view.setUint16(ip + 2, headerBytes + quoted);
  view.setUint32(ip + 4, 0);
  view.setUint16(ip + 8, (DEFAULT_TTL << 8) | PROTO_ICMP);
  view.setUint16(ip + IPV4_CHECKSUM_OFFSET, 0);
  view.setInt32(ip + 12, from.w3);
  view.setUint32(ip + 16, view.getUint32(packet.sourceStart));
  const ipSum = sum16BigEndian(view, ip, IPV4_HEADER_BYTES_MIN);
  view.setUint16(ip + IPV4_CHECKSUM_OFFSET, ~ipSum & 0xffff);

  view.setUint16(icmp + 2, 0);
  copy(view, packet.ipStart, icmp + ICMP_HEADER_BYTES, quoted);
  const sum = sum16BigEndian(view, icmp, ICMP_HEADER_BYTES + quoted);
  view.setUint16(icmp + 2, ~sum & 0xffff);
  return ETHERNET_HEADER_BYTES + headerBytes + quoted;
}

function finishIpv6Error(view: DataView, ip: number, packet: Packet, from: AddressWords): number {
  const headerBytes = IPV6_HEADER_BYTES + ICMP_HEADER_BYTES;
  const quoted = Math.min(packet.ipTotalBytes, ICMPV6_ERROR_BYTES_MAX - headerBytes);
  const icmpBytes = ICMP_HEADER_BYTES + quoted;
  const icmp = ip + IPV6_HEADER_BYTES;
  view.setUint32(ip, 0x6000_0000);
  view.setUint16(ip + IPV6_PAYLOAD_LENGTH_OFFSET, icmpBytes);
  view.setUint16(ip + IPV6_NEXT_HEADER_OFFSET, (PROTO_ICMPV6 << 8) | DEFAULT_TTL);
  view.setInt32(ip + IPV6_SOURCE_OFFSET, from.w0);
  view.setInt32(ip + IPV6_SOURCE_OFFSET + 4, from.w1);
  view.setInt32(ip + IPV6_SOURCE_OFFSET + 8, from.w2);
  view.setInt32(ip + IPV6_SOURCE_OFFSET + 12, from.w3);
  copy(view, packet.sourceStart, ip + IPV6_DESTINATION_OFFSET, 16);

  view.setUint16(icmp + 2, 0);
  copy(view, packet.ipStart, icmp + ICMP_HEADER_BYTES, quoted);
  // The pseudo-header's addresses precede the ICMPv6 header. Length and next header are added.
  const sum = sum16BigEndian(view, ip + IPV6_SOURCE_OFFSET, 32 + icmpBytes);
  view.setUint16(icmp + 2, ~fold16(sum + icmpBytes + PROTO_ICMPV6) & 0xffff);
  return ETHERNET_HEADER_BYTES + headerBytes + quoted;
}

/** Copies word by word, because a typed-array copy would allocate a view per call. */
function copy(view: DataView, from: number, to: number, bytes: number): void {
  const words = bytes & ~3;
  for (let at = 0; at < words; at += 4) view.setInt32(to + at, view.getInt32(from + at));
  for (let at = words; at < bytes; at += 1) view.setUint8(to + at, view.getUint8(from + at));
}
