import { LAYOUT } from '../../../src/dataplane/fast-path/bpf/bytecode.ts';
import { Entry } from '../../../src/dataplane/fast-path/bpf/entry.ts';
import {
  CHUNK_BYTES,
  CHUNK_PAIRS,
  EntryTable,
  indexBytesOf,
  NO_PAIR,
} from '../../../src/dataplane/fast-path/bpf/entry-table.ts';

/** Table of one chunk in ordinary memory. The test plays the programs. */
export class PlainTable extends EntryTable {
  readonly #index: Int32Array;
  readonly #words: Int32Array;
  readonly #counters: BigUint64Array;

  constructor() {
    const [index, entries] = [
      new Uint8Array(indexBytesOf(CHUNK_PAIRS)),
      new Uint8Array(CHUNK_BYTES),
    ];
    super({ capacity: CHUNK_PAIRS, index, entries });
    this.#index = new Int32Array(index.buffer);
    this.#words = new Int32Array(entries.buffer);
    this.#counters = new BigUint64Array(entries.buffer);
    this.resize(0, 1);
  }

  countHits(number: number, packets: number, bytes: number): void {
    const at = number * LAYOUT.entryBytes;
    Atomics.add(this.#counters, (at + LAYOUT.packets) / 8, BigInt(packets));
    Atomics.add(this.#counters, (at + LAYOUT.bytes) / 8, BigInt(bytes));
  }

  /** Counts a segment, and adds its notes to the entry and to the news. Allocates nothing. */
  note(number: number, notes: number): void {
    const at = (number * LAYOUT.entryBytes) / 4;
    Atomics.add(this.#words, at + LAYOUT.packets / 4, 1);
    Atomics.or(this.#words, at + LAYOUT.state / 4, notes);
    Atomics.or(this.#index, LAYOUT.indexNews + (number >> 6), 1 << (number >> 1));
    Atomics.or(this.#index, LAYOUT.indexHasNews, 1 << (number >> 6));
  }
}

/** Returns the numbers of a table's entries. */
export function numbersOf(table: EntryTable): number[] {
  const numbers: number[] = [];
  for (let pair = table.pairAfter(0); pair !== NO_PAIR; pair = table.pairAfter(pair)) {
    numbers.push(pair * 2, pair * 2 + 1);
  }
  return numbers.filter((number) => table.isUsed(number));
}

export function entryOf(table: EntryTable, number: number): Entry {
  const entry = new Entry();
  table.read(number, entry);
  return entry;
}

/** Returns the entries for packets to port 80. */
export function requestEntries(table: EntryTable): Entry[] {
  const entries = numbersOf(table).map((number) => entryOf(table, number));
  return entries.filter(({ from }) => (from.key.ports & 0xffff) === 80);
}
