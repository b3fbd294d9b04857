import { type ChecksumKernel, fold16, swap16 } from '../core/net/checksum.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  IPV4_HEADER_BYTES_MIN,
  type Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_HEADER_BYTES_MIN,
  TCP_PSH,
  UDP_HEADER_BYTES,
} from '../core/net/packet.ts';
import { type Arena, IOVEC_BYTES } from '../io/linux/arena.ts';
import { VXLAN_HEADER_BYTES } from '../vxlan/header.ts';
import { GSO_TCPV4, GSO_TCPV6, GSO_UDP_L4, type Offload } from './offload.ts';
import { TCP_CHECKSUM_OFFSET, UDP_CHECKSUM_OFFSET } from './partial-checksum.ts';

/** Maximum size of a superframe's IP packet, limited by the 16-bit length field. */
const IP_BYTES_MAX = 65_535;
/** Maximum number of datagrams to coalesce. Equals `UDP_MAX_SEGMENTS` of Linux 6.9 and later. */
const SEGMENTS_MAX = 128;
const IPV6_HEADER_BYTES = 40;
const VERSION_4_WITHOUT_OPTIONS = 0x45;
const DONT_FRAGMENT = 0x4000;
const VALID_SUM = 0xffff;
const TCP_HEADER_BYTES_MAX = 60;

// Header bits that may differ between the segments of one superframe, as big-endian 32-bit words.
/** Mask of the IPv4 total length, identification and header checksum. */
const IPV4_VARYING = [0x0000_ffff, 0xffff_0000, 0x0000_ffff, 0, 0];
/** Mask of the IPv6 payload length. */
const IPV6_VARYING = [0, 0xffff_0000, 0, 0, 0, 0, 0, 0, 0, 0];
/** Mask of the TCP sequence number, PSH flag, checksum and unused urgent pointer. */
const TCP_VARYING = [0, 0xffff_ffff, 0, TCP_PSH << 16, 0xffff_ffff];
/** Mask of the UDP length and checksum. */
const UDP_VARYING = [0, 0xffff_ffff];

/** Arena offsets of the masks for one IP version. A mask covers all headers from VXLAN onward. */
interface Masks {
  readonly tcp: number;
  readonly udp: number;
}

/**
 * Software GRO: coalesces VXLAN datagrams of one TCP or UDP flow into a superframe.
 *
 * The rules are the kernel's (net/ipv4/tcp_offload.c `tcp_gro_receive`, net/ipv4/udp_offload.c
 * `udp_gro_receive_segment`):
 * - Headers are equal except for length, identification, sequence number, checksum and PSH.
 * - Segments are in order, and all but the last have the same size.
 * - Packets have no IPv4 options and no IPv6 extension headers.
 *
 * Checksums are verified before coalescing, because the superframe gets new checksums.
 */
export class Coalescer {
  /** Number of datagrams in the frame of the last {@link Coalescer.join}; 1 if none were merged. */
  segments = 1;
  /** Number of the superframe's {@link Coalescer.iovecs}. */
  iovecCount = 1;
  /** Header length and payload length of the coalesced frame. */
  headerBytes = 0;
  payloadBytes = 0;
  /** Payload length of every segment except the last. */
  gsoBytes = 0;
  /** Distance in bytes between the payloads of consecutive segments in the receive buffer. */
  stride = 0;
  /** GSO type of the superframe, as in the virtio-net header. */
  gsoType = 0;
  /** Offset of the transport header in the frame, and offset of the checksum in that header. */
  checksumStart = 0;
  checksumOffset = 0;
  /**
   * Arena offset of the superframe's iovec array. The caller fills index 0 with the headers and the
   * first payload. The coalescer fills the rest.
   */
  readonly iovecs: number;
  readonly #arena: Arena;
  readonly #checksum: ChecksumKernel;
  #isIpv4 = false;
  #isTcp = false;
  /** Sum of the pseudo-header without its length field, which all segments share. */
  #pseudo = 0;
  readonly #ipv4Masks: Masks;
  readonly #ipv6Masks: Masks;
  /** Arena offset of the mask that applies to the headers of the current superframe. */
  #varying = 0;

  constructor(arena: Arena, checksum: ChecksumKernel) {
    this.#arena = arena;
    this.#checksum = checksum;
    this.iovecs = arena.allocate(IOVEC_BYTES * SEGMENTS_MAX);
    this.#ipv4Masks = allocateMasks(arena, IPV4_VARYING);
    this.#ipv6Masks = allocateMasks(arena, IPV6_VARYING);
  }

  /**
   * Coalesces a datagram with the following datagrams, as far as the GRO rules allow.
   * On success, rewrites the first frame's headers for the superframe: total length, IP checksum
   * and partial transport checksum.
   *
   * @param datagram - Arena offset of the first VXLAN header.
   * @param stride - Distance between datagrams.
   * @param end - End of the last datagram.
   * @param size - Length of each datagram except the last. Less than `stride` if gaps separate
   *   them.
   */
  join(datagram: number, stride: number, end: number, size: number = stride): void {
    this.segments = 1;
    this.stride = stride;
    const length = Math.min(size, end - datagram);
    if (datagram + stride >= end || !this.#canStartSuperframe(datagram, length)) return;
    const { view } = this.#arena;
    const l4 = VXLAN_HEADER_BYTES + this.checksumStart;
    // Keep the sequence number signed, because V8 stores such integers without allocating.
    let sequence = (view.getInt32(datagram + l4 + 4) + this.gsoBytes) | 0;
    let flags = this.#isTcp ? view.getUint8(datagram + l4 + 13) : 0;
    let next = datagram + stride;
    let last = this.gsoBytes;
    while (next < end && last === this.gsoBytes && (flags & TCP_PSH) === 0) {
      const payload = this.#matches(datagram, next, Math.min(size, end - next), sequence);
      if (payload === 0) break;
      const source = next + VXLAN_HEADER_BYTES + this.headerBytes;
      this.#arena.setIovec(this.iovecs + this.segments * IOVEC_BYTES, source, payload);
      if (this.#isTcp) flags = view.getUint8(next + l4 + 13);
      sequence = (sequence + payload) | 0;
      this.payloadBytes += payload;
      this.segments += 1;
      last = payload;
      next += stride;
    }
    this.iovecCount = this.segments;
    if (this.segments > 1) this.#finish(datagram + VXLAN_HEADER_BYTES, flags);
  }

  /** Describes a VXLAN packet that was never split, as if joined from segments of `gsoBytes`. */
  adopt(datagram: number, length: number, gsoBytes: number): void {
    this.segments = 1;
    if (!this.#canStartSuperframe(datagram, length)) return;
    if (gsoBytes === 0 || gsoBytes >= this.payloadBytes) return;
    const second = datagram + VXLAN_HEADER_BYTES + this.headerBytes + gsoBytes;
    this.#arena.setIovec(this.iovecs + IOVEC_BYTES, second, this.payloadBytes - gsoBytes);
    this.iovecCount = 2;
    this.segments = ((this.payloadBytes + gsoBytes - 1) / gsoBytes) | 0;
    this.gsoBytes = gsoBytes;
    this.stride = gsoBytes;
  }

  /** Makes the superframe at the arena offset `frame` contiguous, and describes it in `offload`. */
  gather(frame: number, offload: Offload): void {
    const { gsoBytes, payloadBytes, stride } = this;
    const payload = frame + this.headerBytes;
    for (let index = 1; index < this.segments; index++) {
      const from = payload + index * stride;
      const bytes = Math.min(gsoBytes, payloadBytes - index * gsoBytes);
      this.#arena.bytes.copyWithin(payload + index * gsoBytes, from, from + bytes);
    }
    offload.needsChecksum = true;
    offload.gsoType = this.gsoType;
    offload.gsoBytes = gsoBytes;
    offload.checksumStart = this.checksumStart;
    offload.checksumOffset = this.checksumOffset;
  }

  /** Checks whether a datagram can start a superframe, and records its header layout. */
  #canStartSuperframe(datagram: number, length: number): boolean {
    const { view } = this.#arena;
    const frame = datagram + VXLAN_HEADER_BYTES;
    const ip = frame + ETHERNET_HEADER_BYTES;
    const minimum = VXLAN_HEADER_BYTES + ETHERNET_HEADER_BYTES + IPV4_HEADER_BYTES_MIN;
    if (length < minimum + UDP_HEADER_BYTES) return false;
    const etherType = view.getUint16(frame + 12);
    if (etherType === ETHERTYPE_IPV4) {
      if (!this.#leadsIpv4(ip)) return false;
    } else if (etherType !== ETHERTYPE_IPV6 || !this.#leadsIpv6(ip, length)) return false;
    const ipBytes = this.#isIpv4 ? IPV4_HEADER_BYTES_MIN : IPV6_HEADER_BYTES;
    const l4HeaderBytes = this.#transportHeaderBytes(ip + ipBytes, datagram + length);
    if (l4HeaderBytes === 0) return false;
    const masks = this.#isIpv4 ? this.#ipv4Masks : this.#ipv6Masks;
    this.#varying = this.#isTcp ? masks.tcp : masks.udp;
    this.checksumStart = ETHERNET_HEADER_BYTES + ipBytes;
    this.headerBytes = this.checksumStart + l4HeaderBytes;
    this.gsoBytes = length - VXLAN_HEADER_BYTES - this.headerBytes;
    this.payloadBytes = this.gsoBytes;
    return this.gsoBytes > 0 && this.#isValid(ip, l4HeaderBytes + this.gsoBytes);
  }

  #leadsIpv4(ip: number): boolean {
    const { view } = this.#arena;
    const protocol = view.getUint8(ip + 9);
    const fragment = view.getUint16(ip + 6);
    this.#isIpv4 = true;
    this.#isTcp = protocol === PROTO_TCP;
    this.#pseudo = this.#checksum.sum16(ip + 12, 8) + swap16(protocol);
    // Without DF, each UDP datagram needs its own IP identification, but a superframe has only one.
    const isWhole = (fragment & ~DONT_FRAGMENT) === 0 && (this.#isTcp || fragment !== 0);
    return (
      view.getUint8(ip) === VERSION_4_WITHOUT_OPTIONS &&
      isWhole &&
      (this.#isTcp || protocol === PROTO_UDP)
    );
  }

  #leadsIpv6(ip: number, length: number): boolean {
    const { view } = this.#arena;
    const minimum = VXLAN_HEADER_BYTES + ETHERNET_HEADER_BYTES + IPV6_HEADER_BYTES;
    if (length < minimum + UDP_HEADER_BYTES) return false;
    const protocol = view.getUint8(ip + 6);
    this.#isIpv4 = false;
    this.#isTcp = protocol === PROTO_TCP;
    this.#pseudo = this.#checksum.sum16(ip + 8, 32) + swap16(protocol);
    return view.getUint8(ip) >>> 4 === 6 && (this.#isTcp || protocol === PROTO_UDP);
  }

  /** Returns the length of the header at `l4`, or 0 if the segment cannot be coalesced. */
  #transportHeaderBytes(l4: number, end: number): number {
    const { view } = this.#arena;
    if (!this.#isTcp) {
      this.gsoType = GSO_UDP_L4;
      this.checksumOffset = UDP_CHECKSUM_OFFSET;
      return view.getUint16(l4 + UDP_CHECKSUM_OFFSET) === 0 ? 0 : UDP_HEADER_BYTES;
    }
    this.gsoType = this.#isIpv4 ? GSO_TCPV4 : GSO_TCPV6;
    this.checksumOffset = TCP_CHECKSUM_OFFSET;
    if (l4 + TCP_HEADER_BYTES_MIN > end) return 0;
    const bytes = (view.getUint8(l4 + 12) >>> 4) * 4;
    if (bytes < TCP_HEADER_BYTES_MIN || l4 + bytes > end) return 0;
    // Segments with any flag besides ACK and PSH are never coalesced.
    return (view.getUint8(l4 + 13) & ~TCP_PSH) === TCP_ACK ? bytes : 0;
  }

  /** Returns the payload length of datagram `next` if it can be coalesced with `first`, else 0. */
  #matches(first: number, next: number, length: number, sequence: number): number {
    const { view } = this.#arena;
    const payload = length - VXLAN_HEADER_BYTES - this.headerBytes;
    const total = this.headerBytes - ETHERNET_HEADER_BYTES + this.payloadBytes + payload;
    if (payload <= 0 || payload > this.gsoBytes || total > IP_BYTES_MAX) return 0;
    if (this.segments >= SEGMENTS_MAX) return 0;
    const headerBytes = VXLAN_HEADER_BYTES + this.headerBytes;
    if (this.#checksum.differs(first, next, this.#varying, headerBytes) !== 0) return 0;
    const nextFrame = next + VXLAN_HEADER_BYTES;
    const nextL4 = nextFrame + this.checksumStart;
    if (this.#isTcp) {
      if (view.getInt32(nextL4 + 4) !== sequence) return 0;
    } else if (view.getUint16(nextL4 + UDP_CHECKSUM_OFFSET) === 0) return 0;
    const l4Bytes = this.headerBytes - this.checksumStart + payload;
    return this.#isValid(nextFrame + ETHERNET_HEADER_BYTES, l4Bytes) ? payload : 0;
  }

  /** Checks the length fields and checksums of a segment. */
  #isValid(ip: number, l4Bytes: number): boolean {
    const { view } = this.#arena;
    let l4 = ip + IPV6_HEADER_BYTES;
    if (this.#isIpv4) {
      l4 = ip + IPV4_HEADER_BYTES_MIN;
      if (view.getUint16(ip + 2) !== IPV4_HEADER_BYTES_MIN + l4Bytes) return false;
      if (this.#checksum.sum16(ip, IPV4_HEADER_BYTES_MIN) !== VALID_SUM) return false;
    } else if (view.getUint16(ip + 4) !== l4Bytes) return false;
    if (!this.#isTcp && view.getUint16(l4 + 4) !== l4Bytes) return false;
    const pseudo = fold16(this.#pseudo + swap16(l4Bytes));
    // Linux sends partial checksums over virtual links, and weft sends them when it encrypts.
    if (view.getUint16(l4 + this.checksumOffset, true) === pseudo) return true;
    return fold16(pseudo + this.#checksum.sum16(l4, l4Bytes)) === VALID_SUM;
  }

  #finish(frame: number, lastFlags: number): void {
    const { view } = this.#arena;
    const ip = frame + ETHERNET_HEADER_BYTES;
    const l4 = frame + this.checksumStart;
    const l4Bytes = this.headerBytes - this.checksumStart + this.payloadBytes;
    if (this.#isIpv4) {
      view.setUint16(ip + 2, IPV4_HEADER_BYTES_MIN + l4Bytes);
      view.setUint16(ip + 10, 0);
      const sum = this.#checksum.sum16(ip, IPV4_HEADER_BYTES_MIN);
      view.setUint16(ip + 10, ~sum & 0xffff, true);
    } else view.setUint16(ip + 4, l4Bytes);
    if (this.#isTcp) view.setUint8(l4 + 13, view.getUint8(l4 + 13) | (lastFlags & TCP_PSH));
    else view.setUint16(l4 + 4, l4Bytes);
    const pseudo = fold16(this.#pseudo + swap16(l4Bytes));
    view.setUint16(l4 + this.checksumOffset, pseudo, true);
  }
}

/** Checks whether {@link Coalescer.adopt} recognizes a superframe as TCP that it could have joined. */
export function isAdoptable(packet: Packet): boolean {
  const ipBytes = packet.etherType === ETHERTYPE_IPV4 ? IPV4_HEADER_BYTES_MIN : IPV6_HEADER_BYTES;
  const isPlainTcp = packet.protocol === PROTO_TCP && (packet.tcpFlags & ~TCP_PSH) === TCP_ACK;
  return isPlainTcp && packet.l4Start - packet.ipStart === ipBytes;
}

/** Writes the masks of the varying header bits of TCP and UDP over one IP version to the arena. */
function allocateMasks(arena: Arena, ipWords: readonly number[]): Masks {
  const allocate = (l4Words: readonly number[]): number => {
    const ip = VXLAN_HEADER_BYTES + ETHERNET_HEADER_BYTES;
    const mask = arena.allocate(ip + IPV6_HEADER_BYTES + TCP_HEADER_BYTES_MAX);
    for (const [index, word] of [...ipWords, ...l4Words].entries()) {
      arena.view.setUint32(mask + ip + index * 4, word);
    }
    return mask;
  };
  return { tcp: allocate(TCP_VARYING), udp: allocate(UDP_VARYING) };
}
