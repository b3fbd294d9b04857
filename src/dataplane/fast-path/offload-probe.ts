// Format of the probes that need a network card's offloads for tunnels, as the tasks' TCP does. A
// faulty card or driver loses or corrupts these packets, and passes those of probe-frame.ts.
//
// The frame is a TCP segment with a partial checksum, or a superframe of two segments. Its last bytes
// are a path probe of the minimum size, which is thus found whether or not the receiver coalesces.

import { fold16, sum16BigEndian } from '../../core/net/checksum.ts';
import {
  ETHERNET_HEADER_BYTES,
  IPV4_HEADER_BYTES_MIN,
  PROTO_TCP,
  TCP_ACK,
  TCP_HEADER_BYTES_MIN,
  TCP_PSH,
} from '../../core/net/packet.ts';
import { PROBE_HEADER_BYTES } from '../../vxlan/path-probe.ts';
import {
  GSO_NONE,
  GSO_TCPV4,
  type Offload,
  writeNeedsChecksum,
  writeSuperframe,
} from '../offload.ts';
import { type TunnelOffload, writeProbeHeaders } from './bpf/probe-frame.ts';

const PROTOCOL_AT = ETHERNET_HEADER_BYTES + 9;
const TCP_AT = ETHERNET_HEADER_BYTES + IPV4_HEADER_BYTES_MIN;
const HEADER_BYTES = TCP_AT + TCP_HEADER_BYTES_MIN;
const CHECKSUM_OFFSET = 16;
/** Maximum payload of a segment. A jumbo frame needs less, and two such segments fit into 64 KiB. */
const SEGMENT_BYTES_MAX = 16_384;

/**
 * Writes a frame at `start` and its virtio-net header, and returns the frame's size. The caller
 * writes the path probe into the last {@link PROBE_HEADER_BYTES}.
 *
 * @param wireBytes - Size of the frame of each segment of a superframe.
 */
export function writeOffloadProbe(
  view: DataView,
  { header, start }: { readonly header: number; readonly start: number },
  offload: TunnelOffload,
  wireBytes: number,
): number {
  const gsoBytes = Math.min(
    Math.max(wireBytes - HEADER_BYTES, PROBE_HEADER_BYTES),
    SEGMENT_BYTES_MAX,
  );
  const bytes = HEADER_BYTES + (offload === 'checksum' ? PROBE_HEADER_BYTES : 2 * gsoBytes);
  const tcp = start + TCP_AT;
  new Uint8Array(view.buffer, view.byteOffset + start, bytes).fill(0);
  writeProbeHeaders(view, start, PROTO_TCP, bytes - TCP_AT);
  view.setUint8(tcp + 12, (TCP_HEADER_BYTES_MIN / 4) << 4);
  view.setUint8(tcp + 13, TCP_ACK | TCP_PSH);
  view.setUint16(tcp + CHECKSUM_OFFSET, pseudoHeaderSum(bytes));
  if (offload === 'checksum') writeNeedsChecksum(view, header, TCP_AT, CHECKSUM_OFFSET);
  else {
    const checksum = { checksumStart: TCP_AT, checksumOffset: CHECKSUM_OFFSET };
    const segments = { gsoType: GSO_TCPV4, headerBytes: HEADER_BYTES, gsoBytes };
    writeSuperframe(view, header, { ...segments, ...checksum });
  }
  return bytes;
}

/** Checks whether a frame on the VNI of the probes belongs to a probe of an offload. */
export function isOffloadProbe(view: DataView, start: number, bytes: number): boolean {
  const isLongEnough = bytes >= HEADER_BYTES + PROBE_HEADER_BYTES;
  return isLongEnough && view.getUint8(start + PROTOCOL_AT) === PROTO_TCP;
}

/**
 * Checks the checksums of a received frame, as a task's kernel would. A superframe's were verified
 * when it was coalesced, and a partial one has crossed no wire.
 */
export function isIntact(view: DataView, start: number, bytes: number, offload: Offload): boolean {
  if (offload.needsChecksum || offload.gsoType !== GSO_NONE) return true;
  const ofIp = sum16BigEndian(view, start + ETHERNET_HEADER_BYTES, IPV4_HEADER_BYTES_MIN);
  const ofTcp = sum16BigEndian(view, start + TCP_AT, bytes - TCP_AT) + pseudoHeaderSum(bytes);
  return ofIp === 0xffff && fold16(ofTcp) === 0xffff;
}

/** Returns the sum of the pseudo-header of a frame whose addresses are zero. */
function pseudoHeaderSum(frameBytes: number): number {
  return fold16(PROTO_TCP + frameBytes - TCP_AT);
}
