import { type FlowHashKey, keyedTupleHash } from '../routing-mesh/flow-hash.ts';
import { FlowKey } from '../routing-mesh/flow-key.ts';
import { FlowLock } from '../routing-mesh/flow-lock.ts';
import type { FlowTableOptions } from '../routing-mesh/flow-table.ts';
import { FreePages } from '../routing-mesh/free-pages.ts';
import {
  CONNECTION_BYTES,
  ConnectionEntries,
  type Moment,
  NEXT,
  STATUS,
} from './connection-entries.ts';
import { FRAGMENTS, NEW, STATE_MASK } from './connection-status.ts';

// Memory layout: the header, the seqlock versions, one bit per used slot, the first slot of each
// hash bucket, and the entries. Positions count 32-bit words.
const MAGIC = 0x77_66_63_74; // The magic number is "wfct" in ASCII.
/** Version of the memory format. Increment it when the layout or a stored number changes. */
const CONNECTION_TABLE_VERSION = 1;
const HEADER_MAGIC = 0;
const HEADER_VERSION = 1;
const HEADER_CAPACITY = 2;
const HEADER_HASH_KEY = 3;
const HEADER_LOCK = 16;
/** Position of the index of the first word of the bitmap that can have a free slot. */
const HEADER_FIRST_FREE = 17;
const VERSIONS = 512;
/** Number of seqlock versions. A slot shares its version with every 512th slot. */
const STRIPES = 512;
const BITMAP = 1024;
const PAGE_BYTES = 4096;
/** Number of lines in a thread's cache of recent lookups. */
const CACHE_BITS = 12;
/** Maximum steps of a lookup without the lock. A concurrent change can lead the lookup astray. */
const STEPS_MAX = 32;

/** Maximum number of connections on a node. */
export const CONNECTION_CAPACITY = 131_072;
/** Result of a failed lookup. The slot with this number is never used, and serves as scratch. */
export const NO_CONNECTION = 0;

/** Returns the size of everything but the entries. */
export function connectionHeaderBytes(capacity: number): number {
  return Math.ceil(((BITMAP + capacity / 32 + capacity / 2) * 4) / PAGE_BYTES) * PAGE_BYTES;
}

/** Returns the size of the header and the scratch slot, which must be allocated up front. */
export function connectionFixedBytes(capacity: number): number {
  return connectionHeaderBytes(capacity) + PAGE_BYTES;
}

export function connectionTableBytes(capacity: number): number {
  return connectionHeaderBytes(capacity) + capacity * CONNECTION_BYTES;
}

/**
 * Hash table of all flows that pass a node, with one entry for both directions. A new entry takes
 * the lowest free slot, so the memory in use follows the number of connections.
 *
 * The table is BOUNDED by its capacity. Threads share the memory as they share the flow table. Only
 * the constructor allocates.
 */
export class ConnectionTable {
  readonly capacity: number;
  readonly entries: ConnectionEntries;
  /** Status of the connection that the last lookup found. */
  status = 0;
  /** True if the key of the last lookup was that of the client's packets. */
  isFromClient = true;
  readonly #words: Int32Array;
  readonly #buckets: Int32Array;
  readonly #hashKey: FlowHashKey;
  readonly #lock: FlowLock;
  readonly #freePages: FreePages | undefined;
  /** Recent results by a cheap hash of the key: twice the slot, plus 1 for the client's side. */
  readonly #cache = new Int32Array(1 << CACHE_BITS);
  readonly #key = new FlowKey();

  /**
   * @param options - As for a flow table. The capacity is a power of two of at least 32, and the
   *   memory has {@link connectionTableBytes}. A reader joins with the sharing `further`.
   * @throws {Error} if this thread joins a table that the first thread has not initialized
   */
  constructor(options: FlowTableOptions) {
    const { memory, capacity, hashKey, sharing = 'alone', release } = options;
    const { buffer, byteOffset } = memory;
    const headerBytes = connectionHeaderBytes(capacity);
    const words = new Int32Array(buffer, byteOffset, headerBytes / 4);
    const bucketsAt = BITMAP + capacity / 32;
    this.capacity = capacity;
    this.#words = words;
    this.#buckets = words.subarray(bucketsAt, bucketsAt + capacity / 2);
    this.entries = new ConnectionEntries(buffer, byteOffset + headerBytes, capacity);
    if (!hasShape(words, capacity)) {
      if (sharing === 'further') {
        throw new Error('Cannot join a connection table: the first thread has not initialized it');
      }
      initialize(words, capacity, hashKey);
    }
    this.#hashKey = { low: words[HEADER_HASH_KEY] ?? 0, high: words[HEADER_HASH_KEY + 1] ?? 0 };
    const isShared = sharing !== 'alone';
    this.#lock = new FlowLock({
      words,
      lock: HEADER_LOCK,
      versions: VERSIONS,
      stride: 1,
      isShared,
    });
    if (sharing !== 'further') this.#takeOver();
    this.#freePages = release && new FreePages(this, headerBytes, CONNECTION_BYTES, options);
  }

  /** Acquires the writer lock. Every change except of counts and timestamps needs the lock. */
  lock(): void {
    this.#lock.acquire();
  }

  unlock(): void {
    this.#lock.release();
  }

  /**
   * Returns the slot of the connection that has packets with `key`, or {@link NO_CONNECTION}. Sets
   * `status` and `isFromClient`. Takes the lock only to confirm a miss.
   */
  find(key: FlowKey): number {
    const line = lineOf(key);
    const cached = this.#cache[line] ?? 0;
    if (this.#matches(cached >> 1, key, (cached & 1) !== 0)) return cached >> 1;
    return this.#findUncached(key, line);
  }

  #findUncached(key: FlowKey, line: number): number {
    const bucket = this.#bucketOf(key);
    let slot = this.#search(key, bucket, this.#lock.isShared ? STEPS_MAX : this.capacity);
    if (slot === NO_CONNECTION && this.#lock.isShared) {
      this.lock();
      slot = this.#search(key, bucket, this.capacity);
      this.unlock();
    }
    this.#cache[line] = slot * 2 + (this.isFromClient ? 1 : 0);
    return slot;
  }

  /** Looks up a key as {@link find} does. The caller must hold the lock, and have changed nothing. */
  findLocked(key: FlowKey): number {
    const cached = this.#cache[lineOf(key)] ?? 0;
    if (this.#matches(cached >> 1, key, (cached & 1) !== 0)) return cached >> 1;
    return this.#search(key, this.#bucketOf(key), this.capacity);
  }

  /**
   * Adds the key of a client's packets, which must be new. Returns the slot, or {@link
   * NO_CONNECTION} if the table is full. The caller must hold the lock.
   */
  insert(key: FlowKey, status: number, time: Moment): number {
    const slot = this.#firstFree();
    this.#freePages?.prepare(slot);
    if (slot !== NO_CONNECTION) this.#lock.open(slot % STRIPES);
    this.entries.start(slot, key, time);
    this.entries.set(slot, STATUS, status);
    if (slot === NO_CONNECTION) return slot;
    this.#link(slot, key);
    this.#setUsed(slot, true); // Mark the slot used only now, for crash safety.
    return slot;
  }

  /** Frees a used slot. The caller must hold the lock. */
  remove(slot: number): void {
    this.#unlink(slot);
    this.#setUsed(slot, false);
    this.#words[HEADER_FIRST_FREE] = Math.min(this.#words[HEADER_FIRST_FREE] ?? 0, slot >> 5);
  }

  /** Gives an entry a key that is not in the table. The caller must hold the lock. */
  move(slot: number, key: FlowKey): void {
    this.#unlink(slot);
    this.entries.setKey(slot, key);
    this.#link(slot, key);
  }

  isUsed(slot: number): boolean {
    return ((this.#words[BITMAP + (slot >> 5)] ?? 0) & (1 << slot)) !== 0;
  }

  /** Returns the first used slot after `slot`, or {@link NO_CONNECTION}. */
  usedAfter(slot: number): number {
    let next = slot + 1;
    while (next < this.capacity) {
      const bits = (this.#words[BITMAP + (next >> 5)] ?? 0) >> next;
      if (bits !== 0) return next + lowestBit(bits);
      next = (next | 31) + 1;
    }
    return NO_CONNECTION;
  }

  /** Checks whether a range of slots is free. Both numbers are multiples of 32. */
  areFree(first: number, count: number): boolean {
    if (first === NO_CONNECTION) return false; // The scratch slot needs its page at all times.
    for (let slot = first; slot < first + count; slot += 32) {
      if (this.#words[BITMAP + (slot >> 5)] !== 0) return false;
    }
    return true;
  }

  /** Releases the pages that stayed empty since the last call. The caller must not hold the lock. */
  releasePages(): void {
    this.#freePages?.scan(0, this.capacity);
  }

  /** Compares a slot with a key, and sets `status` and `isFromClient` if the two match. */
  #matches(slot: number, key: FlowKey, isFromClient: boolean): boolean {
    const lock = this.#lock;
    const version = lock.isShared ? lock.version(slot % STRIPES) : 0;
    // Check the bitmap first, because reading a free slot would allocate its page.
    if (!this.isUsed(slot) || !this.entries.matches(slot, key, isFromClient)) return false;
    this.status = this.entries.get(slot, STATUS);
    this.isFromClient = isFromClient;
    return !lock.isShared || lock.isAt(slot % STRIPES, version);
  }

  #search(key: FlowKey, bucket: number, steps: number): number {
    let slot = this.#buckets[bucket] ?? NO_CONNECTION;
    for (let step = 0; step < steps && slot !== NO_CONNECTION; step++) {
      if (this.#matches(slot, key, true) || this.#matches(slot, key, false)) return slot;
      slot = this.entries.get(slot, NEXT);
    }
    return NO_CONNECTION;
  }

  /** Returns the hash bucket of a key, which is the same for both directions. */
  #bucketOf({ owner, source, destination, ports }: FlowKey): number {
    const sourcePort = ports >>> 16;
    const destinationPort = ports & 0xffff;
    const swapped = (destinationPort << 16) | sourcePort;
    let hash = 0;
    if (sourcePort >= destinationPort) {
      hash = keyedTupleHash(this.#hashKey, owner, source, destination, ports);
    }
    if (sourcePort <= destinationPort) {
      hash ^= keyedTupleHash(this.#hashKey, owner, destination, source, swapped);
    }
    return hash & (this.#buckets.length - 1);
  }

  #link(slot: number, key: FlowKey): void {
    const bucket = this.#bucketOf(key);
    this.entries.set(slot, NEXT, this.#buckets[bucket] ?? NO_CONNECTION);
    this.#buckets[bucket] = slot;
  }

  #unlink(slot: number): void {
    const { entries } = this;
    this.#lock.open(slot % STRIPES);
    entries.readKey(slot, this.#key);
    const bucket = this.#bucketOf(this.#key);
    const next = entries.get(slot, NEXT);
    let before = this.#buckets[bucket] ?? NO_CONNECTION;
    if (before === slot) this.#buckets[bucket] = next;
    else {
      while (before !== NO_CONNECTION && entries.get(before, NEXT) !== slot) {
        before = entries.get(before, NEXT);
      }
      entries.set(before, NEXT, next);
    }
  }

  #firstFree(): number {
    const words = this.#words;
    const end = this.capacity / 32;
    for (let index = words[HEADER_FIRST_FREE] ?? 0; index < end; index++) {
      const free = ~(words[BITMAP + index] ?? 0) & (index === 0 ? ~1 : ~0);
      if (free === 0) continue;
      words[HEADER_FIRST_FREE] = index;
      return index * 32 + lowestBit(free);
    }
    words[HEADER_FIRST_FREE] = end;
    return NO_CONNECTION;
  }

  #setUsed(slot: number, isUsed: boolean): void {
    const at = BITMAP + (slot >> 5);
    const bits = this.#words[at] ?? 0;
    this.#words[at] = isUsed ? bits | (1 << slot) : bits & ~(1 << slot);
  }

  /** Recovers the table from a killed process: resets the locks, and rebuilds the hash buckets. */
  #takeOver(): void {
    const key = new FlowKey();
    this.#lock.reset(STRIPES);
    this.#words[HEADER_FIRST_FREE] = 0;
    this.#buckets.fill(NO_CONNECTION);
    this.#setUsed(NO_CONNECTION, false);
    for (let slot = this.usedAfter(0); slot !== NO_CONNECTION; slot = this.usedAfter(slot)) {
      const state = this.entries.get(slot, STATUS) & STATE_MASK;
      this.entries.readKey(slot, key);
      const isValid = state >= NEW && state <= FRAGMENTS && this.findLocked(key) === NO_CONNECTION;
      if (isValid) this.#link(slot, key);
      else this.#setUsed(slot, false);
    }
  }
}

/** Returns the cache line of a key. A collision only costs a lookup, so the hash needs no secret. */
function lineOf({ ports, source, destination }: FlowKey): number {
  return Math.imul(ports ^ source.w3 ^ (destination.w3 << 8), 0x9e37_79b1) >>> (32 - CACHE_BITS);
}

function lowestBit(bits: number): number {
  return 31 - Math.clz32(bits & -bits);
}

function hasShape(words: Int32Array, capacity: number): boolean {
  return (
    words[HEADER_MAGIC] === MAGIC &&
    words[HEADER_VERSION] === CONNECTION_TABLE_VERSION &&
    words[HEADER_CAPACITY] === capacity
  );
}

function initialize(words: Int32Array, capacity: number, hashKey: Uint8Array): void {
  words.fill(0);
  words[HEADER_VERSION] = CONNECTION_TABLE_VERSION;
  words[HEADER_CAPACITY] = capacity;
  words.set(new Int32Array(Uint8Array.from(hashKey).buffer), HEADER_HASH_KEY);
  words[HEADER_MAGIC] = MAGIC; // Write the magic number last, because it marks the header as valid.
}
