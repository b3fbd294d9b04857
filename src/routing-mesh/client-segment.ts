import { type Packet, TCP_ACK, TCP_HEADER_BYTES_MIN, TCP_SYN } from '../core/net/packet.ts';
import { type ConnectionRecords, SEGMENT } from './connections/connection-records.ts';
import type { FlowKey } from './connections/flow-key.ts';
import { beginSegmentOf, finishSegment, TCP_RESET_FRAME_BYTES_MAX } from './replies.ts';
import {
  nextOption,
  OPTION_MSS,
  OPTION_NONE,
  OPTION_SACK_PERMITTED,
  OPTION_TIMESTAMPS,
  OPTION_WINDOW_SCALE,
} from './tcp-options.ts';

// First two bytes of each kept option: its kind and its length.
const MSS: number = (OPTION_MSS << 8) | 4;
const WINDOW_SCALE: number = (OPTION_WINDOW_SCALE << 8) | 3;
const SACK_PERMITTED: number = (OPTION_SACK_PERMITTED << 8) | 2;
const TIMESTAMPS: number = (OPTION_TIMESTAMPS << 8) | 10;
/** Size of the kept options, in the order in which Linux sends them. */
const OPTIONS_BYTES = 20;
const PADDING: number = OPTION_NONE * 0x0101_0101;
/** Maximum size of a frame from {@link ClientSegment.write}. */
export const CLIENT_SEGMENT_BYTES_MAX: number = TCP_RESET_FRAME_BYTES_MAX + OPTIONS_BYTES;

// Bits of `ClientSegment.traits`. The connection table stores these numbers: never renumber them.
const SCALE_BITS = 0x0f;
const HAS_SCALE = 0x10;
const HAS_SACK = 0x20;
/** Flags ECE, CWR and AE, at their positions in the TCP header (RFC 3168, RFC 9768). */
const ECN_FLAGS = 0x01c0;
const HAS_TIMESTAMP = 0x0200;
const IS_SYN = 0x0400;
const WAS_SYN = 0x0800;

/** Maximum amount of data that a SYN can carry, as with TCP Fast Open. */
const SYN_DATA_BYTES_MAX = 0xffff;
/**
 * Amount by which a keepalive acknowledges less than the client. This marks the keepalive and its
 * reset. It also keeps Linux from completing a handshake with a SYN cookie at the wrong byte.
 */
const KEEPALIVE_LAG_BYTES = 2 ** 20;
/** Maximum amount of data in flight. The numbers of a connection's two ends differ by less. */
const FLIGHT_BYTES_MAX = 2 ** 27;

/** Replaces the SYN in a record with NAT by the SYN-ACK that has this sequence number. */
export function saveAnswer(records: ConnectionRecords, slot: number, sequence: number): void {
  const traits = records.get(slot, SEGMENT + 3);
  if ((traits & IS_SYN) !== 0) {
    records.set(slot, SEGMENT + 1, records.get(slot, SEGMENT));
    records.set(slot, SEGMENT + 5, 0);
  }
  records.set(slot, SEGMENT, sequence);
  records.set(slot, SEGMENT + 3, (traits & (IS_SYN | WAS_SYN)) === 0 ? 0 : WAS_SYN);
}

/**
 * Undoes {@link saveAnswer}, if the client has repeated the SYN with this sequence number. Returns
 * false otherwise. See {@link ClientSegment.saveRepeated}.
 */
export function restoreSyn(records: ConnectionRecords, slot: number, sequence: number): boolean {
  const traits = records.get(slot, SEGMENT + 5);
  if (!wasOpenedBy(records, slot, sequence) || (traits & IS_SYN) === 0) return false;
  records.set(slot, SEGMENT, sequence);
  records.set(slot, SEGMENT + 1, records.get(slot, SEGMENT + 4));
  records.set(slot, SEGMENT + 3, traits);
  return true;
}

/** Checks whether a SYN with this sequence number has opened a record, and has had its answer. */
export function wasOpenedBy(records: ConnectionRecords, slot: number, sequence: number): boolean {
  return records.get(slot, SEGMENT + 3) === WAS_SYN && records.get(slot, SEGMENT + 1) === sequence;
}

/** Returns the sequence number of the SYN that has opened a record with NAT, or else 0. */
export function synSequenceOf(records: ConnectionRecords, slot: number): number {
  const traits = records.get(slot, SEGMENT + 3);
  if (traits === WAS_SYN) return records.get(slot, SEGMENT + 1);
  return (traits & IS_SYN) === 0 ? 0 : records.get(slot, SEGMENT);
}

/** Makes a record with NAT forget which SYN has opened it. */
export function forgetSyn(records: ConnectionRecords, slot: number): void {
  records.set(slot, SEGMENT + 3, records.get(slot, SEGMENT + 3) & ~(IS_SYN | WAS_SYN));
}

/**
 * Summary of the TCP segment that opened a flow, small enough for the flow's record. Any packet
 * thread can thus repeat the segment to another backend. The backend's SYN-ACK replaces a SYN.
 * The object is reused.
 *
 * A repeated SYN loses its data and its unknown options. The client then falls back to plain TCP,
 * as it does for a server without Fast Open or Multipath TCP.
 */
export class ClientSegment {
  sequence = 0;
  /** Timestamp of a SYN, that SYN's sequence number after its answer, or else the acknowledgment. */
  stamp = 0;
  /** MSS in the high 16 bits, or 0 without that option. Window in the low 16 bits. */
  sizes = 0;
  traits = 0;
  /** Timestamp and echoed timestamp of an ACK. The echo holds the options of a SYN cookie. */
  ackStamp = 0;
  ackEcho = 0;

  get isSyn(): boolean {
    return (this.traits & IS_SYN) !== 0;
  }

  get hasAckStamps(): boolean {
    return (this.traits & (IS_SYN | HAS_TIMESTAMP)) === HAS_TIMESTAMP;
  }

  /** Stores the segment in a record with NAT. */
  save(records: ConnectionRecords, slot: number): void {
    records.set(slot, SEGMENT, this.sequence);
    records.set(slot, SEGMENT + 1, this.stamp);
    records.set(slot, SEGMENT + 2, this.sizes);
    records.set(slot, SEGMENT + 3, this.traits);
    records.set(slot, SEGMENT + 4, this.ackStamp);
    records.set(slot, SEGMENT + 5, this.ackEcho);
  }

  /** Stores a retransmitted SYN beside its SYN-ACK, in the words that only an ACK needs. */
  saveRepeated(records: ConnectionRecords, slot: number): void {
    if (!wasOpenedBy(records, slot, this.sequence)) return;
    records.set(slot, SEGMENT + 4, this.stamp);
    records.set(slot, SEGMENT + 5, this.traits);
  }

  load(records: ConnectionRecords, slot: number): void {
    this.sequence = records.get(slot, SEGMENT);
    this.stamp = records.get(slot, SEGMENT + 1);
    this.sizes = records.get(slot, SEGMENT + 2);
    this.traits = records.get(slot, SEGMENT + 3);
    this.ackStamp = records.get(slot, SEGMENT + 4);
    this.ackEcho = records.get(slot, SEGMENT + 5);
  }

  /** Summarizes a TCP packet. */
  read(view: DataView, { l4Start, l4HeaderBytes, tcpFlags }: Packet): void {
    this.sequence = view.getInt32(l4Start + 4);
    this.stamp = view.getInt32(l4Start + 8);
    this.sizes = view.getUint16(l4Start + 14);
    this.traits = 0;
    if ((tcpFlags & TCP_SYN) !== 0) {
      if ((tcpFlags & TCP_ACK) !== 0) return;
      this.traits = IS_SYN | (view.getUint16(l4Start + 12) & ECN_FLAGS);
    }
    const end = l4Start + l4HeaderBytes;
    let at = nextOption(view, l4Start + TCP_HEADER_BYTES_MIN, end);
    for (; at !== 0; at = nextOption(view, at + view.getUint8(at + 1), end)) {
      this.#readOption(view, at);
    }
  }

  /** Checks whether the segment is a SYN that the acknowledgment number of a reset covers. */
  isSynOf(acknowledged: number): boolean {
    return this.isSyn && this.isCoveredBy(acknowledged);
  }

  /** Checks whether an acknowledgment number belongs to the segment, which is a SYN or SYN-ACK. */
  isCoveredBy(acknowledged: number): boolean {
    const dataBytes = (acknowledged - this.sequence - 1) | 0;
    return dataBytes >= 0 && dataBytes <= SYN_DATA_BYTES_MAX;
  }

  /** Checks whether a backend's packet belongs to the connection of the segment, which is an ACK. */
  isAnsweredBy(view: DataView, { l4Start }: Packet): boolean {
    const sent = (view.getInt32(l4Start + 4) - this.stamp) | 0;
    const received = (view.getInt32(l4Start + 8) - this.sequence) | 0;
    return Math.abs(sent) < FLIGHT_BYTES_MAX && Math.abs(received) < FLIGHT_BYTES_MAX;
  }

  /** Checks whether an acknowledgment number is that of the keepalive from {@link write}. */
  isOfKeepalive(acknowledged: number): boolean {
    return ((this.stamp - acknowledged) | 0) === KEEPALIVE_LAG_BYTES;
  }

  /**
   * Writes the segment again, without its data. Leaves the MACs to the caller.
   *
   * @param offset - Start of a buffer of {@link CLIENT_SEGMENT_BYTES_MAX} bytes.
   * @param isKeepalive - Turns an ACK into a keepalive, which the host that has the connection
   *   acknowledges (RFC 9293 section 3.8.4).
   * @returns the number of bytes of the frame
   */
  write(view: DataView, offset: number, key: FlowKey, isKeepalive: boolean): number {
    const { isSyn } = this;
    const tcpBytes = TCP_HEADER_BYTES_MIN + (this.traits === 0 ? 0 : OPTIONS_BYTES);
    const tcp = beginSegmentOf(view, offset, key, tcpBytes);
    const flags = isSyn ? TCP_SYN | (this.traits & ECN_FLAGS) : TCP_ACK;
    view.setInt32(tcp + 4, isKeepalive ? this.sequence - 1 : this.sequence);
    view.setInt32(tcp + 8, isSyn ? 0 : this.stamp - (isKeepalive ? KEEPALIVE_LAG_BYTES : 0));
    view.setUint16(tcp + 12, ((tcpBytes / 4) << 12) | flags);
    view.setUint16(tcp + 14, this.sizes & 0xffff);
    if (this.traits !== 0) this.#writeOptions(view, tcp + TCP_HEADER_BYTES_MIN);
    return finishSegment(view, offset, key.source.isIpv4 ? 4 : 6, tcpBytes);
  }

  #readOption(view: DataView, at: number): void {
    const head = view.getUint16(at);
    if (head === MSS) this.sizes = (view.getUint16(at + 2) << 16) | (this.sizes & 0xffff);
    else if (head === SACK_PERMITTED) this.traits |= HAS_SACK;
    else if (head === WINDOW_SCALE) {
      this.traits |= HAS_SCALE | Math.min(view.getUint8(at + 2), SCALE_BITS);
    } else if (head === TIMESTAMPS) {
      this.traits |= HAS_TIMESTAMP;
      if (this.hasAckStamps) {
        this.ackStamp = view.getInt32(at + 2);
        this.ackEcho = view.getInt32(at + 6);
      } else this.stamp = view.getInt32(at + 2);
    }
  }

  #writeOptions(view: DataView, at: number): void {
    const { traits, sizes } = this;
    for (let word = 0; word < OPTIONS_BYTES; word += 4) view.setInt32(at + word, PADDING);
    if (sizes >>> 16 !== 0) view.setInt32(at, (MSS << 16) | (sizes >>> 16));
    if ((traits & HAS_SACK) !== 0) view.setUint16(at + 4, SACK_PERMITTED);
    if ((traits & HAS_TIMESTAMP) !== 0) {
      view.setUint16(at + 6, TIMESTAMPS);
      view.setInt32(at + 8, this.hasAckStamps ? this.ackStamp : this.stamp);
      view.setInt32(at + 12, this.hasAckStamps ? this.ackEcho : 0);
    }
    if ((traits & HAS_SCALE) === 0) return;
    view.setUint16(at + 17, WINDOW_SCALE);
    view.setUint8(at + 19, traits & SCALE_BITS);
  }
}
