import { macOfIpv4, parseIpv4 } from '../../../src/core/net/address.ts';
import { fold16, sum16BigEndian } from '../../../src/core/net/checksum.ts';
import { ipWords, isIpv6, parseIp } from '../../../src/core/net/ip.ts';
import { writeMac } from '../../support/samples/macs.ts';

/** Returns the 4 or 16 bytes of an address. */
function bytesOf(text: string): number[] {
  const ip = parseIp(text);
  const words = ipWords(ip).slice(isIpv6(ip) ? 0 : 3);
  return words.flatMap((word) => [
    word >>> 24,
    (word >>> 16) & 255,
    (word >>> 8) & 255,
    word & 255,
  ]);
}

/** Wraps an IGMP or MLD message from 240.0.1.11 in a frame, and sets the message's checksum. */
export function membershipFrame(family: 4 | 6, message: ArrayLike<number>): Uint8Array {
  const { length } = message;
  const header =
    family === 4
      ? [
          0x45,
          0,
          (20 + length) >> 8,
          20 + length,
          0,
          0,
          0,
          0,
          1,
          2,
          0,
          0,
          0,
          0,
          0,
          0,
          224,
          0,
          0,
          22,
        ]
      : [0x60, 0, 0, 0, length >> 8, length, 58, 1, ...bytesOf('::'), ...bytesOf('ff02::16')];
  const start = 14 + header.length;
  const frame = new Uint8Array(start + length);
  const view = new DataView(frame.buffer);
  writeMac(view, 0, family === 4 ? 0x0100_5e00_0016 : 0x3333_0000_0016);
  writeMac(view, 6, macOfIpv4(parseIpv4('240.0.1.11')));
  view.setUint16(12, family === 4 ? 0x0800 : 0x86dd);
  frame.set(header, 14);
  frame.set(message, start);
  if (length < 4) return frame;
  view.setUint16(start + 2, 0);
  const pseudo = family === 4 ? 0 : sum16BigEndian(view, 22, 32) + 58 + length;
  view.setUint16(start + 2, ~fold16(pseudo + sum16BigEndian(view, start, length)) & 0xffff);
  return frame;
}

/** Group record: the number of its type, its group and its sources. */
export type RecordSpec = readonly [type: number, group: string, ...sources: string[]];

/** Builds the message of an IGMPv3 or MLDv2 report. */
export function reportMessage(family: 4 | 6, records: readonly RecordSpec[]): number[] {
  const body = records.flatMap(([type, ...addresses]) => [
    ...[type, 0, 0, addresses.length - 1],
    ...addresses.flatMap(bytesOf),
  ]);
  return [family === 4 ? 0x22 : 143, 0, 0, 0, 0, 0, records.length >> 8, records.length, ...body];
}

/** Builds an IGMPv3 or MLDv2 report, in the family of the first group. */
export function report(...records: readonly RecordSpec[]): Uint8Array {
  const family = records[0]?.[1].includes(':') ? 6 : 4;
  return membershipFrame(family, reportMessage(family, records));
}

/** Builds the message of an IGMPv2 or MLDv1 report or leave. */
export function olderMessage(type: number, group: string): number[] {
  return [type, 0, 0, 0, ...(group.includes(':') ? [0, 0, 0, 0] : []), ...bytesOf(group)];
}

/** Types of the records that join any source, and that leave. */
export const JOIN = 4;
export const LEAVE = 3;
