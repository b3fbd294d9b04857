import { fenceBeforeWrites } from '../../../core/memory-order.ts';
import { lowestBit, SlotSet } from '../../../routing-mesh/connections/slot-set.ts';
import { LAYOUT } from './bytecode.ts';
import { decodeEntry, Entry, encodeEntry, hashOf } from './entry.ts';

/** Number of entries in a chunk, and of their pairs. */
export const CHUNK_ENTRIES: number = 1 << LAYOUT.chunkBits;
export const CHUNK_PAIRS: number = CHUNK_ENTRIES / 2;
export const CHUNK_BYTES: number = CHUNK_ENTRIES * LAYOUT.entryBytes;
/** Number of free pairs below which the table needs another chunk. Adding one takes some 10 ms. */
const SPARE_PAIRS = CHUNK_PAIRS / 2;
/** Position in the index of the number of chunks that may hold entries. */
const INDEX_CHUNKS = 32;
const ENTRY_WORDS = LAYOUT.entryBytes / 4;
/** Mask of the notes, and the step of the version in an entry's state. */
const NOTES = LAYOUT.stateUsed - 1;
const VERSION_STEP = LAYOUT.stateUsed * 2;

/** Pair that belongs to no connection. Its second entry sends the probes. */
export const NO_PAIR = 0;
export const PROBE_ENTRY = 1;

/** Memory of an {@link EntryTable}, which is zero or holds a table of the same capacity. */
export interface EntryMemory {
  /** Maximum number of connections. */
  readonly capacity: number;
  /** Memory of {@link indexBytesOf}. */
  readonly index: Uint8Array;
  /** Room for {@link chunksOf} chunks. The first {@link EntryTable.chunks} are BPF maps. */
  readonly entries: Uint8Array;
}

export function chunksOf(capacity: number): number {
  return Math.ceil(capacity / CHUNK_PAIRS);
}

/** Returns the size of the index: a header, the news, the used pairs and the hash buckets. */
export function indexBytesOf(capacity: number): number {
  const words = bucketsAt(capacity) + bucketsOf(capacity);
  return Math.ceil(words / LAYOUT.lineWords) * LAYOUT.lineWords * 4;
}

/** Traffic of an entry. Each segment of a superframe counts, with its headers. */
export class EntryCounts {
  packets = 0;
  bytes = 0;
}

/**
 * Entries of the fast path: a hash table in BPF arrays that are mapped into the agent, so that no
 * access needs a system call. A connection has a pair of entries: 2N for the client's packets, and
 * 2N + 1 for the server's. It takes the lowest free pair, so the chunks follow the use.
 *
 * The table is BOUNDED by its capacity. Writers must exclude each other. The BPF programs take no
 * lock, and read an entry's state before and after the entry. Only the constructor allocates.
 */
export class EntryTable {
  /** Maximum number of entries. */
  readonly capacity: number;
  readonly #chunksMax: number;
  readonly #index: Int32Array;
  readonly #pairs: SlotSet;
  readonly #buckets: Int32Array;
  readonly #view: DataView;
  readonly #words: Int32Array;
  readonly #encoded = new DataView(new ArrayBuffer(LAYOUT.entryBytes));
  readonly #encodedWords = new Int32Array(this.#encoded.buffer);
  readonly #entry = new Entry();

  constructor({ capacity, index, entries }: EntryMemory) {
    const words = new Int32Array(index.buffer, index.byteOffset, index.length / 4);
    const [at, buckets] = [bucketsAt(capacity), bucketsOf(capacity)];
    this.capacity = 2 * capacity;
    this.#chunksMax = chunksOf(capacity);
    this.#index = words;
    const pairWords = SlotSet.wordsFor(this.#chunksMax * CHUNK_PAIRS);
    this.#pairs = new SlotSet(words.subarray(at - pairWords, at));
    this.#buckets = words.subarray(at, at + buckets);
    this.#view = new DataView(entries.buffer, entries.byteOffset, entries.length);
    this.#words = new Int32Array(entries.buffer, entries.byteOffset, entries.length / 4);
    words[LAYOUT.indexBucketsAt] = at;
    words[LAYOUT.indexBucketMask] = buckets - 1;
  }

  /** Number of entries. Reading it scans the table. */
  get size(): number {
    let size = 0;
    for (let pair = this.pairAfter(0); pair !== NO_PAIR; pair = this.pairAfter(pair)) {
      size += Number(this.isUsed(pair * 2)) + Number(this.isUsed(pair * 2 + 1));
    }
    return size;
  }

  /** Number of chunks that may hold entries. */
  get chunks(): number {
    return Atomics.load(this.#index, INDEX_CHUNKS);
  }

  get needsChunk(): boolean {
    const { chunks } = this;
    return chunks < this.#chunksMax && this.#pairs.fullBelow >= chunks * CHUNK_PAIRS - SPARE_PAIRS;
  }

  /** Checks whether a number of pairs would leave room to spare without the last chunk. */
  hasSurplus(pairs: number): boolean {
    return pairs + 1.5 * SPARE_PAIRS < (this.chunks - 1) * CHUNK_PAIRS;
  }

  /** Changes the number of chunks, unless it is no longer `from`. Needs no lock to grow. */
  resize(from: number, to: number): void {
    Atomics.compareExchange(this.#index, INDEX_CHUNKS, from, to);
  }

  /** Returns a pair without entries or notes for the record in `slot`, or {@link NO_PAIR}. */
  claim(slot: number): number {
    const pair = this.#pairs.firstFree();
    if (pair === NO_PAIR || pair >= this.chunks * CHUNK_PAIRS) return NO_PAIR;
    for (let number = pair * 2; number < pair * 2 + 2; number++) {
      Atomics.and(this.#words, stateAt(number), -VERSION_STEP);
    }
    this.#set(pair * 2, LAYOUT.connection, slot);
    this.#pairs.add(pair);
    return pair;
  }

  /** Frees a pair whose entries are removed. */
  release(pair: number): void {
    this.#pairs.delete(pair);
  }

  /** Returns the first claimed pair after `pair`, or {@link NO_PAIR}. */
  pairAfter(pair: number): number {
    return this.#pairs.after(pair);
  }

  /** Returns the slot of the record that has claimed a pair, or 0. */
  ownerOf(pair: number): number {
    return this.#pairs.has(pair) ? this.get(pair * 2, LAYOUT.connection) : 0;
  }

  /** Returns a 32-bit field of an entry, by its offset in the layout. */
  get(number: number, field: number): number {
    return this.#words[number * ENTRY_WORDS + (field >> 2)] ?? 0;
  }

  isUsed(number: number): boolean {
    return (this.get(number, LAYOUT.state) & LAYOUT.stateUsed) !== 0;
  }

  /** Returns the `note…` bits of the layout that the programs have set in an entry. */
  notes(number: number): number {
    return Atomics.load(this.#words, stateAt(number)) & NOTES;
  }

  /** Checks whether an entry is in use with this decision, and has left the handshake behind. */
  holds(number: number, entry: Entry): boolean {
    if (!this.isUsed(number) || (this.notes(number) & LAYOUT.noteAck) === 0) return false;
    encodeEntry(entry, this.#encoded);
    const at = number * LAYOUT.entryBytes;
    for (let offset = 0; offset < LAYOUT.isFromSocket; offset += 2) {
      const isDecision = offset < LAYOUT.next || offset >= LAYOUT.actionMacs;
      if (isDecision && this.#view.getUint16(at + offset) !== this.#encoded.getUint16(offset))
        return false;
    }
    return true;
  }

  /** Stores an unused entry with zeroed counters. Returns false if its hash bucket is full. */
  add(number: number, entry: Entry): boolean {
    const words = this.#words;
    const bucket = this.#bucketOf(entry);
    const first = this.#buckets[bucket] ?? 0;
    let length = 0;
    for (let link = first; link !== 0; link = this.get(link, LAYOUT.next)) {
      if (++length === LAYOUT.chainMax) return false;
    }
    const state = ((this.get(number, LAYOUT.state) & ~NOTES) + VERSION_STEP) | 0;
    Atomics.store(words, stateAt(number), state);
    fenceBeforeWrites();
    encodeEntry(entry, this.#encoded);
    const encoded = this.#encodedWords;
    encoded[LAYOUT.next / 4] = first;
    encoded[LAYOUT.state / 4] = state;
    encoded[LAYOUT.connection / 4] = this.get(number, LAYOUT.connection);
    for (let word = 0; word < ENTRY_WORDS; word++)
      words[number * ENTRY_WORDS + word] = encoded[word] ?? 0;
    Atomics.store(this.#buckets, bucket, number);
    const notes = entry.isOpen ? LAYOUT.noteAck : 0;
    Atomics.store(words, stateAt(number), state | LAYOUT.stateUsed | notes);
    return true;
  }

  /**
   * Removes an entry, even one that a killed agent left half added or half removed. Its notes are
   * then final, and remain with its counts until the next {@link claim}.
   */
  remove(number: number): void {
    Atomics.and(this.#words, stateAt(number), ~LAYOUT.stateUsed);
    this.read(number, this.#entry);
    const bucket = this.#bucketOf(this.#entry);
    const next = this.get(number, LAYOUT.next);
    let link = this.#buckets[bucket] ?? 0;
    if (link === number) this.#buckets[bucket] = next;
    for (let step = 0; step < LAYOUT.chainMax && link !== 0 && link !== number; step++) {
      const after = this.get(link, LAYOUT.next);
      if (after === number) this.#set(link, LAYOUT.next, next);
      link = after;
    }
  }

  /** Removes all entries without their news. No packet thread may use the table at that time. */
  clear(): void {
    this.#buckets.fill(0);
    for (let pair = this.pairAfter(0); pair !== NO_PAIR; pair = this.pairAfter(pair)) {
      this.release(pair);
    }
  }

  read(number: number, entry: Entry): void {
    decodeEntry(this.#view, number * LAYOUT.entryBytes, entry);
  }

  /** Takes the news, and calls `visit` for each pair that may have a new note. Needs no lock. */
  takeNews(visit: (pair: number) => void): void {
    const index = this.#index;
    if (index[LAYOUT.indexHasNews] === 0) return;
    const words = (this.chunks * CHUNK_PAIRS) / 32;
    for (let all = Atomics.exchange(index, LAYOUT.indexHasNews, 0); all !== 0; all &= all - 1) {
      for (let word = lowestBit(all); word < words; word += 32) {
        if (index[LAYOUT.indexNews + word] === 0) continue;
        let bits = Atomics.exchange(index, LAYOUT.indexNews + word, 0);
        for (; bits !== 0; bits &= bits - 1) visit(word * 32 + lowestBit(bits));
      }
    }
  }

  /** Returns the number of an entry's packets that {@link takeCounts} has not taken. */
  unreported(number: number): number {
    return (this.get(number, LAYOUT.packets) - this.get(number, LAYOUT.reportedPackets)) | 0;
  }

  /** Reads the traffic that {@link takeCounts} would take. */
  peekCounts(number: number, counts: EntryCounts): void {
    const reported = this.#view.getFloat64(number * LAYOUT.entryBytes + LAYOUT.reportedBytes, true);
    counts.packets = this.unreported(number) >>> 0;
    counts.bytes = this.#counter(number, LAYOUT.bytes) - reported;
  }

  /** Reads an entry's traffic since the previous call, which may have been another agent's. */
  takeCounts(number: number, counts: EntryCounts): void {
    const bytesAt = number * LAYOUT.entryBytes + LAYOUT.reportedBytes;
    this.peekCounts(number, counts);
    const reported = this.get(number, LAYOUT.reportedPackets);
    this.#set(number, LAYOUT.reportedPackets, reported + counts.packets);
    this.#view.setFloat64(bytesAt, this.#view.getFloat64(bytesAt, true) + counts.bytes, true);
  }

  /** Returns all traffic of an entry, or undefined if the entry is unused. Allocates. */
  traffic(number: number): EntryCounts | undefined {
    if (!this.isUsed(number)) return undefined;
    return {
      packets: this.#counter(number, LAYOUT.packets),
      bytes: this.#counter(number, LAYOUT.bytes),
    };
  }

  #set(number: number, field: number, value: number): void {
    this.#words[number * ENTRY_WORDS + (field >> 2)] = value;
  }

  #bucketOf({ from }: Entry): number {
    return (hashOf(from.key) >>> 8) & (this.#buckets.length - 1);
  }

  /** Reads a 64-bit counter that a program may be increasing. A BigInt would be an allocation. */
  #counter(number: number, field: number): number {
    const at = number * ENTRY_WORDS + (field >> 2);
    for (;;) {
      const high = Atomics.load(this.#words, at + 1);
      const low = Atomics.load(this.#words, at) >>> 0;
      if (Atomics.load(this.#words, at + 1) === high) return high * 2 ** 32 + low;
    }
  }
}

function stateAt(number: number): number {
  return number * ENTRY_WORDS + LAYOUT.state / 4;
}

function bucketsAt(capacity: number): number {
  const pairs = chunksOf(capacity) * CHUNK_PAIRS;
  return LAYOUT.indexNews + pairs / 32 + SlotSet.wordsFor(pairs);
}

function bucketsOf(capacity: number): number {
  return 2 ** Math.ceil(Math.log2(2 * chunksOf(capacity) * CHUNK_PAIRS));
}
