// Frames for floating addresses on the underlay: ARP, Neighbor Discovery and the nodes' echoes.

import { macWords, parseMac } from '../../../core/net/address.ts';
import { type Ip, isIpv6 } from '../../../core/net/ip.ts';
import { IPV6_HOP_LIMIT_OFFSET } from '../../../core/net/ipv6-headers.ts';
import { ETHERTYPE_ARP, hasMacAt, Packet, parseFrame } from '../../../core/net/packet.ts';
import { addressProbe } from '../../../io/linux/address-claims.ts';
import { ipIn } from '../../../io/routing/netlink.ts';
import {
  ARP_FRAME_BYTES,
  answerArp,
  arpSenderAt,
  arpTargetAt,
  isArpRequest,
} from '../../../vxlan/arp.ts';
import {
  isAddressProbe,
  isNeighborSolicitation,
  NEIGHBOR_ADVERTISEMENT_FRAME_BYTES,
  writeNeighborAdvertisement,
} from '../../../vxlan/nd.ts';
import { NONCE_BYTES } from './peer-liveness.ts';

/** ICMPv6 type of a Neighbor Advertisement, and the offset of its target (RFC 4861 section 4.4). */
const NEIGHBOR_ADVERTISEMENT = 136;
const TARGET_OFFSET = 8;
/** Hop limit that proves that no router forwarded an advertisement (RFC 4861 section 7.1.2). */
const HOP_LIMIT = 255;

/** EtherType of the echoes (IEEE 802 Local Experimental EtherType 1). */
export const ETHERTYPE_ECHO = 0x88b5;
// Echo: | destination 48 | source 48 | EtherType 16 | "weft" | "?" or "!" | nonce 64 | padding |
const ECHO_REQUEST = Buffer.from('\x88\xb5weft?', 'latin1');
const ECHO_REPLY = Buffer.from('\x88\xb5weft!', 'latin1');
const ECHO_KIND_OFFSET = 12;
const ECHO_NONCE_OFFSET = ECHO_KIND_OFFSET + ECHO_REQUEST.length;
const ECHO_FRAME_BYTES = 60;

export interface NeighborMessage {
  /** Address that the sender asks for. */
  readonly asked?: Ip | undefined;
  /** True if a host with an address of its own asks the whole link, so every node should hear it. */
  readonly isSearch?: boolean;
  /** Address that the sender presents as its own. */
  readonly claimed?: Ip | undefined;
}

/** Reads an ARP or Neighbor Discovery frame. Ignores other frames, and frames from `ownMac`. */
export function readNeighborFrame(frame: Uint8Array, ownMac: string): NeighborMessage {
  const { view, packet } = parse(frame);
  if (packet === undefined || hasMacAt(view, 6, macWords(parseMac(ownMac)))) return {};
  const isToAll = (view.getUint8(0) & 1) === 1;
  if (packet.etherType === ETHERTYPE_ARP) {
    if (frame.length < ARP_FRAME_BYTES) return {};
    const [claimed, target] = [view.getUint32(arpSenderAt(0)), view.getUint32(arpTargetAt(0))];
    const isQuestion = isArpRequest(view, 0, frame.length) && target !== claimed;
    return { claimed, asked: isQuestion ? target : undefined, isSearch: isToAll && claimed !== 0 };
  }
  if (packet.family !== 6) return {};
  if (view.getUint8(packet.ipStart + IPV6_HOP_LIMIT_OFFSET) !== HOP_LIMIT) return {};
  const at = packet.l4Start + TARGET_OFFSET;
  const target = at + 16 <= frame.length ? ipIn(frame.subarray(at, at + 16)) : undefined;
  if (packet.icmpType === NEIGHBOR_ADVERTISEMENT) return { claimed: target };
  if (!isNeighborSolicitation(view, packet)) return {};
  return { asked: target, isSearch: isToAll && !isAddressProbe(view, packet) };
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

/** Builds an announcement (RFC 5227 section 2.3, RFC 4861 section 7.2.6). */
export function announcementFrame(address: Ip, mac: string): Uint8Array {
  const probe = addressProbe(mac, address);
  // The answer to a duplicate address probe is unsolicited, and goes to all nodes.
  if (isIpv6(address)) return answerFrame(probe, mac);
  probe.writeUInt32BE(address, arpSenderAt(0));
  return probe;
}

/** Builds the frame that asks the node with the MAC `to` to return `nonce`. */
export function echoRequestFrame(to: Uint8Array, mac: string, nonce: Uint8Array): Uint8Array {
  return Buffer.concat([to, macBytes(mac), ECHO_REQUEST, nonce], ECHO_FRAME_BYTES);
}

/** Returns the reply to an echo request, or the nonce of a reply. Ignores frames to other MACs. */
export function readEchoFrame(
  frame: Uint8Array,
  ownMac: string,
): { readonly reply?: Uint8Array; readonly nonce?: Uint8Array } {
  const own = macBytes(ownMac);
  const kind = frame.subarray(ECHO_KIND_OFFSET, ECHO_NONCE_OFFSET);
  const nonce = frame.subarray(ECHO_NONCE_OFFSET, ECHO_NONCE_OFFSET + NONCE_BYTES);
  if (nonce.length < NONCE_BYTES || !own.equals(frame.subarray(0, 6))) return {};
  if (!ECHO_REQUEST.equals(kind)) return ECHO_REPLY.equals(kind) ? { nonce } : {};
  return {
    reply: Buffer.concat([frame.subarray(6, 12), own, ECHO_REPLY, nonce], ECHO_FRAME_BYTES),
  };
}

export function macBytes(mac: string): Buffer {
  return Buffer.from(mac.replaceAll(':', ''), 'hex');
}

function parse(frame: Uint8Array): { readonly view: DataView; readonly packet?: Packet } {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const packet = new Packet();
  return parseFrame(view, 0, frame.length, packet) === 'none' ? { view, packet } : { view };
}
