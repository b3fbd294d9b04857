import { fnv1a } from './checksums.ts';

/**
 * Seed for hashing node names in the name index. The seed keeps this hash independent of other
 * hashes of the same names.
 */
const HASH_SEED = 3;
/** Marker for an empty bucket of the hash table. */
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
  /**
   * Hash table that holds the array index of each node name. Its size is a power of two and at
   * least twice the number of names.
   */
  #places = new Int32Array(PLACES_MIN).fill(EMPTY);
  #names: (string | undefined)[] = [];
  #free: number[] = [];
  #size = 0;
  /**
   * True if this name index shares its arrays with a clone, so the arrays must be copied before the
   * next write.
   */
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

  /** Number of node names that have an array index. */
  get size(): number {
    return this.#size;
  }

  /** Exclusive upper bound of the array indexes assigned to node names. */
  get limit(): number {
    return this.#names.length;
  }

  /**
   * Returns the node name that is assigned to an array index, or undefined if the index is free.
   */
  nameOf(slot: number): string | undefined {
    return this.#names[slot];
  }

  /** Returns the array index assigned to a node name, or undefined if the name has none. */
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

  /**
   * Shifts later hash table entries back into an emptied bucket, so that linear probing still finds
   * them.
   */
  #close(emptied: number): void {
    const mask = this.#places.length - 1;
    let hole = emptied;
    for (let place = (hole + 1) & mask; ; place = (place + 1) & mask) {
      const slot = this.#places[place] ?? EMPTY;
      if (slot === EMPTY) break;
      const home = this.#homeOf(this.#names[slot] ?? '');
      // Move this hash table entry into the emptied bucket if that bucket lies on the entry's
      // linear probing path.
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

  /**
   * Returns the hash table bucket that holds a node name, or the empty bucket in which to insert
   * the name.
   */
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
