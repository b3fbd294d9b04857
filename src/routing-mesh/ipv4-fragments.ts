import { sum16BigEndian } from '../core/net/checksum.ts';
import { ETHERNET_HEADER_BYTES, IPV4_HEADER_BYTES_MIN, type Packet } from '../core/net/packet.ts';
import { IPV4_CHECKSUM_OFFSET } from './nat.ts';

// IPv4 flags and fragment offset (RFC 791 section 3.1): | 0 | DF | MF | offset in units of 8 bytes,
// 13 bits |
const DO_NOT_FRAGMENT = 0x4000;
const MORE_FRAGMENTS = 0x2000;
const OFFSET_BITS = 0x1fff;
const OFFSET_UNIT_BYTES = 8;

const OPTION_END = 0;
const OPTION_NONE = 1;
/** Flag of an option that every fragment must carry ("copied", RFC 791 section 3.1). */
const OPTION_COPIED = 0x80;

export function mustNotFragment(view: DataView, packet: Packet): boolean {
  return (view.getUint16(packet.ipStart + 6) & DO_NOT_FRAGMENT) !== 0;
}

/** Returns the payload of each fragment but the last: the largest multiple of 8 that fits, or 0. */
export function fragmentPayloadBytes(packet: Packet, mtuBytes: number): number {
  return Math.max(0, (mtuBytes - packet.ipHeaderBytes) & ~(OFFSET_UNIT_BYTES - 1));
}

/**
 * Writes the Ethernet and IPv4 headers of one fragment of `packet` (RFC 791 section 3.2, "An
 * Example Fragmentation Procedure").
 * The payload is not touched. `packet` may itself be a fragment. In non-first fragments, options
 * without the "copied" flag become padding, so all headers have the same length.
 *
 * @param slot - Destination offset of the headers. Must not overlap the packet.
 * @param packet - Packet parsed from `view`, with complete checksums. It is not modified.
 * @param done - Offset of this fragment within the packet's payload: a multiple of 8.
 * @param payloadBytes - Payload length of this fragment: a multiple of 8, except in the last
 *   fragment.
 * @returns the number of bytes written
 */
export function writeIpv4FragmentHeaders(
  view: DataView,
  slot: number,
  packet: Packet,
  done: number,
  payloadBytes: number,
): number {
  const { start, ipStart, ipHeaderBytes, ipTotalBytes } = packet;
  const headerBytes = ETHERNET_HEADER_BYTES + ipHeaderBytes;
  for (let at = 0; at < headerBytes; at += 1) view.setUint8(slot + at, view.getUint8(start + at));
  const ip = slot + ETHERNET_HEADER_BYTES;
  if (done > 0) padOptions(view, ip + IPV4_HEADER_BYTES_MIN, ip + ipHeaderBytes);
  const original = view.getUint16(ipStart + 6);
  const isLast = ipHeaderBytes + done + payloadBytes >= ipTotalBytes;
  const more = isLast ? original & MORE_FRAGMENTS : MORE_FRAGMENTS;
  const offset = (original & OFFSET_BITS) + done / OFFSET_UNIT_BYTES;
  view.setUint16(ip + 2, ipHeaderBytes + payloadBytes);
  view.setUint16(ip + 6, more | (offset & OFFSET_BITS));
  view.setUint16(ip + IPV4_CHECKSUM_OFFSET, 0);
  view.setUint16(ip + IPV4_CHECKSUM_OFFSET, ~sum16BigEndian(view, ip, ipHeaderBytes) & 0xffff);
  return headerBytes;
}

/** Replaces the options in [start, end) that lack the "copied" flag with NOPs, as Linux does. */
function padOptions(view: DataView, start: number, end: number): void {
  let at = start;
  while (at < end) {
    const kind = view.getUint8(at);
    if (kind === OPTION_END) return;
    if (kind === OPTION_NONE) {
      at += 1;
      continue;
    }
    const bytes = at + 1 < end ? view.getUint8(at + 1) : 0;
    if (bytes < 2 || at + bytes > end) return;
    if ((kind & OPTION_COPIED) === 0) {
      for (let pad = at; pad < at + bytes; pad += 1) view.setUint8(pad, OPTION_NONE);
    }
    at += bytes;
  }
}
