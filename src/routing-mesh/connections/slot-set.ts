/** Set of slot numbers, as a bitmap in memory that threads can share. Allocates nothing. */
export class SlotSet {
  readonly #words: Int32Array;

  /** @param words - One bit per slot, and a last word before which no word has a free slot. */
  constructor(words: Int32Array) {
    this.#words = words;
  }

  /** Returns the number of words of a set for `slots`, which is a multiple of 32. */
  static wordsFor(slots: number): number {
    return slots / 32 + 1;
  }

  /** Slot below which the last search for a free slot has found none. */
  get fullBelow(): number {
    return (this.#words[this.#words.length - 1] ?? 0) * 32;
  }

  has(slot: number): boolean {
    return ((this.#words[slot >> 5] ?? 0) & (1 << slot)) !== 0;
  }

  add(slot: number): void {
    this.#words[slot >> 5] = (this.#words[slot >> 5] ?? 0) | (1 << slot);
  }

  delete(slot: number): void {
    const words = this.#words;
    const last = words.length - 1;
    words[last] = Math.min(words[last] ?? 0, slot >> 5);
    words[slot >> 5] = (words[slot >> 5] ?? 0) & ~(1 << slot);
  }

  /** Returns the first member after `slot`, or 0. */
  after(slot: number): number {
    const end = (this.#words.length - 1) * 32;
    for (let next = slot + 1; next < end; next = (next | 31) + 1) {
      const bits = (this.#words[next >> 5] ?? 0) >> next;
      if (bits !== 0) return next + lowestBit(bits);
    }
    return 0;
  }

  /** Returns the lowest slot above 0 that is no member, or 0. */
  firstFree(): number {
    const words = this.#words;
    const last = words.length - 1;
    for (let index = words[last] ?? 0; index < last; index++) {
      const free = ~(words[index] ?? 0) & (index === 0 ? ~1 : ~0);
      words[last] = index;
      if (free !== 0) return index * 32 + lowestBit(free);
    }
    return 0;
  }

  /** Checks whether a range has no member. Both numbers are multiples of 32. */
  lacks(first: number, count: number): boolean {
    for (let slot = first; slot < first + count; slot += 32) {
      if (this.#words[slot >> 5] !== 0) return false;
    }
    return true;
  }
}

export function lowestBit(bits: number): number {
  return 31 - Math.clz32(bits & -bits);
}
