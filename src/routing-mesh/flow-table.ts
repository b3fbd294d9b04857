import { type Packet, PROTO_TCP, PROTO_UDP } from '../core/net/packet.ts';
import type { ClientTable } from './client-table.ts';
import {
  ACTION_FORWARD,
  ACTION_RETURN,
  ACTION_REVERSE,
  FLOW_ENTRY_BYTES,
  Flow,
  FlowEntries,
  NO_SLOT,
} from './flow-entry.ts';
import { type FlowHashKey, keyedTupleHash } from './flow-hash.ts';
import { FlowKey } from './flow-key.ts';
import { FlowLock } from './flow-lock.ts';
import { FreePages, type PagedMemory } from './free-pages.ts';
import { isOpenStatus, type OpenFlows } from './open-flows.ts';
import { FLOW_ICMP, FLOW_SYN_SENT, flowIdleLimit, nextTcpStatus } from './tcp-tracking.ts';
import { ticksBetween, toTicks } from './ticks.ts';

// Memory layout of a flow table:
// 1. The table header.
// 2. 16 bytes per hash bucket (set): its seqlock version and one tag per slot. A tag is 8 bits of
//    the flow's hash, or 0 if the slot is free.
// 3. The entries. Tags are separate from entries, so a lookup miss costs one cache line instead of
//    eight.
const MAGIC = 0x77_65_66_74; // The magic number is "weft" in ASCII.
/** Increment when the memory layout or the numbers stored in entries change. */
const FLOW_TABLE_VERSION = 2;
const HEADER_BYTES = 2048;
const HEADER_MAGIC = 0;
const HEADER_VERSION = 4;
const HEADER_CAPACITY = 8;
const HEADER_HASH_KEY = 12;
const HEADER_SERVED = 20;
/** Offset of the flow table's writer lock, which has a cache line of its own. */
const HEADER_LOCK = 64;
/** Offset of the 256 flow counters in the flow table header, one per IP protocol. */
const HEADER_COUNTS = 128;
const PROTOCOLS = 256;

/** Number of slots per hash bucket (set). A flow can occupy any slot of its bucket. */
export const FLOW_WAYS = 8;
const SET_BYTES = 16;
const SET_TAGS = 8;
/** Maximum number of flow table slots. A table of this size takes a gigabyte. */
const CAPACITY_MAX = 0x80_0000;
export const FLOW_HASH_KEY_BYTES = 8;

/**
 * Time for which a UDP flow that begins or resumes keeps its ports from the flows of other nodes.
 * The time exceeds the interval at which the fast path refreshes its flows.
 */
const CLAIM_TICKS = toTicks(2_000);

export function flowTableBytes(capacity: number): number {
  return flowHeaderBytes(capacity) + capacity * FLOW_ENTRY_BYTES;
}

/** Returns the size of all headers, which must be allocated up front, unlike the entries. */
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

export interface FlowTableOptions extends PagedMemory {
  /** At least {@link flowTableBytes} bytes, 4-byte aligned. A table already in it is reused. */
  readonly memory: Uint8Array;
  /** Power of two in [8, 2^23]. A load-balanced flow takes two slots, a return flow one. */
  readonly capacity: number;
  /** 8 random bytes for a new table. A table from an earlier run keeps its stored key. */
  readonly hashKey: Uint8Array;
  /** Role of this thread in sharing the flow table. Default 'alone': the only thread. */
  readonly sharing?: FlowSharing;
  /** Counts of the open flows per backend, for the table to maintain. They must start at zero. */
  readonly openFlows?: OpenFlows;
  /** Backends of the clients under the policy `client`. This table's lock guards them too. */
  readonly clients?: ClientTable;
}

/**
 * Connection tracking table: a hash table with fixed-size buckets (sets), in memory that the caller
 * provides.
 *
 * The table is BOUNDED by its capacity: a full bucket evicts the flow closest to expiry. A SYN
 * flood therefore evicts half-open flows before idle established flows.
 *
 * Several threads may share the memory. Lookups take no lock: {@link FlowTable.read} copies an
 * entry and retries if its bucket changed (a seqlock per bucket).
 *
 * Writers hold the table's single lock from {@link FlowTable.lock} to {@link FlowTable.unlock}. A
 * thread killed while holding the lock ends its process, and the next process resets the lock.
 *
 * Only the constructor allocates.
 */
export class FlowTable {
  readonly capacity: number;
  /** Accessors by slot. Writing any field except a timestamp requires the lock. */
  readonly entries: FlowEntries;
  /** True if the memory held a table of the same version and capacity, whose flows were kept. */
  readonly attached: boolean;
  /** Current wall-clock time in 10 ms ticks. Callers set it before they use the flow table. */
  now = 0;
  /** Called under the lock with the key of each entry that is added, changed, marked or removed. */
  onChange: ((key: FlowKey) => void) | undefined = undefined;
  readonly openFlows: OpenFlows | undefined;
  readonly clients: ClientTable | undefined;
  readonly #changedKey = new FlowKey();
  readonly #countedKey = new FlowKey();
  readonly #countedFlow = new Flow();
  #evictions = 0;
  /** Bucket headers as bytes, for the hash tag of one slot. */
  readonly #tags: Uint8Array;
  /** Bucket headers as words, for checking the tags of four slots at once. */
  readonly #tagWords: Int32Array;
  readonly #setMask: number;
  readonly #hashKey: FlowHashKey;
  readonly #counts: Int32Array;
  readonly #header: DataView;
  readonly #lock: FlowLock;
  readonly #freePages: FreePages | undefined;
  #sweepCursor = 0;

  /**
   * @throws {RangeError} if the capacity, memory size, alignment or hash key length is invalid
   * @throws {Error} if this thread joins a table that the first thread has not initialized
   */
  constructor(options: FlowTableOptions) {
    checkOptions(options);
    const { memory, capacity, hashKey, sharing = 'alone', release } = options;
    const view = new DataView(memory.buffer, memory.byteOffset, memory.byteLength);
    const setBytes = (capacity / FLOW_WAYS) * SET_BYTES;
    this.capacity = capacity;
    this.#header = view;
    this.openFlows = options.openFlows;
    this.clients = options.clients;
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
    this.#freePages = release && new FreePages(this, entriesAt, FLOW_ENTRY_BYTES, options);
  }

  /** Number of unexpired flows that this thread has evicted from full buckets. */
  get evictions(): number {
    return this.#evictions;
  }

  /** Time in ticks at which an agent has last served packets, or 0 if none has noted it. */
  get served(): number {
    return this.#header.getInt32(HEADER_SERVED, true);
  }

  set served(time: number) {
    this.#header.setInt32(HEADER_SERVED, time, true);
  }

  /** Returns the number of flows of an IP protocol. The two directions of a flow count once. */
  activeFlows(protocol: number): number {
    return this.#counts[protocol] ?? 0;
  }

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
   * Copies a consistent snapshot of the flow with `key`, and returns true if it exists. Removes an
   * expired flow instead. May take the lock, so the caller must not hold it.
   */
  read(key: FlowKey, flow: Flow): boolean {
    const hash = this.hash(key);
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

  /** Copies a consistent snapshot, or returns false for a free slot. Call without the lock. */
  readSlot(slot: number, key: FlowKey, flow: Flow): boolean {
    const set = (slot / FLOW_WAYS) | 0;
    let version: number;
    let isUsed: boolean;
    do {
      version = this.#lock.version(set);
      isUsed = this.isUsed(slot);
      if (!isUsed) continue; // Reading a free flow table slot would cause a page fault.
      this.entries.readKey(slot, key);
      this.entries.read(slot, flow);
    } while (!this.#lock.isAt(set, version));
    return isUsed;
  }

  /**
   * Returns the flow table slot of the flow with `key`, or {@link NO_SLOT}. Removes the flow if it
   * has expired. The caller must hold the table's lock. The slot is valid until the next `unlock`,
   * `find`, `insert` or `remove`.
   */
  find(key: FlowKey): number {
    const slot = this.#search(key, this.hash(key));
    if (slot === NO_SLOT || !this.#hasExpired(slot)) return slot;
    this.remove(slot);
    return NO_SLOT;
  }

  /**
   * Inserts a flow table entry for a flow key that is not in the table. The caller must hold the
   * table's lock and set the entry's status immediately.
   *
   * @param action - Action for the flow's packets, as one of the `ACTION_` constants.
   * @param keep - Slot that must not be evicted: the entry for the new flow's other direction.
   * @returns the slot of the new entry
   */
  insert(key: FlowKey, action: number, keep: number): number {
    const hash = this.hash(key);
    const set = hash & this.#setMask;
    const slot = this.#vacate(set * FLOW_WAYS, keep);
    this.#freePages?.prepare(slot);
    this.#lock.open(set);
    this.entries.write(slot, key, action, this.now);
    this.#tags[tagAt(slot)] = tagOf(hash); // Mark the slot used only now, for crash safety.
    this.#count(slot, 1);
    this.onChange?.(key);
    return slot;
  }

  /** Removes both directions of a flow. The caller must hold the lock. */
  remove(slot: number): void {
    const pair = this.entries.pair(slot);
    this.#free(slot);
    if (pair !== NO_SLOT) this.#free(pair);
  }

  /**
   * Marks a flow table entry as being changed, so that seqlock readers retry. Required before
   * writing any field except timestamps and status. The caller must hold the table's lock.
   */
  change(slot: number): void {
    this.#lock.open((slot / FLOW_WAYS) | 0);
    if (this.onChange === undefined) return;
    this.entries.readKey(slot, this.#changedKey);
    this.onChange(this.#changedKey);
  }

  /**
   * Refreshes a flow's timestamp, which keeps both directions from expiring. If the caller does not
   * hold the flow table's lock, this may refresh another flow that has reused `slot`.
   */
  touch(slot: number): void {
    this.entries.setLastSeen(slot, this.now);
  }

  /** Refreshes even an expired flow. Returns false if there is none. Needs the lock. */
  refresh(key: FlowKey): boolean {
    const slot = this.#search(key, this.hash(key));
    if (slot !== NO_SLOT) this.touch(slot);
    return slot !== NO_SLOT;
  }

  /**
   * Updates a flow for one packet: refreshes its timestamp and advances its TCP state. May take the
   * lock, so the caller must not hold it.
   *
   * @param key - Key of the entry that `flow` was read from.
   * @param fromClient - True if the side that opened the flow sent the packet.
   */
  observe(key: FlowKey, flow: Flow, packet: Packet, fromClient: boolean): void {
    if (fromClient && packet.protocol === PROTO_UDP) this.renewClaim(flow.slot);
    this.touch(flow.slot);
    if (packet.protocol !== PROTO_TCP) return;
    if (nextTcpStatus(flow.status, packet.tcpFlags, fromClient) === flow.status) return;
    this.lock();
    this.follow(key, flow.slot, packet, fromClient);
    this.unlock();
  }

  /** Notes a client's datagram that ends a pause. Call before {@link FlowTable.touch}. */
  renewClaim(slot: number): void {
    const { entries, now } = this;
    if (ticksBetween(entries.lastSeen(slot), now) >= CLAIM_TICKS) entries.setClaimed(slot, now);
  }

  /**
   * Checks whether the client of a UDP flow has just begun or resumed sending. A datagram with the
   * same ports through another node is then a second flow. Otherwise the client has moved.
   *
   * @param slot - Reverse entry or return flow.
   */
  isClaimed(slot: number): boolean {
    if (this.entries.protocol(slot) !== PROTO_UDP) return false;
    const claimed = this.entries.claimed(this.#claimantOf(slot));
    return Math.abs(ticksBetween(claimed, this.now)) < CLAIM_TICKS;
  }

  /** Starts the claim of a reverse entry or return flow again. */
  restartClaim(slot: number): void {
    this.entries.setClaimed(this.#claimantOf(slot), this.now);
  }

  #claimantOf(slot: number): number {
    return this.entries.action(slot) === ACTION_REVERSE ? this.entries.pair(slot) : slot;
  }

  /** Advances the TCP state of the flow with `key`, if it is still in `slot`. Needs the lock. */
  follow(key: FlowKey, slot: number, packet: Packet, fromClient: boolean): void {
    const { entries } = this;
    if (!this.isUsed(slot) || !entries.hasKey(slot, key)) return;
    this.setStatus(slot, nextTcpStatus(entries.status(slot), packet.tcpFlags, fromClient));
  }

  /**
   * Sets the status of both directions of a flow, and updates its backend's count of open flows.
   * The flow must have its NAT addresses. The caller must hold the table's lock.
   */
  setStatus(slot: number, status: number): void {
    const { entries } = this;
    const isOpen = isOpenStatus(status);
    if (isOpen !== isOpenStatus(entries.status(slot))) {
      const isReverse = entries.action(slot) === ACTION_REVERSE;
      this.#countOpen(isReverse ? entries.pair(slot) : slot, isOpen ? 1 : -1);
    }
    entries.setStatus(slot, status);
  }

  /** Sets or clears `MARK_` flags, if the flow is still in `slot`. Call without the lock. */
  mark(key: FlowKey, slot: number, marks: number, isSet: boolean): void {
    const { entries } = this;
    this.lock();
    if (this.isUsed(slot) && entries.hasKey(slot, key)) {
      const status = entries.status(slot);
      this.setStatus(slot, isSet ? status | (marks << 8) : status & ~(marks << 8));
      this.onChange?.(key);
    }
    this.unlock();
  }

  /** Returns the ticks since a packet in either direction. Negative if the clock was set back. */
  idleTicks(slot: number): number {
    const pair = this.entries.pair(slot);
    const own = ticksBetween(this.entries.lastSeen(slot), this.now);
    // The flow may have only one direction, or a lock-free read may be torn.
    if (pair < 0 || pair >= this.capacity) return own;
    return Math.min(own, ticksBetween(this.entries.lastSeen(pair), this.now));
  }

  /** Checks whether a flow table slot holds an entry, expired or not. */
  isUsed(slot: number): boolean {
    return this.#tags[tagAt(slot)] !== 0;
  }

  /** Returns the first used slot from `slot` on, or the capacity. Skips empty buckets at once. */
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

  areFree(first: number, count: number): boolean {
    for (let slot = first; slot < first + count; slot++) {
      if (this.isUsed(slot)) return false;
    }
    return true;
  }

  /**
   * Removes expired flows from the next `budget` slots, releases empty pages, and returns the
   * number of removed entries. Repeated calls cycle through the table. One thread suffices. The
   * caller must not hold the lock.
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
      // After the clock was set back, future timestamps would keep dead flows alive.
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

  /** Returns the hash of a key, which differs from node to node. */
  hash({ owner, source, destination, ports }: FlowKey): number {
    return keyedTupleHash(this.#hashKey, owner, source, destination, ports);
  }

  /** Returns the slot of the flow with `key`, expired or not, or {@link NO_SLOT}. */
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
    const limit = flowIdleLimit(this.entries.status(slot));
    // The opposite direction is in another cache line, so check it only if this one has expired.
    if (ticksBetween(this.entries.lastSeen(slot), this.now) <= limit) return false;
    return this.idleTicks(slot) > limit;
  }

  /** Returns a free slot in a bucket. Evicts a flow if the bucket is full. */
  #vacate(first: number, keep: number): number {
    let victim = NO_SLOT;
    let shortest = Number.POSITIVE_INFINITY;
    for (let slot = first; slot < first + FLOW_WAYS; slot++) {
      if (!this.isUsed(slot)) return slot;
      if (slot === keep) continue;
      const left = flowIdleLimit(this.entries.status(slot)) - this.idleTicks(slot);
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
    if (isOpenStatus(this.entries.status(slot))) this.#countOpen(slot, change);
    const protocol = this.entries.protocol(slot);
    this.#counts[protocol] = this.activeFlows(protocol) + change;
  }

  #countOpen(slot: number, change: number): void {
    if (this.openFlows === undefined || this.entries.action(slot) !== ACTION_FORWARD) return;
    const flow = this.#countedFlow;
    this.entries.read(slot, flow);
    this.entries.readKey(slot, this.#countedKey);
    if (flow.isBetweenTasks(this.#countedKey)) return;
    this.openFlows.add(flow.outScope, flow.rewrite.destination, change, this.now);
  }

  /** Recovers a previous process's table: resets locks, frees damaged entries, and recounts. */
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
    const hash = this.hash(key);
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

/** Returns the byte offset of a flow table slot's 8-bit hash tag within the hash bucket headers. */
function tagAt(slot: number): number {
  const way = slot & (FLOW_WAYS - 1);
  return ((slot - way) / FLOW_WAYS) * SET_BYTES + SET_TAGS + way;
}

/** Returns 8 hash bits that do not select the bucket. Never 0, which marks a free slot. */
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
  // Write the magic number last, because it marks the flow table header as valid.
  view.setUint32(HEADER_MAGIC, MAGIC, true);
}
