import type { AddressWords } from '../../core/net/address-words.ts';

/**
 * Computes HalfSipHash-1-3 of four 32-bit words, to select a flow's hash bucket in a table.
 * The hash key is secret, because clients choose their ports and could otherwise flood a chosen
 * bucket.
 *
 * Matches the reference implementation (github.com/veorq/SipHash) for a 16-byte message of
 * little-endian words. The round is inlined in one loop, because closures cost four times as much.
 *
 * @returns a signed 32-bit integer
 */
export function keyedFlowHash(
  key: FlowHashKey,
  word0: number,
  word1: number,
  word2: number,
  word3: number,
): number {
  const { low, high } = key;
  let v0 = low;
  let v1 = high;
  let v2 = 0x6c796765 ^ low;
  let v3 = 0x74656462 ^ high;
  // The eight rounds cover four message words, the length word and three finalization rounds.
  for (let round = 0; round < 8; round++) {
    let message = 0;
    if (round === 0) message = word0;
    else if (round === 1) message = word1;
    else if (round === 2) message = word2;
    else if (round === 3) message = word3;
    else if (round === 4) message = 16 << 24;
    else if (round === 5) v2 ^= 0xff;
    v3 ^= message;
    v0 = (v0 + v1) | 0;
    v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
    v0 = (v0 << 16) | (v0 >>> 16);
    v2 = (v2 + v3) | 0;
    v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
    v0 = (v0 + v3) | 0;
    v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
    v2 = (v2 + v1) | 0;
    v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
    v2 = (v2 << 16) | (v2 >>> 16);
    v0 ^= message;
  }
  return v1 ^ v3;
}

export interface FlowHashKey {
  readonly low: number;
  readonly high: number;
}

/** Hashes an IPv6 address to one word with {@link keyedFlowHash}. */
export function keyedAddressHash(key: FlowHashKey, address: AddressWords): number {
  return keyedFlowHash(key, address.w0, address.w1, address.w2, address.w3);
}

/** Hashes the fields of a flow key, in either address family, with {@link keyedFlowHash}. */
export function keyedTupleHash(
  key: FlowHashKey,
  owner: number,
  source: AddressWords,
  destination: AddressWords,
  ports: number,
): number {
  if (source.isIpv4) return keyedFlowHash(key, owner, source.w3, destination.w3, ports);
  const from = keyedAddressHash(key, source);
  return keyedFlowHash(key, owner, from, keyedAddressHash(key, destination), ports);
}
