// ARP and Neighbor Discovery for floating addresses on the underlay.

import { macWords, parseMac } from '../../core/address.ts';
import { type Ip, isIpv6 } from '../../core/ip.ts';
import { IPV6_HOP_LIMIT_OFFSET } from '../../core/ipv6-headers.ts';
import { ETHERTYPE_ARP, hasMacAt, Packet, parseFrame } from '../../core/packet.ts';
import { addressProbe } from '../../io/linux/address-claims.ts';
import { ipIn } from '../../io/linux/netlink.ts';
import {
  ARP_FRAME_BYTES,
  answerArp,
  arpSenderAt,
  arpTargetAt,
  isArpRequest,
} from '../../vxlan/arp.ts';
import {
  isNeighborSolicitation,
  NEIGHBOR_ADVERTISEMENT_FRAME_BYTES,
  writeNeighborAdvertisement,
} from '../../vxlan/nd.ts';

/** ICMPv6 type of a Neighbor Advertisement, and the offset of its target (RFC 4861 section 4.4). */
const NEIGHBOR_ADVERTISEMENT = 136;
const TARGET_OFFSET = 8;
/** Hop limit that proves that no router forwarded an advertisement (RFC 4861 section 7.1.2). */
const HOP_LIMIT = 255;

/** Meaning of a received frame. */
export interface NeighborMessage {
  /** Address that the sender asks for. */
  readonly asked?: Ip | undefined;
  /** Address that the sender presents as its own. */
  readonly claimed?: Ip | undefined;
}

/** Reads an ARP or Neighbor Discovery frame. Ignores other frames, and frames from `ownMac`. */
export function readNeighborFrame(frame: Uint8Array, ownMac: string): NeighborMessage {
  const { view, packet } = parse(frame);
  if (packet === undefined || hasMacAt(view, 6, macWords(parseMac(ownMac)))) return {};
  if (packet.etherType === ETHERTYPE_ARP) {
    if (frame.length < ARP_FRAME_BYTES) return {};
    const [claimed, target] = [view.getUint32(arpSenderAt(0)), view.getUint32(arpTargetAt(0))];
    const isQuestion = isArpRequest(view, 0, frame.length) && target !== claimed;
    return { claimed, asked: isQuestion ? target : undefined };
  }
  if (packet.family !== 6) return {};
  if (view.getUint8(packet.ipStart + IPV6_HOP_LIMIT_OFFSET) !== HOP_LIMIT) return {};
  const at = packet.l4Start + TARGET_OFFSET;
  const target = at + 16 <= frame.length ? ipIn(frame.subarray(at, at + 16)) : undefined;
  if (packet.icmpType === NEIGHBOR_ADVERTISEMENT) return { claimed: target };
  return isNeighborSolicitation(view, packet) ? { asked: target } : {};
}

/** Builds the answer to a frame that asks for an address. */
export function answerFrame(question: Uint8Array, mac: string): Uint8Array {
  const frame = new Uint8Array(question.length + NEIGHBOR_ADVERTISEMENT_FRAME_BYTES);
  frame.set(question);
  const { view, packet } = parse(frame);
  const owner = macWords(parseMac(mac));
  if (packet?.family === 6) {
    writeNeighborAdvertisement(view, question.length, packet, owner, false);
    return frame.subarray(question.length);
  }
  answerArp(view, 0, owner);
  return frame.subarray(0, ARP_FRAME_BYTES);
}

/**
 * Builds an ARP announcement (RFC 5227 section 2.3) or an unsolicited Neighbor Advertisement
 * (RFC 4861 section 7.2.6).
 */
export function announcementFrame(address: Ip, mac: string): Uint8Array {
  const probe = addressProbe(mac, address);
  // The answer to a duplicate address probe is unsolicited, and goes to all nodes.
  if (isIpv6(address)) return answerFrame(probe, mac);
  probe.writeUInt32BE(address, arpSenderAt(0));
  return probe;
}

function parse(frame: Uint8Array): { readonly view: DataView; readonly packet?: Packet } {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const packet = new Packet();
  return parseFrame(view, 0, frame.length, packet) === 'none' ? { view, packet } : { view };
}
