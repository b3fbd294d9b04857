// Codec of IGMP (RFC 2236, RFC 3376) and MLD (RFC 2710, RFC 3810).

import { GATEWAY_MAC, GATEWAY_MAC_WORDS, type Ipv4 } from '../../core/net/address.ts';
import { AddressWords, linkLocalOf } from '../../core/net/address-words.ts';
import { fold16, sum16BigEndian } from '../../core/net/checksum.ts';
import type { Ip } from '../../core/net/ip.ts';
import { IPV6_HEADER_BYTES, IPV6_SOURCE_OFFSET } from '../../core/net/ipv6-headers.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  ETHERTYPE_IPV6,
  Packet,
  PROTO_ICMPV6,
  parseFrame,
  writeMacWords,
} from '../../core/net/packet.ts';
import { ALL_HOSTS_WORD, isCarriedGroup, LINK_SCOPE_WORD } from './group-addresses.ts';

export const PROTO_IGMP = 2;

/** Interval between general queries (RFC 3376 section 8.2). */
export const QUERY_INTERVAL_MS = 125_000;
/** Timeout of a host's response to a periodic query (RFC 3376 section 8.3). */
export const QUERY_RESPONSE_MS = 10_000;
/** Number of lost messages, plus one, that a membership survives (RFC 3376 section 8.1). */
const ROBUSTNESS = 2;
/** Timeout of a membership without a report (RFC 3376 section 8.4). */
export const MEMBERSHIP_MS: number = ROBUSTNESS * QUERY_INTERVAL_MS + QUERY_RESPONSE_MS;

const IGMP_QUERY = 0x11;
const IGMP_V1_REPORT = 0x12;
const IGMP_V2_REPORT = 0x16;
const IGMP_V2_LEAVE = 0x17;
const IGMP_V3_REPORT = 0x22;
const MLD_QUERY = 130;
const MLD_V1_REPORT = 131;
const MLD_V1_DONE = 132;
const MLD_V2_REPORT = 143;
const HEADER_BYTES = 8;

/** Types of group records, in the order of their numbers from 1 (RFC 3376 section 4.2.12). */
const RECORD_TYPES = ['is-in', 'is-ex', 'to-in', 'to-ex', 'allow', 'block'] as const;

/** State, or change of state, that a host reports for one group. */
export interface GroupRecord {
  readonly type: (typeof RECORD_TYPES)[number];
  readonly group: Ip;
  /** Opaque keys of the listed sources. */
  readonly sources: readonly string[];
}

/** Checks whether a packet has the type of a report or a leave. Allocates nothing. */
export function isReport(view: DataView, packet: Packet): boolean {
  if (packet.isFragment) return false;
  if (packet.family === 6) {
    const type = packet.icmpType;
    return type === MLD_V1_REPORT || type === MLD_V1_DONE || type === MLD_V2_REPORT;
  }
  if (packet.family !== 4 || packet.protocol !== PROTO_IGMP) return false;
  if (packet.ipTotalBytes - packet.ipHeaderBytes < HEADER_BYTES) return false;
  const type = view.getUint8(packet.l4Start);
  return (
    type === IGMP_V1_REPORT ||
    type === IGMP_V2_REPORT ||
    type === IGMP_V2_LEAVE ||
    type === IGMP_V3_REPORT
  );
}

/**
 * Reads a frame with a report or a leave of any version. Omits records of unknown types, and of
 * groups that networks do not carry.
 *
 * @returns no records for another frame, a truncated message or a wrong checksum
 */
export function readReport(frame: Uint8Array): GroupRecord[] {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const packet = new Packet();
  if (parseFrame(view, 0, frame.length, packet) !== 'none' || !isReport(view, packet)) return [];
  const { family, l4Start, sourceStart } = packet;
  const bytes = packet.ipTotalBytes - packet.ipHeaderBytes;
  const pseudo = family === 6 ? pseudoHeaderSum(view, sourceStart, bytes) : 0;
  if (fold16(pseudo + sum16BigEndian(view, l4Start, bytes)) !== 0xffff) return [];
  const type = view.getUint8(l4Start);
  if (type === IGMP_V3_REPORT || type === MLD_V2_REPORT) return readRecords(view, packet);
  if (family === 6 && bytes < HEADER_BYTES + 16) return [];
  const group = groupAt(view, l4Start + (family === 6 ? HEADER_BYTES : 4), family);
  // RFC 3376 section 7.3.2 translates the older messages like this.
  const isLeave = type === IGMP_V2_LEAVE || type === MLD_V1_DONE;
  return group === undefined ? [] : [{ type: isLeave ? 'to-in' : 'is-ex', group, sources: [] }];
}

// | type 8 | words of auxiliary data 8 | number of sources 16 | group | sources | auxiliary data |
function readRecords(view: DataView, packet: Packet): GroupRecord[] {
  const { family, l4Start } = packet;
  const end = packet.ipStart + packet.ipTotalBytes;
  const addressBytes = family === 6 ? 16 : 4;
  const records: GroupRecord[] = [];
  const source = new AddressWords();
  let at = l4Start + HEADER_BYTES;
  for (let left = view.getUint16(l4Start + 6); left > 0; left -= 1) {
    const first = at + 4 + addressBytes;
    if (first > end) return [];
    const length = view.getUint16(at + 2);
    const next = first + length * addressBytes + view.getUint8(at + 1) * 4;
    if (next > end) return [];
    const type = RECORD_TYPES[view.getUint8(at) - 1];
    const group = groupAt(view, at + 4, family);
    const sources = Array.from({ length }, (_, index) => {
      source.read(view, first + index * addressBytes, family);
      return `${source.w0} ${source.w1} ${source.w2} ${source.w3}`;
    });
    if (type !== undefined && group !== undefined) records.push({ type, group, sources });
    at = next;
  }
  return records;
}

function groupAt(view: DataView, at: number, family: Packet['family']): Ip | undefined {
  const group = new AddressWords();
  group.read(view, at, family);
  return group.isIpv4 === (family === 4) && isCarriedGroup(group) ? group.toIp() : undefined;
}

function pseudoHeaderSum(view: DataView, sourceStart: number, bytes: number): number {
  return sum16BigEndian(view, sourceStart, 32) + PROTO_ICMPV6 + bytes;
}

const QUERY_TIMING = (ROBUSTNESS << 8) | (QUERY_INTERVAL_MS / 1000);
const IGMP_IP_HEADER_BYTES = 24;
const IGMP_QUERY_BYTES = 12;
const HOP_BY_HOP_BYTES = 8;
const MLD_QUERY_BYTES = 28;
/** Source of MLD queries, which hosts accept only from a link-local address (RFC 3810 section 5.1.14). */
const MLD_QUERIER = linkLocalOf(GATEWAY_MAC);

/** Maximum size of a frame with a query. */
export const QUERY_FRAME_BYTES_MAX: number =
  ETHERNET_HEADER_BYTES + IPV6_HEADER_BYTES + HOP_BY_HOP_BYTES + MLD_QUERY_BYTES;

/**
 * Writes an IGMPv3 general query, which IGMPv2 hosts also answer. Returns the frame's size.
 *
 * @param responseMs - Timeout of the response: a multiple of 100, up to 12,700.
 */
export function writeIgmpQuery(view: DataView, at: number, from: Ipv4, responseMs: number): number {
  const ip = beginQuery(view, at, ETHERTYPE_IPV4);
  const igmp = ip + IGMP_IP_HEADER_BYTES;
  view.setUint16(at, 0x0100);
  view.setUint32(at + 2, 0x5e00_0001);
  view.setUint16(ip, 0x46c0);
  view.setUint16(ip + 2, IGMP_IP_HEADER_BYTES + IGMP_QUERY_BYTES);
  view.setUint16(ip + 8, (1 << 8) | PROTO_IGMP);
  view.setUint32(ip + 12, from);
  view.setInt32(ip + 16, ALL_HOSTS_WORD);
  view.setUint16(ip + 20, 0x9404); // Router Alert (RFC 2113).
  view.setUint16(ip + 10, ~sum16BigEndian(view, ip, IGMP_IP_HEADER_BYTES) & 0xffff);
  view.setUint16(igmp, (IGMP_QUERY << 8) | (responseMs / 100));
  view.setUint16(igmp + 8, QUERY_TIMING);
  view.setUint16(igmp + 2, ~sum16BigEndian(view, igmp, IGMP_QUERY_BYTES) & 0xffff);
  return igmp + IGMP_QUERY_BYTES - at;
}

/**
 * Writes an MLDv2 general query, which MLDv1 hosts also answer. Returns the frame's size.
 *
 * @param responseMs - Timeout of the response, up to 32,767.
 */
export function writeMldQuery(view: DataView, at: number, responseMs: number): number {
  const ip = beginQuery(view, at, ETHERTYPE_IPV6);
  const source = ip + IPV6_SOURCE_OFFSET;
  const options = ip + IPV6_HEADER_BYTES;
  const mld = options + HOP_BY_HOP_BYTES;
  view.setUint16(at, 0x3333);
  view.setUint32(at + 2, 1);
  view.setUint8(ip, 0x60);
  view.setUint16(ip + 4, HOP_BY_HOP_BYTES + MLD_QUERY_BYTES);
  view.setUint16(ip + 6, 1); // A hop-by-hop header follows, and the hop limit is 1.
  MLD_QUERIER.replaceAt(view, source, 6);
  view.setInt32(source + 16, LINK_SCOPE_WORD);
  view.setInt32(source + 28, 1);
  view.setUint8(options, PROTO_ICMPV6);
  view.setUint16(options + 2, 0x0502); // Router Alert for MLD (RFC 2711).
  view.setUint16(options + 6, 0x0100); // Padding.
  view.setUint8(mld, MLD_QUERY);
  view.setUint16(mld + 4, responseMs);
  view.setUint16(mld + 24, QUERY_TIMING);
  const pseudo = pseudoHeaderSum(view, source, MLD_QUERY_BYTES);
  view.setUint16(mld + 2, ~fold16(pseudo + sum16BigEndian(view, mld, MLD_QUERY_BYTES)) & 0xffff);
  return QUERY_FRAME_BYTES_MAX;
}

/** Clears a query's buffer, and writes its source MAC and EtherType. Returns the IP header's offset. */
function beginQuery(view: DataView, at: number, etherType: number): number {
  for (let index = 0; index < QUERY_FRAME_BYTES_MAX; index += 1) view.setUint8(at + index, 0);
  writeMacWords(view, at + 6, GATEWAY_MAC_WORDS);
  view.setUint16(at + 12, etherType);
  return at + ETHERNET_HEADER_BYTES;
}
