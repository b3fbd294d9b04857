import { type ChecksumKernel, fold16, swap16 } from '../core/checksum.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  type Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_FIN,
  TCP_PSH,
} from '../core/packet.ts';
import { VXLAN_HEADER_BYTES } from '../vxlan/header.ts';
import { GSO_TCPV4, GSO_TCPV6, GSO_UDP_L4, type Offload } from './offload.ts';
import { TCP_CHECKSUM_OFFSET, UDP_CHECKSUM_OFFSET } from './partial-checksum.ts';

/**
 * Maximum size of one segment's headers: VXLAN (8), Ethernet (14), IP with options or extension
 * headers, and TCP (60).
 */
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
 * the fields common to all segments only once.
 */
export class SegmentHeaders {
  /**
   * Header length of each GSO segment, including any VXLAN header before the frame (`leadBytes`).
   */
  bytes = 0;
  readonly #view: DataView;
  readonly #checksum: ChecksumKernel;
  #leadBytes = 0;
  #ipBase = 0;
  #l4Base = 0;
  /** True if GSO segments get partial checksums, which cover only the pseudo-header. */
  #isPartial = false;

  constructor(view: DataView, checksum: ChecksumKernel) {
    this.#view = view;
    this.#checksum = checksum;
  }

  /**
   * Prepares to segment a superframe. Overwrites some of the superframe's header fields.
   *
   * @param leadBytes - Number of bytes before the frame to copy into each segment.
   * @param isPartial - True if the receiver completes the checksums. The payload is then never
   *   read.
   */
  begin(packet: Packet, leadBytes: number, isPartial: boolean): void {
    const view = this.#view;
    const { ipStart, l4Start, l4HeaderBytes, protocol } = packet;
    const isIpv4 = packet.etherType === ETHERTYPE_IPV4;
    this.#leadBytes = leadBytes;
    this.#isPartial = isPartial;
    this.bytes = leadBytes + l4Start + l4HeaderBytes - packet.start;
    if (isIpv4) {
      view.setUint16(ipStart + 2, 0);
      view.setUint16(ipStart + 4, 0);
      view.setUint16(ipStart + 10, 0);
      this.#ipBase = this.#checksum.sum16(ipStart, packet.ipHeaderBytes);
    }
    if (protocol === PROTO_TCP) {
      view.setUint16(l4Start + 16, 0);
      view.setUint8(l4Start + 13, packet.tcpFlags & ~LAST_SEGMENT_FLAGS);
    } else {
      view.setUint32(l4Start + 4, 0); // Zero the UDP length and checksum.
    }
    const skipped = protocol === PROTO_TCP ? 8 : 4; // Skip ports and TCP sequence number.
    const addresses = isIpv4
      ? this.#checksum.sum16(ipStart + IPV4_ADDRESSES_AT, IPV4_ADDRESSES_BYTES)
      : this.#checksum.sum16(ipStart + IPV6_ADDRESSES_AT, IPV6_ADDRESSES_BYTES);
    this.#l4Base = addresses + swap16(protocol);
    if (isPartial) return;
    this.#l4Base +=
      this.#checksum.sum16(l4Start, 4) +
      this.#checksum.sum16(l4Start + skipped, l4HeaderBytes - skipped);
  }

  /**
   * Writes the headers of one GSO segment to `slot`, a buffer of {@link HEADER_SLOT_BYTES}.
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
    const from = packet.start - this.#leadBytes;
    copyWords(view, from, slot, this.bytes);
    const ip = slot + this.#leadBytes + ETHERNET_HEADER_BYTES;
    const l4 = slot + packet.l4Start - from;
    const l4Bytes = packet.l4HeaderBytes + bytes;
    this.#writeIpLength(packet, ip, index, l4 - ip + l4Bytes);
    let sum = this.#l4Base + swap16(l4Bytes);
    if (this.#isPartial) {
      this.#writePartial(packet, l4, l4Bytes, done, last, fold16(sum));
      return;
    }
    sum += this.#checksum.sum16(packet.l4Start + packet.l4HeaderBytes + done, bytes);
    if (packet.protocol === PROTO_UDP) {
      view.setUint16(l4 + 4, l4Bytes);
      sum += swap16(l4Bytes);
      view.setUint16(l4 + 6, ~fold16(sum) & 0xffff || 0xffff, true);
      return;
    }
    const sequence = (view.getInt32(packet.l4Start + 4) + done) | 0;
    view.setInt32(l4 + 4, sequence);
    sum += swap16(sequence >>> 16) + swap16(sequence & 0xffff);
    if (last) {
      view.setUint8(l4 + 13, packet.tcpFlags);
      // Add FIN and PSH to the checksum. The TCP flags are the second byte of a 16-bit word.
      sum += (packet.tcpFlags & LAST_SEGMENT_FLAGS) << 8;
    }
    view.setUint16(l4 + 16, ~fold16(sum) & 0xffff, true);
  }

  /**
   * Writes the TCP or UDP header fields that differ between GSO segments. The checksum field gets
   * only the pseudo-header sum.
   */
  #writePartial(
    packet: Packet,
    l4: number,
    l4Bytes: number,
    done: number,
    last: boolean,
    sum: number,
  ): void {
    const view = this.#view;
    if (packet.protocol === PROTO_UDP) {
      view.setUint16(l4 + 4, l4Bytes);
      view.setUint16(l4 + UDP_CHECKSUM_OFFSET, sum, true);
      return;
    }
    view.setInt32(l4 + 4, (view.getInt32(packet.l4Start + 4) + done) | 0);
    if (last) view.setUint8(l4 + 13, packet.tcpFlags);
    view.setUint16(l4 + TCP_CHECKSUM_OFFSET, sum, true);
  }

  /**
   * Writes the per-segment IP header fields: the length and, for IPv4, identification and checksum.
   */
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

/**
 * Copies `length` bytes, rounded up to whole 32-bit words. The buffers for segment headers have
 * room for the excess.
 */
export function copyWords(view: DataView, from: number, to: number, length: number): void {
  for (let at = 0; at < length; at += 4) view.setInt32(to + at, view.getInt32(from + at));
}
