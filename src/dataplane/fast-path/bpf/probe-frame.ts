// Format of a probe of the fast path port. A kernel VXLAN device accepts only Ethernet frames, and
// the BPF program sends only IP. The path probe is therefore the payload of an inner UDP datagram.
// The datagram travels on VNI 0, which no network has, and never enters an IP stack.

import type { Random } from '../../../core/capabilities.ts';
import { GATEWAY_MAC_WORDS } from '../../../core/net/address.ts';
import { sum16BigEndian } from '../../../core/net/checksum.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  IPV4_HEADER_BYTES_MIN,
  PROTO_UDP,
  UDP_HEADER_BYTES,
  writeMacWords,
} from '../../../core/net/packet.ts';
import { packOwner } from '../../../routing-mesh/connections/flow-key.ts';
import { Entry, portsForHash, TO_VTEP } from './entry.ts';

/** Offloads of a network card that probes test. The second depends on the first. */
export const TUNNEL_OFFLOADS = ['checksum', 'segmentation'] as const;
export type TunnelOffload = (typeof TUNNEL_OFFLOADS)[number];

/** VNI of the probes of the fast path port. */
export const PROBE_VNI = 0;
/** Size of the inner headers in front of the path probe. */
export const PROBE_FRAME_HEADER_BYTES: number =
  ETHERNET_HEADER_BYTES + IPV4_HEADER_BYTES_MIN + UDP_HEADER_BYTES;
const IPV4_WITHOUT_OPTIONS = 0x45;
const TTL = 64;
/** Range of the outer source ports of the BPF program (RFC 7348 section 5). */
const SOURCE_PORT_MIN = 49_152;
const SOURCE_PORTS = 16_384;

/** Draws outer source ports for probes, from the range that flows use. */
export function drawSourcePorts(random: Random, count: number): number[] {
  return Array.from(
    { length: count },
    () => SOURCE_PORT_MIN + Math.floor(random.next() * SOURCE_PORTS),
  );
}

/**
 * Sets the inner ports of a probe frame and of its entry, so that the BPF program sends the frame
 * from `sourcePort`. The program takes that port from the lower bits of the flow's hash.
 */
export function steerProbe(view: DataView, start: number, entry: Entry, sourcePort: number): void {
  const ports = portsForHash(entry.from.key, sourcePort);
  entry.from.key.ports = ports;
  entry.to.key.ports = ports;
  view.setInt32(start + ETHERNET_HEADER_BYTES + IPV4_HEADER_BYTES_MIN, ports);
}

/** Writes the inner headers for a path probe of `probeBytes`. All addresses and ports are zero. */
export function writeProbeFrame(view: DataView, start: number, probeBytes: number): void {
  const udp = start + ETHERNET_HEADER_BYTES + IPV4_HEADER_BYTES_MIN;
  writeProbeHeaders(view, start, PROTO_UDP, UDP_HEADER_BYTES + probeBytes);
  view.setUint32(udp, 0);
  view.setUint16(udp + 4, UDP_HEADER_BYTES + probeBytes);
  view.setUint16(udp + 6, 0);
}

/** Writes the Ethernet and IP headers of a probe frame, for an IP payload of `payloadBytes`. */
export function writeProbeHeaders(
  view: DataView,
  start: number,
  protocol: number,
  payloadBytes: number,
): void {
  const ip = start + ETHERNET_HEADER_BYTES;
  for (let at = ip; at < ip + IPV4_HEADER_BYTES_MIN; at += 2) view.setUint16(at, 0);
  writeMacWords(view, start, GATEWAY_MAC_WORDS);
  writeMacWords(view, start + 6, GATEWAY_MAC_WORDS);
  view.setUint16(start + 12, ETHERTYPE_IPV4);
  view.setUint8(ip, IPV4_WITHOUT_OPTIONS);
  view.setUint16(ip + 2, IPV4_HEADER_BYTES_MIN + payloadBytes);
  view.setUint8(ip + 8, TTL);
  view.setUint8(ip + 9, protocol);
  view.setUint16(ip + 10, ~sum16BigEndian(view, ip, IPV4_HEADER_BYTES_MIN));
}

/** Returns an entry that sends probe frames. The caller sets the interface, VTEP and port. */
export function probeEntry(protocol: number): Entry {
  const entry = new Entry();
  for (const { key, macs } of [entry.from, entry.to]) {
    key.owner = packOwner(PROBE_VNI, protocol);
    key.source.setIpv4(0);
    key.destination.setIpv4(0);
    writeMacWords(macs, 0, GATEWAY_MAC_WORDS);
    writeMacWords(macs, 6, GATEWAY_MAC_WORDS);
  }
  entry.target = TO_VTEP;
  entry.mtuBytes = 0xffff;
  return entry;
}
