import type { Clock } from '../../core/capabilities.ts';

/** Smallest change of the wall clock that counts as a step. The waits have larger margins, or need none. */
export const STEP_MS_MIN = 30_000;

/** Period in which the leader's wall clock has kept pace with its monotonic clock. */
export interface SteadyPeriod {
  /** Unix time of the term's start, or of the first pass after the last step. */
  readonly sinceMs: number;
  readonly followsStep: boolean;
}

/** Detector of the wall clock's steps during one term. */
export class ClockSteps {
  readonly #clock: Clock;
  #offsetMs: number;
  #steady: SteadyPeriod;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#steady = { sinceMs: clock.epochMs(), followsStep: false };
    this.#offsetMs = this.#steady.sinceMs - clock.nowMs();
  }

  /** Returns the Unix time, and the steady period that leads up to it. */
  read(): { readonly nowMs: number; readonly steady: SteadyPeriod } {
    const nowMs = this.#clock.epochMs();
    const offsetMs = nowMs - this.#clock.nowMs();
    if (Math.abs(offsetMs - this.#offsetMs) >= STEP_MS_MIN) {
      this.#offsetMs = offsetMs;
      this.#steady = { sinceMs: nowMs, followsStep: true };
    }
    return { nowMs, steady: this.#steady };
  }
}
