import type { Clock } from '../../core/capabilities.ts';

/** Difference between two readings of the clocks that rounding alone can cause. */
const ROUNDING_MS = 2;

/**
 * Clock of the packet threads and their tables. It starts at the wall-clock time, which earlier
 * releases expect in a table, and then follows the monotonic clock. A step of the wall clock thus
 * neither ends a flow nor delays a timer.
 */
export class TableClock {
  readonly #clock: Clock;
  /** Value of this clock at the zero of {@link Clock.nowMs}, which all threads of a process share. */
  readonly offsetMs: number;
  /** Sum of the wall clock's steps since this clock has started. */
  #stepsMs = 0;

  constructor(clock: Clock, offsetMs: number) {
    this.#clock = clock;
    this.offsetMs = offsetMs;
  }

  nowMs(): number {
    return Math.floor(this.offsetMs + this.#clock.nowMs());
  }

  /** Converts a time of this clock to the wall clock. Only a step changes the result. */
  toEpochMs(ms: number): number {
    const beforeMs = this.nowMs();
    const epochMs = this.#clock.epochMs();
    const afterMs = this.nowMs();
    const expectedMs = epochMs - this.#stepsMs;
    if (expectedMs < beforeMs - ROUNDING_MS || expectedMs > afterMs + ROUNDING_MS)
      this.#stepsMs = epochMs - afterMs;
    return ms + this.#stepsMs;
  }
}
