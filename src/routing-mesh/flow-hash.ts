import type { AddressWords } from '../core/net/address-words.ts';

/**
 * Computes the MurmurHash3 (x86, 32 bits, seed 0) that selects a client's slot in a Maglev table.
 * The hash has no key. Every node, even after a restart, must pick the same backend for a
 * connection first seen mid-stream. An IPv4 address contributes one word, an IPv6 address four.
 *
 * @param client - Address of the client.
 * @param vip - Destination address, of the same family.
 * @param portAndProtocol - Client port in the high 16 bits, IP protocol in the low 16 bits.
 * @returns a signed 32-bit integer
 */
export function pickHash(client: AddressWords, vip: AddressWords, portAndProtocol: number): number {
  const isIpv4 = client.isIpv4;
  const afterClient = isIpv4 ? mixWord(0, client.w3) : mixAddress(0, client);
  const afterVip = isIpv4 ? mixWord(afterClient, vip.w3) : mixAddress(afterClient, vip);
  // MurmurHash3 ends by mixing in the input length: 12 bytes for IPv4, 36 for IPv6.
  return avalanche(mixWord(afterVip, portAndProtocol) ^ (isIpv4 ? 12 : 36));
}

/** Derives a signed 32-bit hash that is independent of `hash` and of the results for other seeds. */
export function rehash(hash: number, seed: number): number {
  return avalanche(mixWord(seed, hash));
}

/**
 * Hashes UTF-16 code units to an unsigned 32-bit integer, independently for each `seed`.
 * MurmurHash3's finalizer follows FNV-1a, which mixes the high bits of short strings poorly.
 */
export function hashString(text: string, seed: number): number {
  let hash = 0x811c9dc5 ^ seed;
  for (let at = 0; at < text.length; at++) {
    const unit = text.charCodeAt(at);
    hash = Math.imul(hash ^ (unit & 0xff), 0x01000193);
    hash = Math.imul(hash ^ (unit >>> 8), 0x01000193);
  }
  return avalanche(hash) >>> 0;
}

function mixWord(hash: number, word: number): number {
  let k = Math.imul(word, 0xcc9e2d51);
  k = Math.imul((k << 15) | (k >>> 17), 0x1b873593);
  const mixed = hash ^ k;
  return (Math.imul((mixed << 13) | (mixed >>> 19), 5) + 0xe6546b64) | 0;
}

function mixAddress(hash: number, { w0, w1, w2, w3 }: AddressWords): number {
  return mixWord(mixWord(mixWord(mixWord(hash, w0), w1), w2), w3);
}

function avalanche(value: number): number {
  let hash = value;
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}
