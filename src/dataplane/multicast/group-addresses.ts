import type { AddressWords } from '../../core/net/address-words.ts';

/** All-hosts group 224.0.0.1, which hosts never report (RFC 3376 section 5). */
export const ALL_HOSTS_WORD: number = 0xe000_0001 | 0;
/** First word of the IPv6 groups with link-local scope, `ff02::/32`. */
export const LINK_SCOPE_WORD: number = 0xff02_0000 | 0;
/** Minimum scope of an IPv6 group that leaves its interface (RFC 4291 section 2.7). */
const LINK_SCOPE = 2;

/**
 * Checks whether networks carry a group. They do not carry the groups that every interface is in
 * without asking: all hosts, all nodes and the solicited-node groups. Allocates nothing.
 */
export function isCarriedGroup(address: AddressWords): boolean {
  const { w0, w1, w2, w3 } = address;
  if (address.isIpv4) return w3 >>> 28 === 0xe && w3 !== ALL_HOSTS_WORD;
  if (w0 >>> 24 !== 0xff || ((w0 >>> 16) & 15) < LINK_SCOPE) return false;
  if (w0 !== LINK_SCOPE_WORD || w1 !== 0) return true;
  const isAllNodes = w2 === 0 && w3 === 1;
  const isSolicitedNode = w2 === 1 && w3 >>> 24 === 0xff;
  return !isAllNodes && !isSolicitedNode;
}

/** Checks whether the MAC at `offset` belongs to `group` (RFC 1112 section 6.4, RFC 2464 section 7). */
export function hasGroupMacAt(view: DataView, offset: number, group: AddressWords): boolean {
  const high = view.getUint16(offset);
  const low = view.getInt32(offset + 2);
  if (group.isIpv4) return high === 0x0100 && low === (0x5e00_0000 | (group.w3 & 0x7f_ffff));
  return high === 0x3333 && low === group.w3;
}
