// Builds the packet that a trace sends, and describes the packets that the nodes see.

import type { Random } from '../../../../core/capabilities.ts';
import { type Mac, macWords } from '../../../../core/net/address.ts';
import { AddressWords } from '../../../../core/net/address-words.ts';
import { fold16, sum16BigEndian } from '../../../../core/net/checksum.ts';
import { formatIp, formatIpPort, type Ip, isIpv6, writeIp16 } from '../../../../core/net/ip.ts';
import { IPV6_HEADER_BYTES } from '../../../../core/net/ipv6-headers.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  ICMP_ECHO_REQUEST,
  ICMP_HEADER_BYTES,
  ICMPV6_ECHO_REQUEST,
  IPV4_HEADER_BYTES_MIN,
  isEchoRequest,
  Packet,
  PROTO_ICMP,
  PROTO_ICMPV6,
  PROTO_TCP,
  PROTO_UDP,
  parseFrame,
  TCP_ACK,
  TCP_HEADER_BYTES_MIN,
  TCP_RST,
  TCP_SYN,
  UDP_HEADER_BYTES,
  writeMacWords,
} from '../../../../core/net/packet.ts';
import type { TraceStep } from '../../../../protocol/messages/trace-messages.ts';
import type { TraceProtocol } from '../../../../protocol/messages/trace-types.ts';
import { isIcmpError } from '../../../../routing-mesh/icmp-error.ts';

/** Range of the source ports. The ports lie above Linux's ephemeral ports, which tasks use. */
const FIRST_PORT = 61_000;
const PORT_MAX = 65_535;
const TIME_TO_LIVE = 64;
/** Receive window of the SYN, which is Linux's default. */
const WINDOW_BYTES = 64_240;
/** Type and code of "port unreachable", by IP version (RFC 792, RFC 4443). */
const PORT_UNREACHABLE = { 4: 0x0303, 6: 0x0104 } as const;

/** Names of the packets by which a destination states that nothing listens on a port. */
export const CLOSED_PACKETS: readonly string[] = ['RST', 'port unreachable'];

/** Addresses of one side of a traced packet. A ping's identifier is the source's `port`. */
export interface FrameSide {
  readonly mac: Mac;
  readonly address: Ip;
  readonly port: number;
}

export interface FrameContent {
  /** Initial sequence number of a SYN. */
  readonly sequence?: number;
  /** Payload of a datagram. */
  readonly payload?: Uint8Array;
}

/** Chooses a source port that no socket of a task is likely to use. */
export function tracePort(random: Random): number {
  return FIRST_PORT + Math.floor(random.next() * (PORT_MAX + 1 - FIRST_PORT));
}

/** Builds the Ethernet frame of a TCP SYN, a UDP datagram or an echo request. */
export function traceFrame(
  protocol: TraceProtocol,
  from: FrameSide,
  to: FrameSide,
  { sequence = 0, payload = new Uint8Array() }: FrameContent,
): Uint8Array {
  const isV6 = isIpv6(from.address);
  const { number, bytes: headerBytes, checksumAt } = transportOf(protocol, isV6);
  const bytes = headerBytes + payload.length;
  const l4 = ETHERNET_HEADER_BYTES + (isV6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES_MIN);
  const frame = new Uint8Array(l4 + bytes);
  const view = new DataView(frame.buffer);
  frame.set(payload, l4 + headerBytes);
  writeMacWords(view, 0, macWords(to.mac));
  writeMacWords(view, 6, macWords(from.mac));
  view.setUint16(12, isV6 ? ETHERTYPE_IPV6 : ETHERTYPE_IPV4);
  writeIpHeader(view, [from.address, to.address], number, bytes);
  if (protocol === 'ping') {
    view.setUint8(l4, isV6 ? ICMPV6_ECHO_REQUEST : ICMP_ECHO_REQUEST);
    view.setUint16(l4 + 4, from.port);
  } else {
    view.setUint16(l4, from.port);
    view.setUint16(l4 + 2, to.port);
  }
  if (protocol === 'udp') view.setUint16(l4 + 4, bytes);
  if (protocol === 'tcp') {
    view.setUint32(l4 + 4, sequence);
    view.setUint16(l4 + 12, ((headerBytes / 4) << 12) | TCP_SYN);
    view.setUint16(l4 + 14, WINDOW_BYTES);
  }
  // The addresses of the pseudo-header directly precede the transport header. ICMP has no pseudo-header.
  const addressBytes = isV6 ? 32 : 8;
  const sum =
    number === PROTO_ICMP
      ? sum16BigEndian(view, l4, bytes)
      : sum16BigEndian(view, l4 - addressBytes, addressBytes + bytes) + number + bytes;
  view.setUint16(l4 + checksumAt, ~fold16(sum) & 0xffff || 0xffff);
  return frame;
}

/** Describes a captured frame. Returns undefined unless the frame is a whole IP packet. */
export function describeFrame(
  frame: Uint8Array,
): Pick<TraceStep, 'packet' | 'from' | 'to'> | undefined {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength);
  const packet = new Packet();
  if (parseFrame(view, 0, frame.byteLength, packet) !== 'none') return undefined;
  if (packet.family === 0) return undefined;
  const side = (start: number, port: number): string => {
    const address = new AddressWords();
    address.read(view, start, packet.family);
    return packet.isIcmp ? formatIp(address.toIp()) : formatIpPort(address.toIp(), port);
  };
  return {
    packet: kindOf(view, packet),
    from: side(packet.sourceStart, packet.sourcePort),
    to: side(packet.destinationStart, packet.destinationPort),
  };
}

function transportOf(
  protocol: TraceProtocol,
  isV6: boolean,
): { number: number; bytes: number; checksumAt: number } {
  if (protocol === 'tcp') return { number: PROTO_TCP, bytes: TCP_HEADER_BYTES_MIN, checksumAt: 16 };
  if (protocol === 'udp') return { number: PROTO_UDP, bytes: UDP_HEADER_BYTES, checksumAt: 6 };
  return { number: isV6 ? PROTO_ICMPV6 : PROTO_ICMP, bytes: ICMP_HEADER_BYTES, checksumAt: 2 };
}

function writeIpHeader(
  view: DataView,
  [source, destination]: readonly [Ip, Ip],
  protocol: number,
  payloadBytes: number,
): void {
  const ip = ETHERNET_HEADER_BYTES;
  if (isIpv6(source) || isIpv6(destination)) {
    view.setUint8(ip, 0x60);
    view.setUint16(ip + 4, payloadBytes);
    view.setUint16(ip + 6, (protocol << 8) | TIME_TO_LIVE);
    writeIp16(view, ip + 8, source);
    writeIp16(view, ip + 24, destination);
    return;
  }
  view.setUint8(ip, 0x45);
  view.setUint16(ip + 2, IPV4_HEADER_BYTES_MIN + payloadBytes);
  view.setUint16(ip + 8, (TIME_TO_LIVE << 8) | protocol);
  view.setUint32(ip + 12, source);
  view.setUint32(ip + 16, destination);
  view.setUint16(ip + 10, ~sum16BigEndian(view, ip, IPV4_HEADER_BYTES_MIN) & 0xffff);
}

function kindOf(view: DataView, packet: Packet): string {
  const { protocol, tcpFlags, family } = packet;
  if (protocol === PROTO_UDP) return 'datagram';
  if (protocol === PROTO_TCP) {
    if ((tcpFlags & TCP_RST) !== 0) return 'RST';
    if ((tcpFlags & TCP_SYN) === 0) return 'ACK';
    return (tcpFlags & TCP_ACK) === 0 ? 'SYN' : 'SYN-ACK';
  }
  if (!isIcmpError(packet)) return isEchoRequest(packet) ? 'echo request' : 'echo reply';
  const isClosed = view.getUint16(packet.l4Start) === PORT_UNREACHABLE[family === 6 ? 6 : 4];
  return isClosed ? 'port unreachable' : `ICMP error ${packet.icmpType}`;
}
