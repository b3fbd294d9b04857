import { spinWait } from '../../core/spin-wait.ts';

/** Size of the ring bitmap, as in Linux's WireGuard (drivers/net/wireguard/noise.h). */
const RING_BITS = 8_192;
const RING_WORDS = RING_BITS / 32;
const WORD_MASK = RING_WORDS - 1;
/** Maximum distance by which an accepted counter may lag the newest one. */
export const REPLAY_WINDOW: number = RING_BITS - 32;
/** Size of a window in 32-bit words: a lock, the newest counter (two words), and the bitmap. */
export const REPLAY_WINDOW_WORDS: number = 3 + RING_WORDS;

const LOCK = 0;
const NEWEST_HIGH = 1;
const NEWEST_LOW = 2;
const RING = 3;

/**
 * Detects replayed messages by their counters, with a sliding bitmap as in RFC 6479. The caller
 * provides the memory, which several threads may share. All zeros is an empty window.
 *
 * Check a counter only after authenticating its message, because a forged counter would move the
 * window.
 */
export class ReplayWindow {
  readonly #words: Int32Array;
  readonly #start: number;

  /** Uses {@link REPLAY_WINDOW_WORDS} words from `start` on, which threads may share. */
  constructor(words: Int32Array, start: number) {
    this.#words = words;
    this.#start = start;
  }

  /**
   * Marks consecutive message counters as seen. Stops at the first counter that was seen before or
   * is too old for the anti-replay window. Takes the window's lock once for all counters.
   *
   * @param high - Upper 32 bits of all counters, as a signed integer.
   * @param low - Lower 32 bits of the first counter, as a signed integer.
   * @param count - Number of counters.
   * @returns the number of accepted counters
   */
  accept(high: number, low: number, count: number): number {
    const lock = this.#start + LOCK;
    let accepted = 0;
    let spins = 0;
    while (Atomics.compareExchange(this.#words, lock, 0, 1) !== 0) spins = spinWait(spins);
    while (accepted < count && this.#accept(high, (low + accepted) | 0)) accepted += 1;
    Atomics.store(this.#words, lock, 0);
    return accepted;
  }

  #accept(high: number, low: number): boolean {
    const words = this.#words;
    const start = this.#start;
    const newestHigh = words[start + NEWEST_HIGH] ?? 0;
    const newestLow = words[start + NEWEST_LOW] ?? 0;
    // The difference loses precision above 2^53, which is harmless so far outside the window.
    const ahead = ((high >>> 0) - (newestHigh >>> 0)) * 2 ** 32 + ((low >>> 0) - (newestLow >>> 0));
    if (ahead > 0) {
      this.#clearBetween(newestLow >>> 5, low >>> 5, ahead > REPLAY_WINDOW);
      words[start + NEWEST_HIGH] = high;
      words[start + NEWEST_LOW] = low;
    } else if (-ahead > REPLAY_WINDOW) {
      return false;
    }
    const index = start + RING + ((low >>> 5) & WORD_MASK);
    const bit = 1 << (low & 31);
    const seen = words[index] ?? 0;
    words[index] = seen | bit;
    return (seen & bit) === 0;
  }

  /** Clears the words that the window reuses as it advances. Indexes wrap around the ring. */
  #clearBetween(from: number, to: number, isAll: boolean): void {
    const words = this.#words;
    const first = this.#start + RING;
    const count = isAll ? RING_WORDS : (to - from) & WORD_MASK;
    for (let step = 1; step <= count; step += 1) words[first + ((from + step) & WORD_MASK)] = 0;
  }
}
