import { fnv1a } from './checksums.ts';

/** Seed that keeps this hash independent of other hashes of the same names. */
const HASH_SEED = 3;
const EMPTY = -1;
const PLACES_MIN = 16;

/**
 * Assigns each node name a small array index, so that per-member data fits in compact arrays.
 * Indexes start at 0, and freed indexes are reused.
 *
 * The names are kept in a hash table with linear probing (Knuth, TAOCP 6.4, algorithm R). The table
 * is BOUNDED by `membersMax`, which the callers enforce.
 */
export class NameIndex {
  /** Hash table of indexes. Its size is a power of two and at least twice the number of names. */
  #places = new Int32Array(PLACES_MIN).fill(EMPTY);
  #names: (string | undefined)[] = [];
  #free: number[] = [];
  #size = 0;
  /** True if a clone shares the arrays, which must then be copied before the next write. */
  #isShared = false;

  /** Returns a copy-on-write clone in which each node name keeps its array index. */
  clone(): NameIndex {
    const copy = new NameIndex();
    copy.#places = this.#places;
    copy.#names = this.#names;
    copy.#free = this.#free;
    copy.#size = this.#size;
    copy.#isShared = true;
    this.#isShared = true;
    return copy;
  }

  get size(): number {
    return this.#size;
  }

  /** Exclusive upper bound of the array indexes assigned to node names. */
  get limit(): number {
    return this.#names.length;
  }

  nameOf(slot: number): string | undefined {
    return this.#names[slot];
  }

  get(name: string): number | undefined {
    const slot = this.#places[this.#placeOf(name)];
    return slot === EMPTY ? undefined : slot;
  }

  /** Returns the array index assigned to a node name, allocating an index if necessary. */
  add(name: string): number {
    const known = this.get(name);
    if (known !== undefined) return known;
    this.#unshare();
    if ((this.#size + 1) * 2 > this.#places.length) this.#grow();
    const slot = this.#free.pop() ?? this.#names.length;
    this.#names[slot] = name;
    this.#places[this.#placeOf(name)] = slot;
    this.#size++;
    return slot;
  }

  /** Removes a node name and returns its freed array index, or undefined if the name had none. */
  delete(name: string): number | undefined {
    const place = this.#placeOf(name);
    const slot = this.#places[place] ?? EMPTY;
    if (slot === EMPTY) return undefined;
    this.#unshare();
    this.#names[slot] = undefined;
    this.#free.push(slot);
    this.#size--;
    this.#close(place);
    return slot;
  }

  /** Shifts later entries back into an emptied bucket, so that linear probing still finds them. */
  #close(emptied: number): void {
    const mask = this.#places.length - 1;
    let hole = emptied;
    for (let place = (hole + 1) & mask; ; place = (place + 1) & mask) {
      const slot = this.#places[place] ?? EMPTY;
      if (slot === EMPTY) break;
      const home = this.#homeOf(this.#names[slot] ?? '');
      // Move the entry into the emptied bucket if that lies on its probing path.
      if (((place - home) & mask) >= ((place - hole) & mask)) {
        this.#places[hole] = slot;
        hole = place;
      }
    }
    this.#places[hole] = EMPTY;
  }

  #unshare(): void {
    if (!this.#isShared) return;
    this.#places = this.#places.slice();
    this.#names = this.#names.slice();
    this.#free = this.#free.slice();
    this.#isShared = false;
  }

  #homeOf(name: string): number {
    return fnv1a(name, HASH_SEED) & (this.#places.length - 1);
  }

  /** Returns the bucket that holds a name, or the empty bucket in which to insert it. */
  #placeOf(name: string): number {
    const mask = this.#places.length - 1;
    for (let place = this.#homeOf(name); ; place = (place + 1) & mask) {
      const slot = this.#places[place] ?? EMPTY;
      if (slot === EMPTY || this.#names[slot] === name) return place;
    }
  }

  #grow(): void {
    this.#places = new Int32Array(this.#places.length * 2).fill(EMPTY);
    for (const [slot, name] of this.#names.entries()) {
      if (name !== undefined) this.#places[this.#placeOf(name)] = slot;
    }
  }
}
