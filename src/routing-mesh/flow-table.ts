import { type Packet, PROTO_TCP } from '../core/packet.ts';
import {
  ACTION_FORWARD,
  ACTION_RETURN,
  ACTION_REVERSE,
  FLOW_ENTRY_BYTES,
  type Flow,
  FlowEntries,
  NO_SLOT,
} from './flow-entry.ts';
import { type FlowHashKey, keyedAddressHash, keyedFlowHash } from './flow-hash.ts';
import { FlowKey } from './flow-key.ts';
import { FlowLock } from './flow-lock.ts';
import { FreePages, type ReleaseMemory } from './free-pages.ts';
import { FLOW_ICMP, FLOW_SYN_SENT, flowIdleLimit, nextTcpStatus } from './tcp-tracking.ts';
import { ticksBetween } from './ticks.ts';

// Memory layout of a flow table:
// 1. The table header.
// 2. 16 bytes per set: its version and one tag per slot. A tag is 8 bits of the key's hash, or 0 if
//    free.
// 3. The entries.
// Tags are separate from entries, so a lookup miss costs one cache line instead of eight.
const MAGIC = 0x77_65_66_74; // The magic number is "weft" in ASCII.
/**
 * Version of the memory format. Increment it when the layout or the numbers stored in entries
 * change.
 */
const FLOW_TABLE_VERSION = 2;
const HEADER_BYTES = 2048;
const HEADER_MAGIC = 0;
const HEADER_VERSION = 4;
const HEADER_CAPACITY = 8;
const HEADER_HASH_KEY = 12;
/** Offset of the writer lock, which has a cache line of its own. */
const HEADER_LOCK = 64;
/** Offset of 256 words that count the forward and return entries per IP protocol. */
const HEADER_COUNTS = 128;
const PROTOCOLS = 256;

/** Number of slots per set. A flow can occupy any slot of the set that its hash selects. */
export const FLOW_WAYS = 8;
const SET_BYTES = 16;
const SET_TAGS = 8;
/** Maximum number of slots. A table of this size takes a gigabyte. */
const CAPACITY_MAX = 0x80_0000;
/** Length of the hash key, in bytes. */
export const FLOW_HASH_KEY_BYTES = 8;

/** Returns the memory size in bytes of a flow table with `capacity` slots. */
export function flowTableBytes(capacity: number): number {
  return flowHeaderBytes(capacity) + capacity * FLOW_ENTRY_BYTES;
}

/**
 * Returns the size of the table header plus the set headers. These bytes must be allocated up
 * front; entries take memory on demand.
 */
export function flowHeaderBytes(capacity: number): number {
  return HEADER_BYTES + (capacity / FLOW_WAYS) * SET_BYTES;
}

/**
 * Role of a thread in sharing a flow table:
 * - `alone`: the only thread; takes no locks
 * - `first`: first of several threads; initializes or adopts the memory, and resets locks that a
 *   killed process left
 * - `further`: joins a table that the first thread has initialized
 */
export type FlowSharing = 'alone' | 'first' | 'further';

export interface FlowTableOptions {
  /**
   * Memory of at least {@link flowTableBytes} bytes, 4-byte aligned. An existing table in it is
   * adopted.
   */
  readonly memory: Uint8Array;
  /**
   * Number of slots: a power of two in [8, 2^23]. A load-balanced flow takes two slots, a return
   * flow one.
   */
  readonly capacity: number;
  /** Hash key of 8 random bytes for a new table. An adopted table keeps its stored key. */
  readonly hashKey: Uint8Array;
  /** Role of this thread. Default 'alone'. */
  readonly sharing?: FlowSharing;
  /**
   * Callback that releases the empty pages that {@link FlowTable.sweep} finds. If absent, no memory
   * is released.
   */
  readonly release?: ReleaseMemory;
}

/**
 * Connection tracking table: a set-associative hash table in memory that the caller provides.
 *
 * BOUNDED by its capacity: a full set evicts the flow closest to expiry. A flood of half-open
 * connections therefore evicts its own flows before idle established flows.
 *
 * Several threads may share the memory. Lookups take no lock: {@link FlowTable.read} copies an
 * entry and retries if its set changed (a seqlock per set). The copy relies on ordered loads, which
 * x86-64 guarantees.
 *
 * Writers hold the table's single lock from {@link FlowTable.lock} to {@link FlowTable.unlock}. A
 * thread killed while holding the lock ends its process, and the next process resets the lock.
 *
 * Only the constructor allocates.
 */
export class FlowTable {
  readonly capacity: number;
  /** Accessors for the entries, by slot. Writing any field except a timestamp requires the lock. */
  readonly entries: FlowEntries;
  /**
   * True if the memory already held a table of the same version and capacity, whose flows were
   * kept.
   */
  readonly attached: boolean;
  /** Current wall-clock time in ticks. The table's owner sets it before calling methods. */
  now = 0;
  #evictions = 0;
  /** Byte view of the set headers, for accessing single tags. */
  readonly #tags: Uint8Array;
  /** Word view of the set headers, for checking four tags at once. */
  readonly #tagWords: Int32Array;
  readonly #setMask: number;
  readonly #hashKey: FlowHashKey;
  readonly #counts: Int32Array;
  readonly #lock: FlowLock;
  readonly #freePages: FreePages | undefined;
  #sweepCursor = 0;

  /**
   * @throws {RangeError} if the capacity, the memory's size or alignment, or the key length is
   *   invalid
   * @throws {Error} if `sharing` is 'further' and the first thread has not initialized the table
   */
  constructor(options: FlowTableOptions) {
    checkOptions(options);
    const { memory, capacity, hashKey, sharing = 'alone', release } = options;
    const view = new DataView(memory.buffer, memory.byteOffset, memory.byteLength);
    const setBytes = (capacity / FLOW_WAYS) * SET_BYTES;
    this.capacity = capacity;
    this.#setMask = capacity / FLOW_WAYS - 1;
    this.#tags = memory.subarray(HEADER_BYTES, HEADER_BYTES + setBytes);
    this.#counts = new Int32Array(memory.buffer, memory.byteOffset + HEADER_COUNTS, PROTOCOLS);
    this.entries = new FlowEntries(view, HEADER_BYTES + setBytes);
    this.attached = hasShape(view, capacity);
    if (sharing === 'further' && !this.attached) {
      throw new Error('Cannot join a flow table: the first thread has not initialized it');
    }
    if (!this.attached) {
      this.#tags.fill(0);
      writeHeader(view, capacity, hashKey);
    }
    this.#hashKey = {
      low: view.getInt32(HEADER_HASH_KEY, true),
      high: view.getInt32(HEADER_HASH_KEY + 4, true),
    };
    const words = new Int32Array(memory.buffer, memory.byteOffset, (HEADER_BYTES + setBytes) / 4);
    this.#tagWords = words.subarray(HEADER_BYTES / 4);
    this.#lock = new FlowLock({
      words,
      lock: HEADER_LOCK / 4,
      versions: HEADER_BYTES / 4,
      stride: SET_BYTES / 4,
      isShared: sharing !== 'alone',
    });
    if (sharing !== 'further') this.#takeOver();
    const entriesAt = HEADER_BYTES + setBytes;
    this.#freePages = release && new FreePages(this, entriesAt, FLOW_ENTRY_BYTES, release);
  }

  /** Number of unexpired flows that this thread has evicted from full sets. */
  get evictions(): number {
    return this.#evictions;
  }

  /** Returns the number of flows of an IP protocol. The two directions of a flow count once. */
  activeFlows(protocol: number): number {
    return this.#counts[protocol] ?? 0;
  }

  /** True if the table holds no flows from any thread. */
  get isEmpty(): boolean {
    return this.#counts.every((count) => count === 0);
  }

  /** Acquires the writer lock. All changes until {@link FlowTable.unlock} form one update. */
  lock(): void {
    this.#lock.acquire();
  }

  unlock(): void {
    this.#lock.release();
  }

  /**
   * Copies a consistent snapshot of the flow with `key` into `flow`. Removes the flow instead if it
   * has expired. May take the lock, so the caller must not hold it.
   *
   * @returns true if the flow exists
   */
  read(key: FlowKey, flow: Flow): boolean {
    const hash = this.#hash(key);
    const set = hash & this.#setMask;
    let version: number;
    do {
      version = this.#lock.version(set);
      flow.slot = this.#search(key, hash);
      if (flow.slot !== NO_SLOT) this.entries.read(flow.slot, flow);
    } while (!this.#lock.isAt(set, version));
    if (flow.slot === NO_SLOT) return false;
    if (!this.#hasExpired(flow.slot)) return true;
    this.lock();
    this.find(key); // find() removes the flow unless another thread has just refreshed it.
    this.unlock();
    flow.slot = NO_SLOT;
    return false;
  }

  /**
   * Copies a consistent snapshot of the entry in `slot`. The caller must not hold the lock.
   *
   * @returns true if the slot is in use
   */
  readSlot(slot: number, key: FlowKey, flow: Flow): boolean {
    const set = (slot / FLOW_WAYS) | 0;
    let version: number;
    let isUsed: boolean;
    do {
      version = this.#lock.version(set);
      isUsed = this.isUsed(slot);
      if (!isUsed) continue; // Reading a free slot would fault in its page.
      this.entries.readKey(slot, key);
      this.entries.read(slot, flow);
    } while (!this.#lock.isAt(set, version));
    return isUsed;
  }

  /**
   * Returns the slot of the flow with `key`, or {@link NO_SLOT}. Removes the flow if it has
   * expired.
   * The caller must hold the lock. The slot is valid until the next `unlock`, `find`, `insert` or
   * `remove`.
   */
  find(key: FlowKey): number {
    const slot = this.#search(key, this.#hash(key));
    if (slot === NO_SLOT || !this.#hasExpired(slot)) return slot;
    this.remove(slot);
    return NO_SLOT;
  }

  /**
   * Inserts an entry for a key that {@link find} did not find. The caller must hold the lock and
   * set the entry's status immediately.
   *
   * @param action - One of the `ACTION_` constants.
   * @param keep - Slot that must not be evicted: the other entry of the pair being created.
   * @returns the slot of the new entry
   */
  insert(key: FlowKey, action: number, keep: number): number {
    const hash = this.#hash(key);
    const set = hash & this.#setMask;
    const slot = this.#vacate(set * FLOW_WAYS, keep);
    this.#lock.open(set);
    this.entries.write(slot, key, action, this.now);
    this.#tags[tagAt(slot)] = tagOf(hash); // Write the tag last: a crash leaves the slot free.
    this.#count(slot, 1);
    return slot;
  }

  /** Removes both directions of the flow in `slot`. The caller must hold the lock. */
  remove(slot: number): void {
    const pair = this.entries.pair(slot);
    this.#free(slot);
    if (pair !== NO_SLOT) this.#free(pair);
  }

  /**
   * Marks `slot` as being changed, so that readers retry. Required before writing any field except
   * timestamps and status. The caller must hold the lock.
   */
  change(slot: number): void {
    this.#lock.open((slot / FLOW_WAYS) | 0);
  }

  /**
   * Refreshes the flow's timestamp, which keeps both directions alive. Without the lock, the slot
   * may already hold another flow.
   */
  touch(slot: number): void {
    this.entries.setLastSeen(slot, this.now);
  }

  /**
   * Updates a flow for one packet: refreshes its timestamp and advances its TCP state. May take the
   * lock, so the caller must not hold it.
   *
   * @param key - Key of the entry that `flow` was read from.
   * @param fromClient - True if the side that opened the flow sent the packet.
   */
  observe(key: FlowKey, flow: Flow, packet: Packet, fromClient: boolean): void {
    this.touch(flow.slot);
    if (packet.protocol !== PROTO_TCP) return;
    if (nextTcpStatus(flow.status, packet.tcpFlags, fromClient) === flow.status) return;
    this.lock();
    this.follow(key, flow.slot, packet, fromClient);
    this.unlock();
  }

  /**
   * Advances the state of the TCP flow with `key`, if `slot` still holds it. The caller must hold
   * the lock.
   */
  follow(key: FlowKey, slot: number, packet: Packet, fromClient: boolean): void {
    const { entries } = this;
    if (!this.isUsed(slot) || !entries.hasKey(slot, key)) return;
    entries.setStatus(slot, nextTcpStatus(entries.status(slot), packet.tcpFlags, fromClient));
  }

  /**
   * Sets or clears `marks` on the flow with `key`, if `slot` still holds it. Takes the lock, so the
   * caller must not hold it.
   */
  mark(key: FlowKey, slot: number, marks: number, isSet: boolean): void {
    const { entries } = this;
    this.lock();
    if (this.isUsed(slot) && entries.hasKey(slot, key)) {
      const status = entries.status(slot);
      entries.setStatus(slot, isSet ? status | (marks << 8) : status & ~(marks << 8));
    }
    this.unlock();
  }

  /**
   * Returns the ticks since the last packet in either direction. Negative if the clock was set
   * back.
   */
  idleTicks(slot: number): number {
    const pair = this.entries.pair(slot);
    const own = ticksBetween(this.entries.lastSeen(slot), this.now);
    // The paired slot is out of range if it is NO_SLOT, or after a torn read without the lock.
    if (pair < 0 || pair >= this.capacity) return own;
    return Math.min(own, ticksBetween(this.entries.lastSeen(pair), this.now));
  }

  /** Checks whether `slot` holds an entry, expired or not. */
  isUsed(slot: number): boolean {
    return this.#tags[tagAt(slot)] !== 0;
  }

  /**
   * Returns the first used slot at or after `slot`, or the capacity if there is none. Skips empty
   * sets in one step.
   */
  nextUsed(slot: number): number {
    const words = this.#tagWords;
    let next = slot;
    while (next < this.capacity) {
      const word = ((next / FLOW_WAYS) | 0) * (SET_BYTES / 4) + SET_TAGS / 4;
      if (next % FLOW_WAYS === 0 && words[word] === 0 && words[word + 1] === 0) next += FLOW_WAYS;
      else if (this.isUsed(next)) return next;
      else next += 1;
    }
    return this.capacity;
  }

  /** Checks whether all `count` slots starting at `first` are free. */
  areFree(first: number, count: number): boolean {
    for (let slot = first; slot < first + count; slot++) {
      if (this.isUsed(slot)) return false;
    }
    return true;
  }

  /**
   * Removes expired flows from the next `budget` slots and releases empty pages. Repeated calls
   * cycle through the table. Only one thread needs to sweep. The caller must not hold the lock.
   *
   * @returns the number of entries removed
   */
  sweep(budget: number): number {
    const first = this.#sweepCursor;
    const removed = this.#removeAllExpired(budget);
    this.#freePages?.scan(first, Math.min(budget, this.capacity - first));
    return removed;
  }

  #removeAllExpired(budget: number): number {
    let removed = 0;
    for (let step = Math.min(budget, this.capacity); step > 0; step--) {
      const slot = this.#sweepCursor;
      this.#sweepCursor = (slot + 1) & (this.capacity - 1);
      if (!this.isUsed(slot)) continue;
      // Reset future timestamps, which would keep dead flows alive after the wall clock was set
      // back.
      if (ticksBetween(this.entries.lastSeen(slot), this.now) < 0) this.touch(slot);
      if (this.#hasExpired(slot)) removed += this.#removeExpired(slot);
    }
    return removed;
  }

  #removeExpired(slot: number): number {
    let removed = 0;
    this.lock();
    if (this.isUsed(slot) && this.#hasExpired(slot)) {
      removed = this.entries.pair(slot) === NO_SLOT ? 1 : 2;
      this.remove(slot);
    }
    this.unlock();
    return removed;
  }

  #hash({ owner, source, destination, ports }: FlowKey): number {
    const hashKey = this.#hashKey;
    if (source.isIpv4) return keyedFlowHash(hashKey, owner, source.w3, destination.w3, ports);
    const from = keyedAddressHash(hashKey, source);
    return keyedFlowHash(hashKey, owner, from, keyedAddressHash(hashKey, destination), ports);
  }

  /**
   * Returns the slot that holds `key`, expired or not, or {@link NO_SLOT}. `hash` is the key's
   * hash.
   */
  #search(key: FlowKey, hash: number): number {
    const tag = tagOf(hash);
    const set = hash & this.#setMask;
    const tags = set * SET_BYTES + SET_TAGS;
    for (let way = 0; way < FLOW_WAYS; way++) {
      if (this.#tags[tags + way] !== tag) continue;
      const slot = set * FLOW_WAYS + way;
      if (this.entries.hasKey(slot, key)) return slot;
    }
    return NO_SLOT;
  }

  #hasExpired(slot: number): boolean {
    const limit = flowIdleLimit(this.entries.status(slot) & 0xff);
    // Check the opposite direction only if this direction has expired, because it costs another
    // cache line.
    if (ticksBetween(this.entries.lastSeen(slot), this.now) <= limit) return false;
    return this.idleTicks(slot) > limit;
  }

  /**
   * Returns a free slot of the set that starts at slot `first`. Evicts a flow if the set is full.
   */
  #vacate(first: number, keep: number): number {
    let victim = NO_SLOT;
    let shortest = Number.POSITIVE_INFINITY;
    for (let slot = first; slot < first + FLOW_WAYS; slot++) {
      if (!this.isUsed(slot)) return slot;
      if (slot === keep) continue;
      const left = flowIdleLimit(this.entries.status(slot) & 0xff) - this.idleTicks(slot);
      if (left >= shortest) continue;
      victim = slot;
      shortest = left;
    }
    if (shortest >= 0) this.#evictions += 1;
    this.remove(victim);
    return victim;
  }

  #free(slot: number): void {
    this.change(slot);
    this.#count(slot, -1);
    this.#tags[tagAt(slot)] = 0;
  }

  #count(slot: number, change: number): void {
    if (this.entries.action(slot) === ACTION_REVERSE) return;
    const protocol = this.entries.protocol(slot);
    this.#counts[protocol] = this.activeFlows(protocol) + change;
  }

  /**
   * Recovers the table from a previous process: resets locks, frees incomplete or corrupt entries,
   * and recounts the flows.
   */
  #takeOver(): void {
    this.#lock.reset(this.#setMask + 1);
    this.#counts.fill(0);
    for (let slot = 0; slot < this.capacity; slot++) {
      if (!this.isUsed(slot)) continue;
      if (this.#isValid(slot) && this.#hasItsPair(slot)) this.#count(slot, 1);
      else this.#tags[tagAt(slot)] = 0;
    }
  }

  #hasItsPair(slot: number): boolean {
    const { entries } = this;
    const action = entries.action(slot);
    const pair = entries.pair(slot);
    if (action === ACTION_RETURN) return pair === NO_SLOT;
    const opposite = action === ACTION_FORWARD ? ACTION_REVERSE : ACTION_FORWARD;
    return this.#isValid(pair) && entries.action(pair) === opposite && entries.pair(pair) === slot;
  }

  #isValid(slot: number): boolean {
    if (slot < 0 || slot >= this.capacity) return false;
    const { entries } = this;
    const key = new FlowKey();
    entries.readKey(slot, key);
    const hash = this.#hash(key);
    const state = entries.status(slot) & 0xff;
    const action = entries.action(slot);
    return (
      this.#tags[tagAt(slot)] === tagOf(hash) &&
      (hash & this.#setMask) === ((slot / FLOW_WAYS) | 0) &&
      state >= FLOW_SYN_SENT &&
      state <= FLOW_ICMP &&
      action >= ACTION_FORWARD &&
      action <= ACTION_RETURN
    );
  }
}

/** Returns the byte offset of a slot's tag within the set headers. */
function tagAt(slot: number): number {
  const way = slot & (FLOW_WAYS - 1);
  return ((slot - way) / FLOW_WAYS) * SET_BYTES + SET_TAGS + way;
}

/** Returns the tag for a hash: eight bits that set selection does not use, and never 0. */
function tagOf(hash: number): number {
  return hash >>> 24 || 1;
}

function checkOptions({ memory, capacity, hashKey }: FlowTableOptions): void {
  const isPowerOfTwo = Number.isInteger(capacity) && (capacity & (capacity - 1)) === 0;
  if (!isPowerOfTwo || capacity < FLOW_WAYS || capacity > CAPACITY_MAX) {
    throw new RangeError(
      `Cannot create a flow table of ${capacity} slots: expected a power of two in [${FLOW_WAYS}, ${CAPACITY_MAX}]`,
    );
  }
  const bytes = flowTableBytes(capacity);
  if (memory.byteLength < bytes) {
    throw new RangeError(
      `Cannot create a flow table in ${memory.byteLength} bytes: expected at least ${bytes}`,
    );
  }
  if (memory.byteOffset % 4 !== 0) {
    throw new RangeError(
      `Cannot create a flow table at offset ${memory.byteOffset}: expected a multiple of 4`,
    );
  }
  if (hashKey.byteLength !== FLOW_HASH_KEY_BYTES) {
    throw new RangeError(
      `Cannot use a hash key of ${hashKey.byteLength} bytes: expected ${FLOW_HASH_KEY_BYTES}`,
    );
  }
}

function hasShape(view: DataView, capacity: number): boolean {
  return (
    view.getUint32(HEADER_MAGIC, true) === MAGIC &&
    view.getUint32(HEADER_VERSION, true) === FLOW_TABLE_VERSION &&
    view.getUint32(HEADER_CAPACITY, true) === capacity
  );
}

function writeHeader(view: DataView, capacity: number, hashKey: Uint8Array): void {
  view.setUint32(HEADER_VERSION, FLOW_TABLE_VERSION, true);
  view.setUint32(HEADER_CAPACITY, capacity, true);
  for (const [index, byte] of hashKey.entries()) view.setUint8(HEADER_HASH_KEY + index, byte);
  // Write the magic number last, because it marks the table header as valid.
  view.setUint32(HEADER_MAGIC, MAGIC, true);
}
