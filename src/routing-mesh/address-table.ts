import type { AddressWords } from '../core/net/address-words.ts';
import { type FlowHashKey, keyedFlowHash } from './connections/keyed-hash.ts';
import { ticksBetween } from './connections/ticks.ts';

// Fields of an entry, in 32-bit words. An entry with the value 0 is free.
const VALUE = 0;
const TAG = 1;
const ADDRESS = 2;
const WRITTEN = 6;
const ENTRY_WORDS = 8;
/** Number of entries per hash bucket. */
const WAYS = 8;
const BUCKET_WORDS: number = WAYS * ENTRY_WORDS;
const ABSENT = -1;

export const ADDRESS_ENTRY_BYTES: number = ENTRY_WORDS * 4;

/**
 * Hash table from a tag and an IP address to a non-zero 32-bit value, in memory that packet threads
 * share. Writers hold the connection table's lock. Allocates nothing.
 *
 * The table is BOUNDED by its memory: a full bucket evicts the entry that was written longest ago.
 */
export class AddressTable {
  readonly #words: Int32Array;
  readonly #hashKey: FlowHashKey;
  readonly #bucketMask: number;

  /** @param words - Memory for a number of entries that is a power of two, and at least 8. */
  constructor(words: Int32Array, hashKey: FlowHashKey) {
    this.#words = words;
    this.#hashKey = hashKey;
    this.#bucketMask = words.length / BUCKET_WORDS - 1;
  }

  /** Returns an entry's value, or 0 if there is no entry. */
  get(tag: number, address: AddressWords): number {
    const at = this.#find(this.#bucketOf(tag, address), tag, address);
    return at === ABSENT ? 0 : this.#word(at + VALUE);
  }

  /** Returns an entry's value, or 0 if nothing has written the entry since the tick `since`. */
  getRecent(tag: number, address: AddressWords, since: number): number {
    const at = this.#find(this.#bucketOf(tag, address), tag, address);
    if (at === ABSENT || ticksBetween(since, this.#word(at + WRITTEN)) < 0) return 0;
    return this.#word(at + VALUE);
  }

  /** Returns the tick of an entry's last write, or 0 if there is no entry. */
  writtenAt(tag: number, address: AddressWords): number {
    const at = this.#find(this.#bucketOf(tag, address), tag, address);
    return at === ABSENT ? 0 : this.#word(at + WRITTEN);
  }

  /** Writes an entry at the tick `now`. The value 0 removes the entry. */
  set(tag: number, address: AddressWords, value: number, now: number): void {
    const words = this.#words;
    const bucket = this.#bucketOf(tag, address);
    let at = this.#find(bucket, tag, address);
    if (at === ABSENT) {
      if (value === 0) return;
      at = this.#vacancy(bucket);
      words[at + VALUE] = 0; // A killed agent must not leave the old value under the new key.
      words[at + TAG] = tag;
      words[at + ADDRESS] = address.w0;
      words[at + ADDRESS + 1] = address.w1;
      words[at + ADDRESS + 2] = address.w2;
      words[at + ADDRESS + 3] = address.w3;
    }
    words[at + WRITTEN] = now;
    words[at + VALUE] = value;
  }

  #bucketOf(tag: number, { w0, w1, w2, w3 }: AddressWords): number {
    return (keyedFlowHash(this.#hashKey, w0 ^ tag, w1, w2, w3) & this.#bucketMask) * BUCKET_WORDS;
  }

  #find(bucket: number, tag: number, address: AddressWords): number {
    const words = this.#words;
    for (let at = bucket; at < bucket + BUCKET_WORDS; at += ENTRY_WORDS) {
      const isMatch =
        words[at + ADDRESS + 3] === address.w3 &&
        words[at + TAG] === tag &&
        words[at + ADDRESS + 2] === address.w2 &&
        words[at + ADDRESS + 1] === address.w1 &&
        words[at + ADDRESS] === address.w0;
      if (isMatch && words[at + VALUE] !== 0) return at;
    }
    return ABSENT;
  }

  /** Returns a free entry of a bucket, or else the oldest entry. */
  #vacancy(bucket: number): number {
    let oldest = bucket;
    for (let at = bucket; at < bucket + BUCKET_WORDS; at += ENTRY_WORDS) {
      if (this.#word(at + VALUE) === 0) return at;
      if (ticksBetween(this.#word(at + WRITTEN), this.#word(oldest + WRITTEN)) > 0) oldest = at;
    }
    return oldest;
  }

  #word(at: number): number {
    return this.#words[at] ?? 0;
  }
}
