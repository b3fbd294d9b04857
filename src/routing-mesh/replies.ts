import { applyDelta, delta16, fold16, sum16BigEndian } from '../core/net/checksum.ts';
import { IPV6_HEADER_BYTES, IPV6_HOP_LIMIT_OFFSET } from '../core/net/ipv6-headers.ts';
import {
  copyMac,
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  ICMP_ECHO_REPLY,
  ICMP_ECHO_REQUEST,
  ICMPV6_ECHO_REPLY,
  ICMPV6_ECHO_REQUEST,
  IPV4_HEADER_BYTES_MIN,
  type Packet,
  PROTO_TCP,
  swapMacs,
  TCP_ACK,
  TCP_FIN,
  TCP_HEADER_BYTES_MIN,
  TCP_RST,
  TCP_SYN,
} from '../core/net/packet.ts';
import type { FlowKey } from './connections/flow-key.ts';
import { IPV4_CHECKSUM_OFFSET, TCP_CHECKSUM_OFFSET } from './nat.ts';

/** Maximum size of a frame from {@link writeTcpReset}: Ethernet, IPv6 and bare TCP headers. */
export const TCP_RESET_FRAME_BYTES_MAX: number =
  ETHERNET_HEADER_BYTES + IPV6_HEADER_BYTES + TCP_HEADER_BYTES_MIN;

/** TTL of generated packets: the default that RFC 1700 recommends. */
const DEFAULT_TTL = 64;
const DO_NOT_FRAGMENT = 0x4000;
const IPV6_VERSION = 0x6000_0000;
/** Data offset of a TCP header without options, in the 16 bits that also hold the flags. */
const TCP_HEADER_LENGTH = (TCP_HEADER_BYTES_MIN / 4) << 12;

/**
 * Writes a TCP reset in reply to `packet`, on behalf of its destination (RFC 9293 section
 * 3.10.7.1). The reset has complete checksums. `view` must also contain the original segment.
 *
 * @param offset - Start of a buffer of {@link TCP_RESET_FRAME_BYTES_MAX} bytes. Must not overlap
 *   the segment.
 * @returns the number of bytes written; 0 if `packet` is not TCP or is itself a reset
 */
export function writeTcpReset(view: DataView, offset: number, packet: Packet): number {
  const answerable = packet.protocol === PROTO_TCP && packet.l4HeaderBytes >= TCP_HEADER_BYTES_MIN;
  if (!answerable || (packet.tcpFlags & TCP_RST) !== 0) return 0;
  copyMac(view, packet.start + 6, offset);
  copyMac(view, packet.start, offset + 6);
  const tcp = beginSegment(view, offset, packet.family, TCP_HEADER_BYTES_MIN);
  const addressBytes = packet.family === 6 ? 16 : 4;
  for (let word = 0; word < addressBytes; word += 4) {
    view.setInt32(tcp - 2 * addressBytes + word, view.getInt32(packet.destinationStart + word));
    view.setInt32(tcp - addressBytes + word, view.getInt32(packet.sourceStart + word));
  }
  view.setUint16(tcp, packet.destinationPort);
  view.setUint16(tcp + 2, packet.sourcePort);
  writeResetNumbers(view, tcp, packet);
  return finishSegment(view, offset, packet.family, TCP_HEADER_BYTES_MIN);
}

/**
 * Writes a TCP segment without data and with the acknowledgment number 0. Leaves the MACs to the
 * caller.
 *
 * @param offset - Start of a buffer of {@link TCP_RESET_FRAME_BYTES_MAX} bytes.
 * @returns the number of bytes of the frame
 */
export function writeEmptySegment(
  view: DataView,
  offset: number,
  key: FlowKey,
  sequence: number,
  tcpFlags: number,
): number {
  const tcp = beginSegmentOf(view, offset, key, TCP_HEADER_BYTES_MIN);
  view.setInt32(tcp + 4, sequence);
  view.setInt32(tcp + 8, 0);
  view.setUint16(tcp + 12, TCP_HEADER_LENGTH | tcpFlags);
  return finishSegment(view, offset, key.source.isIpv4 ? 4 : 6, TCP_HEADER_BYTES_MIN);
}

/**
 * Writes the EtherType, the IP header and the ports of an empty TCP segment, with a zero window.
 *
 * @param tcpBytes - Size of the TCP header with its options.
 * @returns the offset of the TCP header
 */
export function beginSegmentOf(
  view: DataView,
  offset: number,
  key: FlowKey,
  tcpBytes: number,
): number {
  const family = key.source.isIpv4 ? 4 : 6;
  const addressBytes = family === 6 ? 16 : 4;
  const tcp = beginSegment(view, offset, family, tcpBytes);
  key.source.replaceAt(view, tcp - 2 * addressBytes, family);
  key.destination.replaceAt(view, tcp - addressBytes, family);
  view.setInt32(tcp, key.ports);
  return tcp;
}

/**
 * Writes the EtherType and the IP header of an empty TCP segment, without the addresses. Returns
 * the offset of the TCP header, which the two addresses directly precede.
 */
function beginSegment(view: DataView, offset: number, family: number, tcpBytes: number): number {
  const ip = offset + ETHERNET_HEADER_BYTES;
  const tcp = ip + (family === 6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES_MIN);
  view.setUint16(tcp + 14, 0); // Zero the window.
  view.setUint16(offset + 12, family === 6 ? ETHERTYPE_IPV6 : ETHERTYPE_IPV4);
  if (family === 6) {
    view.setUint32(ip, IPV6_VERSION);
    view.setUint16(ip + 4, tcpBytes);
    view.setUint16(ip + 6, (PROTO_TCP << 8) | DEFAULT_TTL);
    return tcp;
  }
  view.setUint16(ip, 0x4500);
  view.setUint16(ip + 2, IPV4_HEADER_BYTES_MIN + tcpBytes);
  view.setUint32(ip + 4, DO_NOT_FRAGMENT);
  view.setUint16(ip + 8, (DEFAULT_TTL << 8) | PROTO_TCP);
  view.setUint16(ip + IPV4_CHECKSUM_OFFSET, 0);
  return tcp;
}

/** Writes the checksums of an empty TCP segment. Returns the frame's size. */
export function finishSegment(
  view: DataView,
  offset: number,
  family: number,
  tcpBytes: number,
): number {
  const ip = offset + ETHERNET_HEADER_BYTES;
  const tcp = ip + (family === 6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES_MIN);
  if (family !== 6) {
    const ipSum = sum16BigEndian(view, ip, IPV4_HEADER_BYTES_MIN);
    view.setUint16(ip + IPV4_CHECKSUM_OFFSET, ~ipSum & 0xffff);
  }
  view.setUint32(tcp + TCP_CHECKSUM_OFFSET, 0); // Zero the checksum and the urgent pointer.
  // The pseudo-header's addresses precede the TCP header. Protocol and length are added.
  const addressBytes = family === 6 ? 32 : 8;
  const sum = sum16BigEndian(view, tcp - addressBytes, addressBytes + tcpBytes);
  const tcpSum = fold16(sum + PROTO_TCP + tcpBytes);
  view.setUint16(tcp + TCP_CHECKSUM_OFFSET, ~tcpSum & 0xffff);
  return tcp + tcpBytes - offset;
}

function writeResetNumbers(view: DataView, tcp: number, packet: Packet): void {
  const segment = packet.l4Start;
  if ((packet.tcpFlags & TCP_ACK) !== 0) {
    view.setUint32(tcp + 4, view.getUint32(segment + 8));
    view.setUint32(tcp + 8, 0);
    view.setUint16(tcp + 12, TCP_HEADER_LENGTH | TCP_RST);
    return;
  }
  const payload = packet.ipTotalBytes - packet.ipHeaderBytes - packet.l4HeaderBytes;
  const syn = (packet.tcpFlags & TCP_SYN) === 0 ? 0 : 1;
  const fin = (packet.tcpFlags & TCP_FIN) === 0 ? 0 : 1;
  view.setUint32(tcp + 4, 0);
  view.setUint32(tcp + 8, view.getUint32(segment + 4) + payload + syn + fin);
  view.setUint16(tcp + 12, TCP_HEADER_LENGTH | TCP_RST | TCP_ACK);
}

/**
 * Turns an ICMP or ICMPv6 echo request into its reply, in place. Swaps MACs and addresses, and
 * updates the type and checksum.
 * A non-first fragment has no ICMP header to update, so fragmented pings need no reassembly. The
 * `packet` object is not updated.
 */
export function writeEchoReply(view: DataView, packet: Packet): void {
  swapMacs(view, packet.start);
  // Swapping the addresses changes neither the IPv4 header checksum nor the pseudo-header sum.
  const addressBytes = packet.family === 6 ? 16 : 4;
  for (let word = 0; word < addressBytes; word += 4) {
    const source = view.getInt32(packet.sourceStart + word);
    view.setInt32(packet.sourceStart + word, view.getInt32(packet.destinationStart + word));
    view.setInt32(packet.destinationStart + word, source);
  }
  if (packet.family === 6) view.setUint8(packet.ipStart + IPV6_HOP_LIMIT_OFFSET, DEFAULT_TTL);
  else renewTimeToLive(view, packet.ipStart);
  if (packet.isLaterFragment) return;
  const icmp = packet.l4Start;
  const request = packet.family === 6 ? ICMPV6_ECHO_REQUEST : ICMP_ECHO_REQUEST;
  const reply = packet.family === 6 ? ICMPV6_ECHO_REPLY : ICMP_ECHO_REPLY;
  const change = delta16(request << 8, reply << 8);
  view.setUint8(icmp, reply);
  // An all-zero echo reply needs the checksum 0xffff. For any other, 0 is equivalent.
  view.setUint16(icmp + 2, applyDelta(view.getUint16(icmp + 2), change) || 0xffff);
}

function renewTimeToLive(view: DataView, ip: number): void {
  const before = view.getUint16(ip + 8);
  const after = (DEFAULT_TTL << 8) | (before & 0xff);
  const checksum = view.getUint16(ip + IPV4_CHECKSUM_OFFSET);
  view.setUint16(ip + 8, after);
  view.setUint16(ip + IPV4_CHECKSUM_OFFSET, applyDelta(checksum, delta16(before, after)));
}
