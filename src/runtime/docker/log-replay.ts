/** Number of lines to remember at least. A file of 10 MB holds fewer. */
const LINES_KEPT = 131_072;

/**
 * Detector of the entries that Docker before 23 sends twice to a follower. After a rotation, such an
 * engine takes the short new file for a truncated one, and reads it again from its start.
 *
 * A replay begins with a known timestamp. An earlier one that is unknown stems from a step of the
 * clock, and passes. Each output stream needs its own detector.
 */
export class LogReplay {
  /** Ascending timestamps of the latest lines. The list is BOUNDED by twice LINES_KEPT. */
  #stamps: number[] = [];
  /** Entries with the newest timestamp. The pieces of a long line share one. */
  #newest = { firstText: '', count: 0, isPartial: false };
  /** Number of those entries that the current replay has yet to repeat. */
  #left = 0;

  /** Takes the next entry, and checks whether it has come before. */
  repeats(stampNs: number, text: string, isPartial: boolean): boolean {
    const newestNs = this.#stamps.at(-1) ?? Number.NEGATIVE_INFINITY;
    if (stampNs > newestNs) this.#left = 0;
    else if (this.#left === 0 && this.#isKnown(stampNs, text)) this.#left = this.#newest.count;
    if (this.#left > 0) {
      if (stampNs === newestNs) this.#left -= 1;
      return true;
    }
    if (stampNs === newestNs) {
      this.#newest.count += 1;
      this.#newest.isPartial = isPartial;
      return false;
    }
    if (stampNs < newestNs) this.#stamps = [];
    if (this.#stamps.push(stampNs) === 2 * LINES_KEPT) this.#stamps.splice(0, LINES_KEPT);
    this.#newest = { firstText: text, count: 1, isPartial };
    return false;
  }

  #isKnown(stampNs: number, text: string): boolean {
    if (stampNs !== this.#stamps.at(-1)) return this.#stamps.includes(stampNs);
    return !this.#newest.isPartial && text === this.#newest.firstText;
  }
}
