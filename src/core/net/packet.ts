import type { Ipv4, MacWords } from './address.ts';
import { IPV4_MAPPED_WORD } from './ip.ts';
import {
  IPV6_DESTINATION_OFFSET,
  IPV6_HEADER_BYTES,
  IPV6_PAYLOAD_LENGTH_OFFSET,
  IPV6_SOURCE_OFFSET,
  type Ipv6Upper,
  walkIpv6Headers,
} from './ipv6-headers.ts';

/** EtherTypes and IP protocol numbers (IANA) that weft inspects. */
export const ETHERTYPE_IPV4 = 0x0800;
export const ETHERTYPE_ARP = 0x0806;
export const ETHERTYPE_IPV6 = 0x86dd;
export const PROTO_ICMP = 1;
export const PROTO_TCP = 6;
export const PROTO_UDP = 17;
export const PROTO_ICMPV6 = 58;

/** ICMP and ICMPv6 types of echo requests and replies (RFC 792, RFC 4443). */
export const ICMP_ECHO_REQUEST = 8;
export const ICMP_ECHO_REPLY = 0;
export const ICMPV6_ECHO_REQUEST = 128;
export const ICMPV6_ECHO_REPLY = 129;

export const ETHERNET_HEADER_BYTES = 14;
export const IPV4_HEADER_BYTES_MIN = 20;
export const TCP_HEADER_BYTES_MIN = 20;
export const UDP_HEADER_BYTES = 8;
/** Size of an ICMP or ICMPv6 header: type, code, checksum, and four type-specific bytes. */
export const ICMP_HEADER_BYTES = 8;

export const TCP_FIN = 0x01;
export const TCP_SYN = 0x02;
export const TCP_RST = 0x04;
export const TCP_PSH = 0x08;
export const TCP_ACK = 0x10;

/** Reason why a frame could not be parsed, or 'none' on success. */
export type ParseFault = 'none' | 'runt' | 'bad-ipv4' | 'bad-ipv6' | 'bad-l4';

/**
 * Parsed Ethernet frame. Callers reuse the object with {@link parseFrame}, so parsing allocates
 * nothing per packet. All offsets count from the start of the buffer view, not of the frame.
 */
export class Packet implements Ipv6Upper {
  /** Buffer offset at which the Ethernet frame starts, and the frame's length in bytes. */
  start = 0;
  length = 0;
  etherType = 0;
  /** IP version. 0 marks a non-IP frame, whose IP and transport fields are meaningless. */
  family: 0 | 4 | 6 = 0;
  ipStart = 0;
  /** Size of the IP header, including IPv4 options and IPv6 extension headers. */
  ipHeaderBytes = 0;
  /** Size of the IP packet according to its length field. Ethernet padding does not count. */
  ipTotalBytes = 0;
  /** IP protocol number. For IPv6, the protocol after the extension headers. */
  protocol = 0;
  /** Source and destination addresses. For IPv6, only their last four bytes. */
  source: Ipv4 = 0;
  destination: Ipv4 = 0;
  /** Buffer offsets of the packet's source and destination IP addresses. */
  sourceStart = 0;
  destinationStart = 0;
  /** Fragment identification: 16 bits for IPv4, a signed 32-bit integer for IPv6. */
  identification = 0;
  /** True if the packet is an IP fragment, including the first fragment. */
  isFragment = false;
  /** True for a fragment other than the first. Such a fragment has no transport header. */
  isLaterFragment = false;
  /** Offset of the transport header. */
  l4Start = 0;
  /** Size of the TCP, UDP or ICMP header. 0 if the packet has no such header. */
  l4HeaderBytes = 0;
  /** TCP or UDP ports. For ICMP echo, both fields hold the identifier. Otherwise both are 0. */
  sourcePort = 0;
  destinationPort = 0;
  tcpFlags = 0;
  /** True for ICMP or ICMPv6, even for later fragments, which have no `icmpType`. */
  isIcmp = false;
  /** ICMP or ICMPv6 type, -1 for other protocols. */
  icmpType = -1;
}

/** Checks whether `packet` is an ICMP echo request, or its first fragment. */
export function isEchoRequest(packet: Packet): boolean {
  return packet.icmpType === (packet.family === 6 ? ICMPV6_ECHO_REQUEST : ICMP_ECHO_REQUEST);
}

/** Checks whether `packet` is an ICMP echo reply, or its first fragment. */
export function isEchoReply(packet: Packet): boolean {
  return packet.icmpType === (packet.family === 6 ? ICMPV6_ECHO_REPLY : ICMP_ECHO_REPLY);
}

export function writeMacWords(view: DataView, offset: number, mac: MacWords): void {
  view.setUint16(offset, mac.macHigh);
  view.setInt32(offset + 2, mac.macLow);
}

/** Checks whether the six bytes at `offset` equal `mac`. */
export function hasMacAt(view: DataView, offset: number, mac: MacWords): boolean {
  return view.getInt32(offset + 2) === mac.macLow && view.getUint16(offset) === mac.macHigh;
}

export function copyMac(view: DataView, from: number, to: number): void {
  view.setUint16(to, view.getUint16(from));
  view.setInt32(to + 2, view.getInt32(from + 2));
}

/** Exchanges the source and destination MACs of the frame at `start`. */
export function swapMacs(view: DataView, start: number): void {
  const high = view.getUint16(start);
  const low = view.getInt32(start + 2);
  copyMac(view, start + 6, start);
  view.setUint16(start + 6, high);
  view.setInt32(start + 8, low);
}

/**
 * Parses the Ethernet frame in [start, start + length) into `packet`. Checks every length before
 * reading. For a non-IP frame, only the Ethernet fields are filled.
 *
 * @returns 'none', or the reason to drop the frame
 */
export function parseFrame(
  view: DataView,
  start: number,
  length: number,
  packet: Packet,
): ParseFault {
  packet.start = start;
  packet.length = length;
  packet.family = 0;
  packet.isFragment = false;
  packet.isLaterFragment = false;
  packet.l4HeaderBytes = 0;
  packet.sourcePort = 0;
  packet.destinationPort = 0;
  packet.tcpFlags = 0;
  packet.isIcmp = false;
  packet.icmpType = -1;
  if (length < ETHERNET_HEADER_BYTES) return 'runt';
  packet.etherType = view.getUint16(start + 12);
  if (packet.etherType === ETHERTYPE_IPV4) return parseIpv4Header(view, packet);
  if (packet.etherType === ETHERTYPE_IPV6) return parseIpv6Header(view, packet);
  return 'none';
}

function parseIpv4Header(view: DataView, packet: Packet): ParseFault {
  const ip = packet.start + ETHERNET_HEADER_BYTES;
  const available = packet.length - ETHERNET_HEADER_BYTES;
  if (available < IPV4_HEADER_BYTES_MIN) return 'bad-ipv4';
  const versionAndLength = view.getUint8(ip);
  const headerBytes = (versionAndLength & 15) * 4;
  const totalBytes = view.getUint16(ip + 2);
  const malformed =
    versionAndLength >>> 4 !== 4 ||
    headerBytes < IPV4_HEADER_BYTES_MIN ||
    totalBytes < headerBytes ||
    totalBytes > available;
  if (malformed) return 'bad-ipv4';
  const fragment = view.getUint16(ip + 6) & 0x3fff; // Keep the More Fragments flag and the fragment offset.
  packet.family = 4;
  packet.ipStart = ip;
  packet.ipHeaderBytes = headerBytes;
  packet.ipTotalBytes = totalBytes;
  packet.identification = view.getUint16(ip + 4);
  packet.isFragment = fragment !== 0;
  packet.isLaterFragment = (fragment & 0x1fff) !== 0;
  packet.protocol = view.getUint8(ip + 9);
  packet.isIcmp = packet.protocol === PROTO_ICMP;
  packet.sourceStart = ip + 12;
  packet.destinationStart = ip + 16;
  packet.source = view.getUint32(ip + 12);
  packet.destination = view.getUint32(ip + 16);
  packet.l4Start = ip + headerBytes;
  if (packet.isLaterFragment) return 'none';
  return parseTransportHeader(view, packet, totalBytes - headerBytes);
}

/**
 * Parses an IPv6 header. A jumbogram (RFC 2675) fails the length checks, because its payload length
 * is 0. IPv4-mapped addresses are rejected (RFC 4942 section 2.2), because weft would mistake them
 * for IPv4 addresses.
 */
function parseIpv6Header(view: DataView, packet: Packet): ParseFault {
  const ip = packet.start + ETHERNET_HEADER_BYTES;
  const available = packet.length - ETHERNET_HEADER_BYTES;
  if (available < IPV6_HEADER_BYTES || view.getUint8(ip) >>> 4 !== 6) return 'bad-ipv6';
  const totalBytes = IPV6_HEADER_BYTES + view.getUint16(ip + IPV6_PAYLOAD_LENGTH_OFFSET);
  const source = ip + IPV6_SOURCE_OFFSET;
  const destination = ip + IPV6_DESTINATION_OFFSET;
  if (totalBytes > available) return 'bad-ipv6';
  if (isIpv4Mapped(view, source) || isIpv4Mapped(view, destination)) return 'bad-ipv6';
  if (!walkIpv6Headers(view, ip, ip + totalBytes, packet)) return 'bad-ipv6';
  packet.family = 6;
  packet.ipStart = ip;
  packet.ipHeaderBytes = packet.l4Start - ip;
  packet.ipTotalBytes = totalBytes;
  packet.isIcmp = packet.protocol === PROTO_ICMPV6;
  packet.sourceStart = source;
  packet.destinationStart = destination;
  packet.source = view.getUint32(source + 12);
  packet.destination = view.getUint32(destination + 12);
  if (packet.isLaterFragment) return 'none';
  return parseTransportHeader(view, packet, totalBytes - packet.ipHeaderBytes);
}

function isIpv4Mapped(view: DataView, at: number): boolean {
  return (
    view.getInt32(at + 8) === IPV4_MAPPED_WORD &&
    view.getInt32(at) === 0 &&
    view.getInt32(at + 4) === 0
  );
}

function parseTransportHeader(view: DataView, packet: Packet, available: number): ParseFault {
  const l4 = packet.l4Start;
  if (packet.protocol === PROTO_TCP) {
    if (available < TCP_HEADER_BYTES_MIN) return 'bad-l4';
    const headerBytes = (view.getUint8(l4 + 12) >>> 4) * 4;
    if (headerBytes < TCP_HEADER_BYTES_MIN || headerBytes > available) return 'bad-l4';
    packet.l4HeaderBytes = headerBytes;
    packet.tcpFlags = view.getUint8(l4 + 13);
  } else if (packet.protocol === PROTO_UDP) {
    if (available < UDP_HEADER_BYTES) return 'bad-l4';
    const udpBytes = view.getUint16(l4 + 4);
    // In a first fragment, the UDP length field covers the whole datagram.
    if (udpBytes < UDP_HEADER_BYTES || (udpBytes > available && !packet.isFragment))
      return 'bad-l4';
    packet.l4HeaderBytes = UDP_HEADER_BYTES;
  } else if (packet.isIcmp) {
    return parseIcmpHeader(view, packet, available);
  } else {
    return 'none';
  }
  packet.sourcePort = view.getUint16(l4);
  packet.destinationPort = view.getUint16(l4 + 2);
  return 'none';
}

function parseIcmpHeader(view: DataView, packet: Packet, available: number): ParseFault {
  const l4 = packet.l4Start;
  if (available < ICMP_HEADER_BYTES) return 'bad-l4';
  const type = view.getUint8(l4);
  packet.l4HeaderBytes = ICMP_HEADER_BYTES;
  packet.icmpType = type;
  const isEcho =
    packet.family === 4
      ? type === ICMP_ECHO_REQUEST || type === ICMP_ECHO_REPLY
      : type === ICMPV6_ECHO_REQUEST || type === ICMPV6_ECHO_REPLY;
  packet.sourcePort = isEcho ? view.getUint16(l4 + 4) : 0;
  packet.destinationPort = packet.sourcePort;
  return 'none';
}
