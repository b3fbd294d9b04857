/** Maximum number of buckets of a network. In a larger subnet, addresses this far apart share one. */
const BUCKETS_MAX = 65_536;
/** Words of a bucket: the time of its last leak, and its level in thousandths of a copy. */
const BUCKET_WORDS = 2;
const LEVEL_MAX = 0x7fff_ffff;
/** Maximum lag of a packet thread's time behind another's. A larger lag is a step of the clock. */
const LAG_MS_MAX = 1_000;

/** Allocates the shared memory of {@link SenderLimits} for an IPv4 subnet. */
export function makeSenderMemory(prefix: number): SharedArrayBuffer {
  const buckets = Math.min(BUCKETS_MAX, 2 ** (32 - prefix));
  return new SharedArrayBuffer(buckets * BUCKET_WORDS * Int32Array.BYTES_PER_ELEMENT);
}

/**
 * Rate limits of a network's senders: one leaky bucket per address, which holds the copies of one
 * second. All packet threads share the buckets without a lock. Allocates nothing.
 */
export class SenderLimits {
  readonly #words: Int32Array;
  readonly #copiesPerSecond: number;

  /** @param copiesPerSecond - Sustained rate of each sender, at most 2,000,000. */
  constructor(memory: SharedArrayBuffer, copiesPerSecond: number) {
    this.#words = new Int32Array(memory);
    this.#copiesPerSecond = copiesPerSecond;
  }

  /**
   * Charges a sender for the copies of one frame, unless its bucket is full. The last frame may
   * overfill the bucket, so a frame with more copies than the rate can still pass.
   *
   * @param sender - IPv4 address of the sender, as a signed 32-bit integer.
   */
  take(sender: number, copies: number, nowMs: number): boolean {
    const words = this.#words;
    const bucket = (sender & (words.length / BUCKET_WORDS - 1)) * BUCKET_WORDS;
    this.#leak(bucket, nowMs | 0);
    for (;;) {
      const level = Atomics.load(words, bucket + 1);
      if (level > (this.#copiesPerSecond - 1) * 1000) return false;
      const raised = Math.min(LEVEL_MAX, level + copies * 1000);
      if (Atomics.compareExchange(words, bucket + 1, level, raised) === level) return true;
    }
  }

  #leak(bucket: number, nowMs: number): void {
    const words = this.#words;
    const lastMs = Atomics.load(words, bucket);
    const elapsedMs = (nowMs - lastMs) | 0;
    if (elapsedMs <= 0 && elapsedMs >= -LAG_MS_MAX) return;
    // Only the thread that advances the time lowers the level.
    if (Atomics.compareExchange(words, bucket, lastMs, nowMs) !== lastMs || elapsedMs < 0) return;
    for (;;) {
      const level = Atomics.load(words, bucket + 1);
      const lowered = Math.max(0, level - elapsedMs * this.#copiesPerSecond);
      if (Atomics.compareExchange(words, bucket + 1, level, lowered) === level) return;
    }
  }
}
