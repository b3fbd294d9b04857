import { type ChecksumKernel, fold16, swap16 } from '../core/net/checksum.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  type Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_FIN,
  TCP_PSH,
} from '../core/net/packet.ts';
import { VXLAN_HEADER_BYTES } from '../vxlan/header.ts';
import { GSO_TCPV4, GSO_TCPV6, GSO_UDP_L4, type Offload } from './offload.ts';
import { TCP_CHECKSUM_OFFSET, UDP_CHECKSUM_OFFSET } from './partial-checksum.ts';

/** Maximum size of a segment's headers: VXLAN, Ethernet, IP with any options, and TCP. */
export const HEADER_SLOT_BYTES = 256;
/** TCP flags that only the last segment of a superframe carries. */
const LAST_SEGMENT_FLAGS = TCP_FIN | TCP_PSH;
/** Offset and total size of the source and destination addresses in IPv4 and IPv6 headers. */
const IPV4_ADDRESSES_AT = 12;
const IPV4_ADDRESSES_BYTES = 8;
const IPV6_ADDRESSES_AT = 8;
const IPV6_ADDRESSES_BYTES = 32;
const IPV6_HEADER_BYTES = 40;

/**
 * Header writer for software GSO of a TCP or UDP superframe. {@link SegmentHeaders.begin} checksums
 * the IP fields common to all segments only once.
 */
export class SegmentHeaders {
  /** Header length of each segment, including any VXLAN header before the frame (`leadBytes`). */
  bytes = 0;
  readonly #view: DataView;
  readonly #checksum: ChecksumKernel;
  #leadBytes = 0;
  #ipBase = 0;
  /** Sum of the TCP or UDP pseudo-header without its length field. */
  #pseudo = 0;

  constructor(view: DataView, checksum: ChecksumKernel) {
    this.#view = view;
    this.#checksum = checksum;
  }

  /**
   * Prepares to segment a superframe. Overwrites some of the superframe's header fields.
   *
   * @param leadBytes - Number of bytes before the frame to copy into each segment.
   */
  begin(packet: Packet, leadBytes: number): void {
    const view = this.#view;
    const { ipStart, l4Start, l4HeaderBytes, protocol } = packet;
    const isIpv4 = packet.etherType === ETHERTYPE_IPV4;
    this.#leadBytes = leadBytes;
    this.bytes = leadBytes + l4Start + l4HeaderBytes - packet.start;
    if (isIpv4) {
      view.setUint16(ipStart + 2, 0);
      view.setUint16(ipStart + 4, 0);
      view.setUint16(ipStart + 10, 0);
      this.#ipBase = this.#checksum.sum16(ipStart, packet.ipHeaderBytes);
    }
    if (protocol === PROTO_TCP) view.setUint8(l4Start + 13, packet.tcpFlags & ~LAST_SEGMENT_FLAGS);
    const addresses = isIpv4
      ? this.#checksum.sum16(ipStart + IPV4_ADDRESSES_AT, IPV4_ADDRESSES_BYTES)
      : this.#checksum.sum16(ipStart + IPV6_ADDRESSES_AT, IPV6_ADDRESSES_BYTES);
    this.#pseudo = addresses + swap16(protocol);
  }

  /**
   * Writes the headers of one GSO segment to `slot`. The TCP or UDP checksum is partial: its field
   * holds only the pseudo-header sum.
   *
   * @param done - Offset of this segment's payload within the superframe's payload.
   * @param bytes - Payload length of this segment.
   */
  write(
    packet: Packet,
    slot: number,
    index: number,
    done: number,
    bytes: number,
    last: boolean,
  ): void {
    const view = this.#view;
    this.#checksum.copy(packet.start - this.#leadBytes, slot, this.bytes);
    const ip = slot + this.#leadBytes + ETHERNET_HEADER_BYTES;
    const l4 = slot + this.bytes - packet.l4HeaderBytes;
    const l4Bytes = packet.l4HeaderBytes + bytes;
    this.#writeIpLength(packet, ip, index, l4 - ip + l4Bytes);
    const pseudo = fold16(this.#pseudo + swap16(l4Bytes));
    if (packet.protocol === PROTO_UDP) {
      view.setUint16(l4 + 4, l4Bytes);
      view.setUint16(l4 + UDP_CHECKSUM_OFFSET, pseudo, true);
      return;
    }
    view.setInt32(l4 + 4, (view.getInt32(packet.l4Start + 4) + done) | 0);
    if (last) view.setUint8(l4 + 13, packet.tcpFlags);
    view.setUint16(l4 + TCP_CHECKSUM_OFFSET, pseudo, true);
  }

  /**
   * Copies a segment's payload behind the headers that {@link SegmentHeaders.write} wrote to
   * `slot`, and completes the TCP or UDP checksum.
   */
  complete(packet: Packet, slot: number, done: number, bytes: number): void {
    const { l4Start, l4HeaderBytes } = packet;
    const payload = slot + this.bytes;
    const l4 = payload - l4HeaderBytes;
    const sum =
      this.#checksum.copyAndSum16(l4Start + l4HeaderBytes + done, payload, bytes) +
      this.#checksum.sum16(l4, l4HeaderBytes);
    const checksum = ~fold16(sum) & 0xffff;
    if (packet.protocol === PROTO_TCP)
      this.#view.setUint16(l4 + TCP_CHECKSUM_OFFSET, checksum, true);
    // A computed zero is sent as 0xffff, because zero means "no checksum" in UDP (RFC 768).
    else this.#view.setUint16(l4 + UDP_CHECKSUM_OFFSET, checksum || 0xffff, true);
  }

  /** Writes a segment's IP length and, for IPv4, its identification and checksum. */
  #writeIpLength(packet: Packet, ip: number, index: number, ipBytes: number): void {
    const view = this.#view;
    if (packet.etherType !== ETHERTYPE_IPV4) {
      view.setUint16(ip + 4, ipBytes - IPV6_HEADER_BYTES);
      return;
    }
    const identification = (packet.identification + index) & 0xffff;
    view.setUint16(ip + 2, ipBytes);
    view.setUint16(ip + 4, identification);
    const sum = fold16(this.#ipBase + swap16(ipBytes) + swap16(identification));
    view.setUint16(ip + 10, ~sum & 0xffff, true);
  }
}

/** Checks whether a frame is a valid superframe of the GSO type in its virtio-net header. */
export function isSuperframe(packet: Packet, offload: Offload): boolean {
  if (offload.gsoBytes === 0 || packet.isFragment || packet.l4HeaderBytes === 0) return false;
  if (!fitsHeaderSlot(packet)) return false;
  const { etherType, protocol } = packet;
  switch (offload.gsoType) {
    case GSO_TCPV4:
      return etherType === ETHERTYPE_IPV4 && protocol === PROTO_TCP;
    case GSO_TCPV6:
      return etherType === ETHERTYPE_IPV6 && protocol === PROTO_TCP;
    case GSO_UDP_L4:
      return protocol === PROTO_UDP;
    default:
      return false;
  }
}

/** Checks whether all headers of the packet fit into {@link HEADER_SLOT_BYTES}. */
export function fitsHeaderSlot(packet: Packet): boolean {
  const headerBytes = packet.l4Start + packet.l4HeaderBytes - packet.start;
  return VXLAN_HEADER_BYTES + headerBytes <= HEADER_SLOT_BYTES;
}
