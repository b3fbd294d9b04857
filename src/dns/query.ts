import type { Question } from './message-reader.ts';
import { FLAG, HEADER_BYTES, opcodeOf, TYPE, UDP_BYTES_MAX } from './protocol.ts';

/** Fields of a well-formed DNS query that are needed to build the response. */
export interface Query {
  readonly id: number;
  /** Flags word of the header, including RD (recursion desired) and CD (checking disabled). */
  readonly flags: number;
  readonly question: Question;
  /** Question section in wire format. The response copies it, to preserve the letter case. */
  readonly questionBytes: Uint8Array;
  readonly hasEdns: boolean;
  readonly answerBytesMax: number;
}

/** Size of the OPT record that this server writes. The record has no options. */
export const EDNS_BYTES = 11;

/** Returns the header flags of a response: QR and RA, plus the query's OPCODE, RD and CD. */
export function answerFlags(queryFlags: number): number {
  const kept = (opcodeOf(queryFlags) << 11) | FLAG.recursionDesired | FLAG.checkingDisabled;
  return FLAG.response | FLAG.recursionAvailable | (queryFlags & kept);
}

/**
 * Writes an OPT record (RFC 6891 section 6.1.2) into a whole message, and increments ARCOUNT. The
 * record stores the upper eight bits of the 12-bit `rcode`.
 */
export function writeEdns(view: DataView, offset: number, rcode: number): void {
  view.setUint8(offset, 0);
  view.setUint16(offset + 1, TYPE.opt);
  view.setUint16(offset + 3, UDP_BYTES_MAX);
  view.setUint32(offset + 5, (rcode >>> 4) * 0x100_0000);
  view.setUint16(offset + 9, 0);
  view.setUint16(10, view.getUint16(10) + 1);
}

/** Builds a query. With `hasEdns`, it advertises a larger UDP payload size. */
export function upstreamQuery(
  id: number,
  questionBytes: Uint8Array,
  hasEdns: boolean,
  isRecursive = true,
): Uint8Array {
  const end = HEADER_BYTES + questionBytes.length;
  const bytes = new Uint8Array(end + (hasEdns ? EDNS_BYTES : 0));
  const view = new DataView(bytes.buffer);
  view.setUint16(0, id);
  view.setUint16(2, isRecursive ? FLAG.recursionDesired : 0);
  view.setUint16(4, 1);
  bytes.set(questionBytes, HEADER_BYTES);
  if (hasEdns) writeEdns(view, end, 0);
  return bytes;
}
