/**
 * Maximum number of sets changed under one lock hold. Covers a new flow and the flows that it
 * evicts or replaces.
 */
const OPEN_SETS_MAX = 64;

/** Location of a {@link FlowLock}'s state in shared memory, as indexes of 32-bit words. */
export interface FlowLockLayout {
  readonly words: Int32Array;
  /** Index of the spinlock word. */
  readonly lock: number;
  /** Index of the first set's version word, and the distance between version words. */
  readonly versions: number;
  readonly stride: number;
  /** True if other threads share the table. If false, locking is a no-op. */
  readonly isShared: boolean;
}

/**
 * Synchronization of a shared flow table: one spinlock for writers, and a seqlock version per set
 * for readers.
 * A set's version is odd during a change. Spinning is acceptable, because a change takes about a
 * microsecond and a packet thread has no other work. Allocates nothing.
 */
export class FlowLock {
  readonly isShared: boolean;
  readonly #words: Int32Array;
  readonly #lock: number;
  readonly #versions: number;
  readonly #stride: number;
  /** Indexes of the version words that this thread has made odd. */
  readonly #open = new Int32Array(OPEN_SETS_MAX);
  #openCount = 0;

  constructor({ words, lock, versions, stride, isShared }: FlowLockLayout) {
    this.#words = words;
    this.#lock = lock;
    this.#versions = versions;
    this.#stride = stride;
    this.isShared = isShared;
  }

  /** Acquires the writer lock, spinning until it is free. */
  acquire(): void {
    if (!this.isShared) return;
    while (Atomics.compareExchange(this.#words, this.#lock, 0, 1) !== 0) {
      while (Atomics.load(this.#words, this.#lock) !== 0);
    }
  }

  /** Marks `set` as being changed, so that readers retry. The caller must hold the lock. */
  open(set: number): void {
    if (!this.isShared) return;
    const word = this.#versions + set * this.#stride;
    if ((Atomics.load(this.#words, word) & 1) !== 0) return;
    Atomics.add(this.#words, word, 1);
    this.#open[this.#openCount] = word;
    this.#openCount += 1;
  }

  /** Publishes all changed sets and releases the writer lock. */
  release(): void {
    if (!this.isShared) return;
    for (let index = 0; index < this.#openCount; index++) {
      Atomics.add(this.#words, this.#open[index] ?? 0, 1);
    }
    this.#openCount = 0;
    Atomics.store(this.#words, this.#lock, 0);
  }

  /** Returns the version of `set`, spinning while a writer changes the set. */
  version(set: number): number {
    if (!this.isShared) return 0;
    const word = this.#versions + set * this.#stride;
    let version = Atomics.load(this.#words, word);
    while ((version & 1) !== 0) version = Atomics.load(this.#words, word);
    return version;
  }

  /** Checks whether `set` is unchanged since {@link FlowLock.version} returned `version`. */
  isAt(set: number, version: number): boolean {
    if (!this.isShared) return true;
    return Atomics.load(this.#words, this.#versions + set * this.#stride) === version;
  }

  /**
   * Resets the lock and all versions, regardless of their holder. Call only before other threads
   * start.
   */
  reset(sets: number): void {
    this.#words[this.#lock] = 0;
    for (let set = 0; set < sets; set++) this.#words[this.#versions + set * this.#stride] = 0;
  }
}
