import { operationFailed } from '../../core/coded-error.ts';
import type { AddressWords } from '../../core/net/address-words.ts';
import {
  BUCKET,
  CONNECTION_BYTES,
  ConnectionRecords,
  ENTRY_PAIR,
  LAST_SEEN,
  type Moment,
  NEXT,
  ORIGINAL_BUCKET,
  ORIGINAL_NEXT,
  STATUS,
} from './connection-records.ts';
import {
  FORBIDDEN,
  HAS_NAT,
  HAS_RETURN,
  isExpendable,
  isMapped,
  NEW,
  occupiesBackend,
  STATE_MASK,
} from './connection-status.ts';
import { FlowKey, scopeOf } from './flow-key.ts';
import { FlowLock } from './flow-lock.ts';
import { BLOCK_BYTES, FreePages, type PagedMemory } from './free-pages.ts';
import { type FlowHashKey, keyedTupleHash } from './keyed-hash.ts';
import { SlotSet } from './slot-set.ts';
import { TICK_MS, ticksBetween, toTicks } from './ticks.ts';

// Memory layout: the header, the used slots, the expendable slots, the first link of each hash
// bucket, and the records. Positions count 32-bit words.
const MAGIC = 0x77_66_63_74; // The magic number is "wfct" in ASCII.
/** Version of the memory format. Increment it when the layout or a stored number changes. */
const CONNECTION_TABLE_VERSION = 2;
const HEADER_MAGIC = 0;
const HEADER_VERSION = 1;
const HEADER_CAPACITY = 2;
const HEADER_HASH_KEY = 3;
const HEADER_SERVED = 5;
/** Position of a double: the table's clock at the zero of CLOCK_MONOTONIC. Earlier releases leave 0. */
const HEADER_CLOCK_ORIGIN = 6;
const HEADER_LOCK = 16;
/** Position of the number of records that are not expendable. */
const HEADER_KEPT = 17;
/** Position of the numbers of mappings, one per IP protocol. */
const HEADER_MAPPINGS = 256;
const VERSIONS = 512;
/** Number of seqlock versions. A bucket shares its version with every 512th bucket. */
const STRIPES = 512;
const SETS = 1024;
const PAGE_BYTES = 4096;

/** Default number of slots. */
export const CONNECTION_CAPACITY = 262_144;
export const HASH_KEY_BYTES = 8;
/** Result of a failed lookup. The slot with this number is never used, and serves as scratch. */
export const NO_CONNECTION = 0;

/** Sender of a key's packets: the client as the server sees it, the server, or the client before NAT. */
export const CLIENT_SIDE = 0;
export const SERVER_SIDE = 1;
export const BEFORE_NAT = 2;

/** Returns the size of the header and the first records, which must be allocated up front. */
export function connectionFixedBytes(capacity: number): number {
  return headerBytesOf(capacity) + BLOCK_BYTES;
}

export function connectionTableBytes(capacity: number): number {
  return headerBytesOf(capacity) + capacity * CONNECTION_BYTES;
}

/**
 * Returns the origin of a table's clock, so that the next agent continues that clock. Undefined if
 * the table has none, or if the clock would go back, as in a file that has outlived a reboot.
 */
export function savedClockOriginMs(memory: Uint8Array, monotonicMs: number): number | undefined {
  const words = new Int32Array(memory.buffer, memory.byteOffset, HEADER_LOCK);
  const [originMs = 0] = clockOriginIn(words);
  if (words[HEADER_MAGIC] !== MAGIC || originMs === 0 || !Number.isSafeInteger(originMs))
    return undefined;
  const now = toTicks(originMs + monotonicMs);
  return ticksBetween(words[HEADER_SERVED] || now, now) < 0 ? undefined : originMs;
}

/** Saves the origin of the clock in an initialized table. */
export function saveClockOrigin(memory: Uint8Array, originMs: number): void {
  clockOriginIn(memory)[0] = originMs;
}

function clockOriginIn({ buffer, byteOffset }: ArrayBufferView): Float64Array {
  return new Float64Array(buffer, byteOffset + 4 * HEADER_CLOCK_ORIGIN, 1);
}

/**
 * Role of a thread in sharing a table:
 * - `alone`: the only thread; takes no locks
 * - `first`: first of several threads; initializes or adopts the memory
 * - `further`: joins a table that the first thread has initialized, as a reader also does
 */
export type Sharing = 'alone' | 'first' | 'further';

/** Numbers of the connections that occupy each backend. */
export interface BackendLoads {
  add(scope: number, address: AddressWords, change: number, now: number): void;
}

export interface ConnectionTableOptions extends PagedMemory {
  /** At least {@link connectionTableBytes}, 8-byte aligned. A table already in it is adopted. */
  readonly memory: Uint8Array;
  /** Number of slots, a multiple of 32. */
  readonly capacity: number;
  /** Random bytes for a new table. An adopted table keeps its key. */
  readonly hashKey: Uint8Array;
  /** Default `alone`. */
  readonly sharing?: Sharing;
  /** Loads for the table to maintain. They must start at zero. */
  readonly openFlows?: BackendLoads;
}

/** Copy of a record, or of the part that its reader needs. */
export interface Snapshot {
  /** Copies a record, which is none for {@link NO_CONNECTION}. The copy may be torn and repeated. */
  read(records: ConnectionRecords, slot: number, side: number): void;
}

/**
 * Hash table with one record per connection that passes a node. The keys of both directions lead to
 * the record, and so does the client's key before NAT. A new record takes the lowest free slot, so
 * the memory in use follows the number of connections. The table is BOUNDED by its capacity.
 *
 * Threads share the memory. Writers hold the lock, which only counts and timestamps do not need.
 * Readers take none, and repeat a read if its bucket has changed. The next process resets the lock
 * of a killed one. Only the constructor allocates.
 */
export class ConnectionTable implements Moment {
  readonly capacity: number;
  readonly records: ConnectionRecords;
  /** True if the memory held a table of the same version and capacity. */
  readonly attached: boolean;
  /** Time of this thread's packet or sweep on the `TableClock`, from {@link setTime}. */
  nowMs = 0;
  nowTicks = 0;
  /** Side whose key the last lookup had. */
  side: number = CLIENT_SIDE;
  /** Slots that a full table may give to a new flow. Only the table changes the set. */
  readonly expendable: SlotSet;
  readonly #words: Int32Array;
  readonly #used: SlotSet;
  /** First link of each bucket. A link is twice a slot, plus 1 for the key before NAT. */
  readonly #buckets: Int32Array;
  readonly #hashKey: FlowHashKey;
  readonly #lock: FlowLock;
  readonly #freePages: FreePages;
  readonly #loads: BackendLoads | undefined;
  readonly #key = new FlowKey();

  /**
   * @throws {RangeError} if the capacity, the memory or the hash key is unfit
   * @throws {Error} if this thread joins a table that the first thread has not initialized
   */
  constructor(options: ConnectionTableOptions) {
    checkOptions(options);
    const { memory, capacity, hashKey, sharing = 'alone' } = options;
    const start = headerBytesOf(capacity);
    const words = new Int32Array(memory.buffer, memory.byteOffset, start / 4);
    const setWords = SlotSet.wordsFor(capacity);
    const bucketsAt = SETS + 2 * setWords;
    this.capacity = capacity;
    this.#words = words;
    this.#used = new SlotSet(words.subarray(SETS, SETS + setWords));
    this.expendable = new SlotSet(words.subarray(SETS + setWords, bucketsAt));
    this.#buckets = words.subarray(bucketsAt, bucketsAt + bucketsOf(capacity));
    this.records = new ConnectionRecords(memory.buffer, memory.byteOffset + start, capacity);
    this.attached = hasShape(words, capacity);
    if (!this.attached && sharing === 'further') {
      throw operationFailed(
        'Cannot join a connection table: the first thread has not initialized it',
      );
    }
    if (!this.attached) initialize(words, capacity, hashKey);
    this.#hashKey = { low: words[HEADER_HASH_KEY] ?? 0, high: words[HEADER_HASH_KEY + 1] ?? 0 };
    const isShared = sharing !== 'alone';
    this.#lock = new FlowLock({ words, lock: HEADER_LOCK, versions: VERSIONS, isShared });
    this.#freePages = new FreePages(this.#used, this.#lock, { ...options, start });
    this.#loads = options.openFlows;
    if (sharing === 'further') return;
    // Only the records and the set of used slots are safe from a kill. The rest follows from them.
    words.fill(0, HEADER_LOCK, SETS).fill(0, SETS + setWords - 1);
    this.#used.delete(NO_CONNECTION);
    for (let slot = this.usedAfter(0); slot !== NO_CONNECTION; slot = this.usedAfter(slot)) {
      if (!this.#index(slot)) this.#used.delete(slot);
    }
  }

  /** Time in ticks at which an agent has last served packets, or 0 if none has noted it. */
  get served(): number {
    return this.#words[HEADER_SERVED] ?? 0;
  }

  set served(time: number) {
    this.#words[HEADER_SERVED] = time;
  }

  /** True if open connections leave new ones at most one slot in 32. */
  get isCrowded(): boolean {
    return (this.#words[HEADER_KEPT] ?? 0) >= this.capacity - this.capacity / 32;
  }

  /** Returns the number of an IP protocol's records that have a mapping. */
  mappings(protocol: number): number {
    return this.#words[HEADER_MAPPINGS + protocol] ?? 0;
  }

  setTime(nowMs: number): void {
    if (nowMs === this.nowMs) return;
    this.nowMs = nowMs;
    this.nowTicks = toTicks(nowMs);
  }

  /** Moves the time by whole milliseconds. Passing the resulting time would allocate. */
  shiftTime(ms: number): void {
    this.nowMs += ms;
    this.nowTicks = (this.nowMs / TICK_MS) | 0;
  }

  lock(): void {
    this.#lock.acquire();
  }

  unlock(): void {
    this.#lock.release();
  }

  /** Copies the record that has packets with `key`. The caller must not hold the lock. */
  read(key: FlowKey, copy: Snapshot): void {
    const bucket = this.#bucketOf(key);
    let version: number;
    do {
      version = this.#lock.version(bucket % STRIPES);
      copy.read(this.records, this.#search(key, bucket, true), this.side);
    } while (!this.#lock.isAt(bucket % STRIPES, version));
  }

  /** Copies the record in a slot, like {@link read}. Returns false for a free slot. */
  readSlot(slot: number, side: number, copy: Snapshot): boolean {
    const { records } = this;
    while (this.isUsed(slot)) {
      const stripe = records.get(slot, BUCKET) % STRIPES;
      const version = this.#lock.version(stripe);
      const isSame = this.isUsed(slot) && records.get(slot, BUCKET) % STRIPES === stripe;
      if (isSame) copy.read(records, slot, side);
      if (isSame && this.#lock.isAt(stripe, version)) return true;
    }
    return false;
  }

  /**
   * Returns the slot of the record that has packets with `key`, or {@link NO_CONNECTION}, and sets
   * `side`. Needs the lock.
   *
   * @param isBeforeNat - False to ignore keys before NAT, which otherwise take precedence.
   */
  find(key: FlowKey, isBeforeNat: boolean): number {
    return this.#search(key, this.#bucketOf(key), isBeforeNat);
  }

  /** Returns the hash of a key, which is the same for both directions and differs between nodes. */
  hash({ owner, source, destination, ports }: FlowKey): number {
    const order = (ports >>> 16) - (ports & 0xffff);
    const key = this.#hashKey;
    const own = order < 0 ? 0 : keyedTupleHash(key, owner, source, destination, ports);
    if (order > 0) return own;
    return own ^ keyedTupleHash(key, owner, destination, source, (ports << 16) | (ports >>> 16));
  }

  /** Adds a record for a new key of a client. Returns {@link NO_CONNECTION} if the table is full. */
  insert(key: FlowKey, status: number): number {
    const slot = this.#used.firstFree();
    this.#freePages.prepare(slot);
    this.records.start(slot, key, this);
    this.records.set(slot, STATUS, status);
    if (slot === NO_CONNECTION) return slot;
    this.#link(slot * 2, key);
    this.#account(slot, 0, status);
    this.#used.add(slot); // Mark the slot used only now, for crash safety.
    return slot;
  }

  /** Copies a record of another table, unless this one has the key. False if full. Call while alone. */
  import(source: ConnectionRecords, from: number): boolean {
    const slot = this.#used.firstFree();
    if (slot === NO_CONNECTION) return false;
    this.#freePages.prepare(slot);
    source.copyTo(from, this.records, slot, CONNECTION_BYTES / 4);
    this.records.set(slot, ENTRY_PAIR, 0);
    if (this.#index(slot)) this.#used.add(slot);
    return true;
  }

  remove(slot: number): void {
    const status = this.records.get(slot, STATUS);
    this.#unlink(slot * 2);
    if ((status & HAS_NAT) !== 0) this.#unlink(slot * 2 + 1);
    this.#account(slot, status, 0);
    this.#used.delete(slot);
  }

  /** Gives a record a key that is not in the table. */
  move(slot: number, key: FlowKey): void {
    this.change(slot);
    this.#unlink(slot * 2);
    this.records.setKey(slot, key);
    this.#link(slot * 2, key);
  }

  /** Makes the readers of a record repeat their read. Call before a change of its mapping. */
  change(slot: number): void {
    const { records } = this;
    this.#lock.open(records.get(slot, BUCKET) % STRIPES);
    if ((records.get(slot, STATUS) & HAS_NAT) === 0) return;
    this.#lock.open(records.get(slot, ORIGINAL_BUCKET) % STRIPES);
  }

  /** Changes a status, with all that depends on it. Store the key before NAT ahead of `HAS_NAT`. */
  setStatus(slot: number, status: number): void {
    const before = this.records.get(slot, STATUS);
    if (isMapped(before ^ status)) this.change(slot);
    if ((before & ~status & HAS_NAT) !== 0) this.#unlink(slot * 2 + 1);
    this.records.set(slot, STATUS, status);
    if ((status & ~before & HAS_NAT) !== 0) this.#linkOriginal(slot);
    this.#account(slot, before, status);
  }

  isUsed(slot: number): boolean {
    return this.#used.has(slot);
  }

  /** Returns the first used slot after `slot`, or {@link NO_CONNECTION}. */
  usedAfter(slot: number): number {
    return this.#used.after(slot);
  }

  /** Yields all used slots, those with a preferred status first. No thread may write meanwhile. */
  *slotsPreferring(isPreferred: (status: number) => boolean): Generator<number> {
    for (const wanted of [true, false]) {
      for (let slot = this.usedAfter(0); slot !== NO_CONNECTION; slot = this.usedAfter(slot)) {
        if (isPreferred(this.records.get(slot, STATUS)) === wanted) yield slot;
      }
    }
  }

  /** Returns the time since a record's last packet. Negative if the clock was set back. */
  idleTicks(slot: number): number {
    return ticksBetween(this.records.get(slot, LAST_SEEN), this.nowTicks);
  }

  /** Releases the pages that stayed empty since the last call. The caller must not hold the lock. */
  releasePages(): void {
    this.#freePages.scan();
  }

  /** Walks a bucket. A concurrent change can lead the walk astray, but not for ever. */
  #search(key: FlowKey, bucket: number, isBeforeNat: boolean): number {
    const { records } = this;
    let found = NO_CONNECTION;
    let link = this.#buckets[bucket] ?? 0;
    // Check that a slot is used, because reading a free slot would allocate its page.
    for (let steps = 2 * this.capacity; steps > 0 && this.isUsed(link >> 1); steps--) {
      const slot = link >> 1;
      if ((link & 1) !== 0) {
        if (isBeforeNat && records.hasOriginal(slot, key)) return this.#found(slot, BEFORE_NAT);
      } else if (records.matches(slot, key, true)) found = this.#found(slot, CLIENT_SIDE);
      else if (records.matches(slot, key, false)) found = this.#found(slot, SERVER_SIDE);
      link = this.#after(link);
    }
    return found;
  }

  #found(slot: number, side: number): number {
    this.side = side;
    return slot;
  }

  #bucketOf(key: FlowKey): number {
    return this.hash(key) & (this.#buckets.length - 1);
  }

  #after(link: number): number {
    return this.records.get(link >> 1, (link & 1) === 0 ? NEXT : ORIGINAL_NEXT);
  }

  #setAfter(link: number, next: number): void {
    this.records.set(link >> 1, (link & 1) === 0 ? NEXT : ORIGINAL_NEXT, next);
  }

  #link(link: number, key: FlowKey): void {
    const bucket = this.#bucketOf(key);
    this.#lock.open(bucket % STRIPES);
    this.records.set(link >> 1, (link & 1) === 0 ? BUCKET : ORIGINAL_BUCKET, bucket);
    this.#setAfter(link, this.#buckets[bucket] ?? 0);
    this.#buckets[bucket] = link;
  }

  #linkOriginal(slot: number): void {
    this.records.readOriginal(slot, this.#key);
    this.#link(slot * 2 + 1, this.#key);
  }

  #unlink(link: number): void {
    const bucket = this.records.get(link >> 1, (link & 1) === 0 ? BUCKET : ORIGINAL_BUCKET);
    this.#lock.open(bucket % STRIPES);
    let before = this.#buckets[bucket] ?? 0;
    if (before === link) this.#buckets[bucket] = this.#after(link);
    else {
      while (before !== 0 && this.#after(before) !== link) before = this.#after(before);
      this.#setAfter(before, this.#after(link));
    }
  }

  /** Updates the counts for a change of a status. The status 0 stands for no record. */
  #account(slot: number, before: number, status: number): void {
    const { records } = this;
    const words = this.#words;
    const mappings = HEADER_MAPPINGS + records.protocol(slot);
    words[mappings] = (words[mappings] ?? 0) + Number(isMapped(status)) - Number(isMapped(before));
    const kept = Number(!isExpendable(status)) - Number(!isExpendable(before));
    words[HEADER_KEPT] = (words[HEADER_KEPT] ?? 0) + kept;
    if (status !== 0 && isExpendable(status)) this.expendable.add(slot);
    else this.expendable.delete(slot);
    const load = Number(occupiesBackend(status)) - Number(occupiesBackend(before));
    if (load === 0 || records.isBetweenTasks(slot)) return;
    records.readKey(slot, this.#key);
    this.#loads?.add(scopeOf(this.#key.owner), this.#key.destination, load, this.nowTicks);
  }

  /** Links and counts a record that another table or process wrote. Returns false if it is damaged. */
  #index(slot: number): boolean {
    const { records } = this;
    const key = this.#key;
    const status = records.get(slot, STATUS);
    const hasNat = (status & HAS_NAT) !== 0;
    if ((status & STATE_MASK) < NEW || (status & STATE_MASK) > FORBIDDEN) return false;
    records.readOriginal(slot, key);
    const isTaken = this.find(key, true) !== NO_CONNECTION && this.side === BEFORE_NAT;
    if (hasNat && (isTaken || (status & HAS_RETURN) !== 0)) return false;
    records.readKey(slot, key);
    if (this.find(key, false) !== NO_CONNECTION) return false;
    this.lock();
    this.#link(slot * 2, key);
    if (hasNat) this.#linkOriginal(slot);
    this.#account(slot, 0, status);
    this.unlock();
    return true;
  }
}

function bucketsOf(capacity: number): number {
  return 2 ** Math.ceil(Math.log2(capacity));
}

function headerBytesOf(capacity: number): number {
  const words = SETS + 2 * SlotSet.wordsFor(capacity) + bucketsOf(capacity);
  return Math.ceil((words * 4) / PAGE_BYTES) * PAGE_BYTES;
}

function checkOptions({ memory, capacity, hashKey }: ConnectionTableOptions): void {
  const refuse = (what: string, expected: string): never => {
    throw new RangeError(`Cannot create a connection table ${what}: expected ${expected}`);
  };
  if (capacity % 32 !== 0 || capacity < 32) refuse(`of ${capacity} slots`, 'a multiple of 32');
  const bytes = connectionTableBytes(capacity);
  if (memory.length < bytes) refuse(`in ${memory.length} bytes`, `at least ${bytes}`);
  if (memory.byteOffset % 8 !== 0) refuse(`at offset ${memory.byteOffset}`, 'a multiple of 8');
  if (hashKey.length === HASH_KEY_BYTES) return;
  refuse(`with a hash key of ${hashKey.length} bytes`, `${HASH_KEY_BYTES}`);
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
