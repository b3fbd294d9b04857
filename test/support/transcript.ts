/** Ordered record of items. Tests can wait for an expected item to appear. */
export class Transcript<Item> {
  readonly all: Item[] = [];
  /** Checks of the pending waits. BOUNDED by the callers of {@link Transcript.until}. */
  readonly #waiting = new Set<() => void>();

  readonly add = (item: Item): void => {
    this.all.push(item);
    for (const check of this.#waiting) check();
  };

  /**
   * Returns the first matching item at or after index `start`. Waits if no recorded item matches
   * yet.
   */
  until(fits: (item: Item) => boolean, start = 0): Promise<Item> {
    const { promise, resolve } = Promise.withResolvers<Item>();
    const check = (): void => {
      const found = this.all.slice(start).find(fits);
      if (found === undefined) return;
      this.#waiting.delete(check);
      resolve(found);
    };
    this.#waiting.add(check);
    check();
    return promise;
  }
}
