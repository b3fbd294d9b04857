interface Queued<T> {
  readonly item: T;
  readonly resolve: () => void;
  readonly reject: (reason: unknown) => void;
}

/**
 * Group commit: items that arrive during a write share the next write. This adds no delay under low
 * load, and yields few large writes under high load. The queue is BOUNDED by the callers that wait
 * for {@link WriteBatcher.add}.
 */
export class WriteBatcher<T> {
  readonly #write: (items: readonly T[]) => Promise<void>;
  #queue: Queued<T>[] = [];
  #isWriting = false;

  /** @param write - Writes all items durably and atomically. */
  constructor(write: (items: readonly T[]) => Promise<void>) {
    this.#write = write;
  }

  /** Resolves once `item` is written, and rejects with any error of the write. */
  add(item: T): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.#queue.push({ item, resolve, reject });
    if (!this.#isWriting) void this.#drain();
    return promise;
  }

  /** Never throws: errors go to the callers that added the items. */
  async #drain(): Promise<void> {
    this.#isWriting = true;
    while (this.#queue.length > 0) {
      const batch = this.#queue;
      this.#queue = [];
      try {
        await this.#write(batch.map(({ item }) => item));
        for (const { resolve } of batch) resolve();
      } catch (error) {
        for (const { reject } of batch) reject(error);
      }
    }
    this.#isWriting = false;
  }
}
