/** Time of work and waiting from which one verdict follows. */
const SAMPLE_US = 60_000;
/** Ratio of waiting to working that shows a busy host. */
const BUSY_RATIO = 4;
/**
 * Ratio from which a host may be busy. The cause can be a workload that often waits for its disk,
 * or the thread's own clients, which priority slows down. A trial tells them apart.
 */
const DOUBTFUL_RATIO = 1.5;
/** Time with priority from which a trial can fail, and the pause after a failure. */
const TRIAL_MS = 200;
const PAUSE_MS = 2_000;
/** Validity of the verdict "busy". It doubles with each repetition, because a new sample costs a wait. */
const HOLD_MS_MIN = 1_000;
const HOLD_MS_MAX = 32_000;

/**
 * Judge of whether other programs keep a thread from the cores. Only the times in which the thread
 * is ordinary show that. Allocates nothing: all values are 32-bit integers, which may wrap.
 */
export class CoreContention {
  #lastMs = 0;
  #lastUsedUs = 0;
  #lastWaitedUs = 0;
  #lastProgress = 0;
  #sampleMs = 0;
  #usedUs = 0;
  #waitedUs = 0;
  #progress = 0;
  #judgedMs = 0;
  #judgedProgress = 0;
  /** Validity of the last verdict, or 0 if that found the host idle. */
  #holdMs = 0;
  /** Progress per millisecond that a trial must keep up, or 0 if the verdict is certain. */
  #rateMin = 0;
  #pauseMs = 0;

  /**
   * Returns true if the host counts as busy. The readings are the thread's sums.
   *
   * @param progress - Work done, in any unit.
   * @param wasOrdinary - True if the thread has had no priority since the last call.
   */
  update(
    nowMs: number,
    usedUs: number,
    waitedUs: number,
    progress: number,
    wasOrdinary: boolean,
  ): boolean {
    const elapsedMs = Math.max(0, (nowMs - this.#lastMs) | 0);
    if (wasOrdinary) {
      this.#sampleMs += elapsedMs;
      this.#usedUs += Math.max(0, (usedUs - this.#lastUsedUs) | 0);
      this.#waitedUs += Math.max(0, (waitedUs - this.#lastWaitedUs) | 0);
      this.#progress += Math.max(0, (progress - this.#lastProgress) | 0);
    }
    this.#pauseMs = Math.max(0, this.#pauseMs - elapsedMs);
    this.#lastMs = nowMs;
    this.#lastUsedUs = usedUs;
    this.#lastWaitedUs = waitedUs;
    this.#lastProgress = progress;
    if (this.#usedUs + this.#waitedUs >= SAMPLE_US) this.#judge();
    const heldMs = (nowMs - this.#judgedMs) >>> 0;
    if (heldMs >= this.#holdMs) return false;
    const gained = Math.max(0, (progress - this.#judgedProgress) | 0);
    if (heldMs < TRIAL_MS || gained >= this.#rateMin * heldMs) return true;
    this.#holdMs = 0;
    this.#pauseMs = PAUSE_MS;
    return false;
  }

  #judge(): void {
    const isCertain = this.#waitedUs > BUSY_RATIO * this.#usedUs;
    const isTried = this.#pauseMs === 0 && this.#waitedUs > DOUBTFUL_RATIO * this.#usedUs;
    const longer = Math.min(Math.max(2 * this.#holdMs, HOLD_MS_MIN), HOLD_MS_MAX);
    this.#holdMs = isCertain || isTried ? longer : 0;
    this.#rateMin = isCertain ? 0 : (this.#progress / this.#sampleMs) | 0;
    this.#judgedMs = this.#lastMs;
    this.#judgedProgress = this.#lastProgress;
    this.#sampleMs = 0;
    this.#usedUs = 0;
    this.#waitedUs = 0;
    this.#progress = 0;
  }
}
