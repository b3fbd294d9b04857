import { applyDelta, delta16, swap16 } from '../core/net/checksum.ts';
import { IPV6_HEADER_BYTES } from '../core/net/ipv6-headers.ts';
import {
  IPV4_HEADER_BYTES_MIN,
  type Packet,
  PROTO_TCP,
  TCP_HEADER_BYTES_MIN,
  TCP_SYN,
} from '../core/net/packet.ts';
import { TCP_CHECKSUM_OFFSET } from './nat.ts';
import { nextOption, OPTION_MSS } from './tcp-options.ts';

/** Length of the MSS option (RFC 9293 section 3.1). */
const OPTION_MSS_BYTES = 4;

/**
 * Clamps the MSS option of a SYN or SYN-ACK to fit `mtuBytes`, so later segments need no splitting.
 * Leaves a segment unchanged if its options are malformed or include no MSS.
 *
 * @param packet - Packet parsed from `view`. Its headers and payload are untrusted.
 * @param mtuBytes - Maximum inner IP packet size on the path.
 * @param partialChecksum - True if the TCP checksum field holds only the pseudo-header sum. That
 *   sum excludes options and stays unchanged.
 * @returns true if the segment was changed
 */
export function clampMss(
  view: DataView,
  packet: Packet,
  mtuBytes: number,
  partialChecksum: boolean,
): boolean {
  if (packet.protocol !== PROTO_TCP || (packet.tcpFlags & TCP_SYN) === 0) return false;
  if (packet.isFragment) return false;
  const at = mssOption(view, packet);
  if (at === 0) return false;
  const ipBytes = packet.family === 6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES_MIN;
  const fitting = mtuBytes - ipBytes - TCP_HEADER_BYTES_MIN;
  const announced = view.getUint16(at + 2);
  if (announced <= fitting || fitting <= 0) return false;
  view.setUint16(at + 2, fitting);
  if (partialChecksum) return true;
  // At an odd offset, the MSS value straddles two checksum words, so its bytes count swapped.
  const isOdd = ((at - packet.l4Start) & 1) === 1;
  const delta = isOdd ? delta16(swap16(announced), swap16(fitting)) : delta16(announced, fitting);
  const checksumAt = packet.l4Start + TCP_CHECKSUM_OFFSET;
  view.setUint16(checksumAt, applyDelta(view.getUint16(checksumAt), delta));
  return true;
}

/** Returns the offset of a TCP segment's MSS option, or 0 if it is missing or malformed. */
function mssOption(view: DataView, packet: Packet): number {
  const end = packet.l4Start + packet.l4HeaderBytes;
  let at = nextOption(view, packet.l4Start + TCP_HEADER_BYTES_MIN, end);
  while (at !== 0 && view.getUint8(at) !== OPTION_MSS) {
    at = nextOption(view, at + view.getUint8(at + 1), end);
  }
  return at !== 0 && view.getUint8(at + 1) === OPTION_MSS_BYTES ? at : 0;
}
