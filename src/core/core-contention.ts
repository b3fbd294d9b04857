/** Time of work and waiting from which one verdict follows. */
const SAMPLE_US = 60_000;
/**
 * Ratio of waiting to working that shows a busy host. A thread's own clients cause 0.7 to 1.2. A
 * workload that often waits for the disk raises that to at most 2.6.
 */
const WAIT_RATIO = 1.5;
/** Validity of the verdict "busy". It doubles with each repetition, because a new sample costs a wait. */
const HOLD_MS_MIN = 1_000;
const HOLD_MS_MAX = 32_000;

/**
 * Judge of whether other programs keep a thread from the cores. Only the times in which the thread
 * is ordinary show that. Allocates nothing: all values are 32-bit integers, which may wrap.
 */
export class CoreContention {
  #lastUsedUs = 0;
  #lastWaitedUs = 0;
  #usedUs = 0;
  #waitedUs = 0;
  #judgedMs = 0;
  /** Validity of the last verdict, or 0 if that found the host idle. */
  #holdMs = 0;

  /**
   * Returns true if the host counts as busy. The readings are the thread's sums.
   *
   * @param wasOrdinary - True if the thread has had no priority since the last call.
   */
  update(nowMs: number, usedUs: number, waitedUs: number, wasOrdinary: boolean): boolean {
    if (wasOrdinary) {
      this.#usedUs += Math.max(0, (usedUs - this.#lastUsedUs) | 0);
      this.#waitedUs += Math.max(0, (waitedUs - this.#lastWaitedUs) | 0);
    }
    this.#lastUsedUs = usedUs;
    this.#lastWaitedUs = waitedUs;
    if (this.#usedUs + this.#waitedUs >= SAMPLE_US) {
      const longer = Math.min(Math.max(2 * this.#holdMs, HOLD_MS_MIN), HOLD_MS_MAX);
      this.#holdMs = this.#waitedUs > WAIT_RATIO * this.#usedUs ? longer : 0;
      this.#judgedMs = nowMs;
      this.#usedUs = 0;
      this.#waitedUs = 0;
    }
    return (nowMs - this.#judgedMs) >>> 0 < this.#holdMs;
  }
}
