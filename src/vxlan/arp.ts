import type { MacWords } from '../core/net/address.ts';
import { copyMac, ETHERNET_HEADER_BYTES, writeMacWords } from '../core/net/packet.ts';

// ARP packet for Ethernet and IPv4 (RFC 826): | htype | ptype | hlen plen | oper | sha spa tha tpa
// |
const ARP_BYTES = 28;
const HARDWARE_ETHERNET_PROTOCOL_IPV4 = 0x0001_0800;
const LENGTHS = 0x0604;
const REQUEST = 1;
const REPLY = 2;

/** Size of an ARP frame without padding, in bytes. */
export const ARP_FRAME_BYTES: number = ETHERNET_HEADER_BYTES + ARP_BYTES;

/** Checks whether a frame is a well-formed ARP request for an IPv4 address. */
export function isArpRequest(view: DataView, start: number, length: number): boolean {
  if (length < ARP_FRAME_BYTES) return false;
  const arp = start + ETHERNET_HEADER_BYTES;
  return (
    view.getUint32(arp) === HARDWARE_ETHERNET_PROTOCOL_IPV4 &&
    view.getUint16(arp + 4) === LENGTHS &&
    view.getUint16(arp + 6) === REQUEST
  );
}

/** Returns the offset of the target IP address in the ARP frame at `start`. */
export function arpTargetAt(start: number): number {
  return start + ETHERNET_HEADER_BYTES + 24;
}

/** Returns the offset of the sender IP address, which is 0 in an ARP probe (RFC 5227). */
export function arpSenderAt(start: number): number {
  return start + ETHERNET_HEADER_BYTES + 14;
}

/** Turns an ARP request into a reply in place, which resolves the target to `owner`. */
export function answerArp(view: DataView, start: number, owner: MacWords): void {
  const arp = start + ETHERNET_HEADER_BYTES;
  const senderAddress = view.getInt32(arp + 14);
  const target = view.getInt32(arp + 24);
  copyMac(view, arp + 8, start);
  writeMacWords(view, start + 6, owner);
  view.setUint16(arp + 6, REPLY);
  copyMac(view, arp + 8, arp + 18);
  writeMacWords(view, arp + 8, owner);
  view.setInt32(arp + 14, target);
  view.setInt32(arp + 24, senderAddress);
}
