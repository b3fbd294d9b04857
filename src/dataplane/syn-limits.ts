import type { AddressWords } from '../core/net/address-words.ts';
import { ticksBetween, toTicks } from '../routing-mesh/connections/ticks.ts';

/** Number of buckets, a power of two. The addresses of a /20 have one each. */
const BUCKETS = 4_096;
/** SYNs that a sender may send at once: a full queue of a TAP. */
const BURST = 16_384;
const SYNS_PER_SECOND = 2_000;
const SYNS_PER_TICK = SYNS_PER_SECOND / toTicks(1_000);
/** Further SYNs for each completed handshake. The margin covers those that another thread sees. */
const SYNS_PER_HANDSHAKE = 2;

// Fields of a bucket.
const USED = 0;
const TICKS = 1;
const HANDSHAKES = 2;
const FIELDS = 3;

/**
 * Limit for each sender's SYNs that open no connection. A SYN costs the receiving node more than
 * this one, so a flood would fill that node's socket, where all senders' packets wait in one queue.
 * Every completed handshake raises all limits, because the fast path does not say whose it was.
 * Allocates nothing.
 */
export class SynLimits {
  readonly #buckets = new Int32Array(BUCKETS * FIELDS);
  readonly #completed: { readonly handshakes: number };

  constructor(completed: { readonly handshakes: number }) {
    this.#completed = completed;
  }

  /** Counts a SYN, and returns false if it exceeds its sender's limit. */
  admit({ w0, w1, w2, w3 }: AddressWords, nowMs: number): boolean {
    const folded = w0 ^ w1 ^ w2 ^ w3;
    const at = ((folded ^ (folded >>> 12) ^ (folded >>> 24)) & (BUCKETS - 1)) * FIELDS;
    const buckets = this.#buckets;
    const ticks = toTicks(nowMs);
    const { handshakes } = this.#completed;
    const elapsed = Math.abs(ticksBetween(buckets[at + TICKS] ?? 0, ticks));
    const opened = Math.abs((handshakes - (buckets[at + HANDSHAKES] ?? 0)) | 0);
    const freed =
      Math.min(elapsed, BURST) * SYNS_PER_TICK + Math.min(opened, BURST) * SYNS_PER_HANDSHAKE;
    const used = Math.max(0, (buckets[at + USED] ?? 0) - freed);
    buckets[at + USED] = Math.min(used + 1, BURST);
    buckets[at + TICKS] = ticks;
    buckets[at + HANDSHAKES] = handshakes;
    return used < BURST;
  }
}
