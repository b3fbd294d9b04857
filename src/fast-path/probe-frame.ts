// Format of a probe of the fast path port. A kernel VXLAN device accepts only Ethernet frames, and
// the BPF program sends only IP. The path probe is therefore the payload of an inner UDP datagram.
// The datagram travels on VNI 0, which no network has, and never enters an IP stack.

import { GATEWAY_MAC_WORDS } from '../core/address.ts';
import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_IPV4,
  IPV4_HEADER_BYTES_MIN,
  PROTO_UDP,
  UDP_HEADER_BYTES,
  writeMacWords,
} from '../core/packet.ts';
import { packOwner } from '../routing-mesh/flow-key.ts';
import { Entry, TO_VTEP } from './entry-table.ts';

/** VNI of the probes of the fast path port. */
export const PROBE_VNI = 0;
/** Size of the inner headers in front of the path probe. */
export const PROBE_FRAME_HEADER_BYTES: number =
  ETHERNET_HEADER_BYTES + IPV4_HEADER_BYTES_MIN + UDP_HEADER_BYTES;
const IPV4_WITHOUT_OPTIONS = 0x45;

/** Writes the inner headers for a path probe of `probeBytes`. All addresses and ports are zero. */
export function writeProbeFrame(view: DataView, start: number, probeBytes: number): void {
  const ip = start + ETHERNET_HEADER_BYTES;
  const udp = ip + IPV4_HEADER_BYTES_MIN;
  for (let at = ip; at < udp + UDP_HEADER_BYTES; at += 2) view.setUint16(at, 0);
  writeMacWords(view, start, GATEWAY_MAC_WORDS);
  writeMacWords(view, start + 6, GATEWAY_MAC_WORDS);
  view.setUint16(start + 12, ETHERTYPE_IPV4);
  view.setUint8(ip, IPV4_WITHOUT_OPTIONS);
  view.setUint16(ip + 2, IPV4_HEADER_BYTES_MIN + UDP_HEADER_BYTES + probeBytes);
  view.setUint8(ip + 9, PROTO_UDP);
  view.setUint16(udp + 4, UDP_HEADER_BYTES + probeBytes);
}

/**
 * Returns an entry that sends probe frames to a VTEP. The caller sets the interface, the VTEP and
 * its port.
 */
export function probeEntry(): Entry {
  const entry = new Entry();
  for (const { key, macs } of [entry.from, entry.to]) {
    key.owner = packOwner(PROBE_VNI, PROTO_UDP);
    key.source.setIpv4(0);
    key.destination.setIpv4(0);
    writeMacWords(macs, 0, GATEWAY_MAC_WORDS);
    writeMacWords(macs, 6, GATEWAY_MAC_WORDS);
  }
  entry.target = TO_VTEP;
  entry.mtuBytes = 0xffff;
  return entry;
}
