import { AddressWords } from '../core/net/address-words.ts';
import { applyDelta, delta16, fold16 } from '../core/net/checksum.ts';
import { type Packet, PROTO_TCP, PROTO_UDP } from '../core/net/packet.ts';

/** Addresses and ports after NAT, in the packet's address family. The object is reused. */
export class Rewrite {
  readonly source: AddressWords = new AddressWords();
  readonly destination: AddressWords = new AddressWords();
  sourcePort = 0;
  destinationPort = 0;
}

/** Offsets of the checksum field in the TCP, UDP and IPv4 headers. */
export const TCP_CHECKSUM_OFFSET = 16;
export const UDP_CHECKSUM_OFFSET = 6;
export const IPV4_CHECKSUM_OFFSET = 10;

/**
 * Rewrites the addresses in `view` and `packet`, and updates the IPv4 header checksum. Returns the
 * change in the pseudo-header sum.
 */
export function rewriteAddresses(view: DataView, packet: Packet, to: Rewrite): number {
  const { family, ipStart } = packet;
  const delta =
    to.source.replaceAt(view, packet.sourceStart, family) +
    to.destination.replaceAt(view, packet.destinationStart, family);
  packet.source = to.source.w3 >>> 0;
  packet.destination = to.destination.w3 >>> 0;
  if (family === 4) {
    const at = ipStart + IPV4_CHECKSUM_OFFSET;
    view.setUint16(at, applyDelta(view.getUint16(at), delta));
  }
  return delta;
}

/**
 * Rewrites the addresses and ports of a TCP or UDP packet, both in `view` and in `packet`.
 * Checksums are updated incrementally (RFC 1624), so a superframe costs no more than a small
 * packet. A non-first fragment has no ports, so only its addresses change.
 *
 * @param partialChecksum - True if the frame carries `VIRTIO_NET_HDR_F_NEEDS_CSUM`. The checksum
 *   field then holds the uncomplemented pseudo-header sum, which excludes the ports.
 */
export function rewritePacket(
  view: DataView,
  packet: Packet,
  to: Rewrite,
  partialChecksum: boolean,
): void {
  const addresses = rewriteAddresses(view, packet, to);
  const isTcp = packet.protocol === PROTO_TCP;
  if (packet.isLaterFragment || !(isTcp || packet.protocol === PROTO_UDP)) return;

  const l4 = packet.l4Start;
  const ports =
    delta16(packet.sourcePort, to.sourcePort) + delta16(packet.destinationPort, to.destinationPort);
  view.setUint16(l4, to.sourcePort);
  view.setUint16(l4 + 2, to.destinationPort);
  packet.sourcePort = to.sourcePort;
  packet.destinationPort = to.destinationPort;
  const at = l4 + (isTcp ? TCP_CHECKSUM_OFFSET : UDP_CHECKSUM_OFFSET);
  const before = view.getUint16(at);
  if (partialChecksum) view.setUint16(at, fold16(before + addresses));
  else if (isTcp) view.setUint16(at, applyDelta(before, addresses + ports));
  else view.setUint16(at, updateUdpChecksum(before, addresses + ports));
}

/**
 * Applies `delta` to a UDP checksum. A zero field means "no checksum" and stays zero; a computed
 * zero becomes 0xffff (RFC 768).
 * IPv6 allows a zero field only for tunnels (RFC 6935). The field stays zero there too, and the
 * receiver decides.
 */
export function updateUdpChecksum(checksum: number, delta: number): number {
  if (checksum === 0) return 0;
  const updated = applyDelta(checksum, delta);
  return updated === 0 ? 0xffff : updated;
}
