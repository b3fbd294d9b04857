import { fenceBeforeWrites, loadAfterReads } from '../../core/memory-order.ts';
import { spinWait } from '../../core/spin-wait.ts';

/** Maximum number of buckets changed under one lock: for a new flow and those it displaces. */
const OPEN_SETS_MAX = 64;

/** Location of a {@link FlowLock}'s state in shared memory, as indexes of 32-bit words. */
export interface FlowLockLayout {
  readonly words: Int32Array;
  readonly lock: number;
  /** Position of the first seqlock counter. */
  readonly versions: number;
  /** True if other threads share the table. If false, locking is a no-op. */
  readonly isShared: boolean;
}

/**
 * Synchronization of a shared table: one spinlock for writers, and a seqlock per hash bucket
 * (set) for readers. A bucket's seqlock version is odd during a change. Spinning is acceptable,
 * because a change takes about a microsecond and a packet thread has no other work. Allocates
 * nothing.
 */
export class FlowLock {
  readonly isShared: boolean;
  readonly #words: Int32Array;
  readonly #lock: number;
  readonly #versions: number;
  /** Buckets that this thread is changing, as positions of their seqlock counters. */
  readonly #open = new Int32Array(OPEN_SETS_MAX);
  #openCount = 0;

  constructor({ words, lock, versions, isShared }: FlowLockLayout) {
    this.#words = words;
    this.#lock = lock;
    this.#versions = versions;
    this.isShared = isShared;
  }

  acquire(): void {
    if (!this.isShared) return;
    let spins = 0;
    while (Atomics.compareExchange(this.#words, this.#lock, 0, 1) !== 0) {
      while (Atomics.load(this.#words, this.#lock) !== 0) spins = spinWait(spins);
    }
  }

  /** Marks a bucket as being changed, so that readers retry. The caller must hold the lock. */
  open(set: number): void {
    if (!this.isShared) return;
    const word = this.#versions + set;
    if ((Atomics.load(this.#words, word) & 1) !== 0) return;
    Atomics.add(this.#words, word, 1);
    fenceBeforeWrites();
    this.#open[this.#openCount] = word;
    this.#openCount += 1;
  }

  /** Ends the seqlock write of every changed bucket, and releases the lock. */
  release(): void {
    if (!this.isShared) return;
    for (let index = 0; index < this.#openCount; index++) {
      Atomics.add(this.#words, this.#open[index] ?? 0, 1);
    }
    this.#openCount = 0;
    Atomics.store(this.#words, this.#lock, 0);
  }

  /** Returns a bucket's seqlock version, spinning while a writer changes the bucket. */
  version(set: number): number {
    if (!this.isShared) return 0;
    const word = this.#versions + set;
    let version = Atomics.load(this.#words, word);
    for (let spins = 0; (version & 1) !== 0; spins = spinWait(spins)) {
      version = Atomics.load(this.#words, word);
    }
    return version;
  }

  /** Checks whether a bucket is unchanged since {@link FlowLock.version} returned `version`. */
  isAt(set: number, version: number): boolean {
    if (!this.isShared) return true;
    return loadAfterReads(this.#words, this.#versions + set) === version;
  }
}
