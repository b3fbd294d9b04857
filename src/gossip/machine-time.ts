/**
 * A clock for a state machine that must survive clock jumps, suspended hosts and stalled event
 * loops: it never goes back, and one step adds at most `stepMsMax`, however long the machine was
 * not run. Answers that wait in the socket buffer after a stall are then read before timeouts run
 * out.
 */
export class MachineTime {
  readonly #stepMsMax: number;
  #outerMs: number;
  #innerMs: number;

  constructor(startMs: number, stepMsMax: number) {
    this.#outerMs = startMs;
    this.#innerMs = startMs;
    this.#stepMsMax = stepMsMax;
  }

  /** The time as of the last {@link advance}. */
  get nowMs(): number {
    return this.#innerMs;
  }

  /**
   * Moves on to the clock's `nowMs`.
   *
   * @param restUntilMs - End of a planned rest, in the machine's time. A rest is no stall.
   * @returns the machine's time
   */
  advance(nowMs: number, restUntilMs = 0): number {
    const restMs = Math.max(0, restUntilMs - this.#innerMs);
    const stepMs = Math.min(Math.max(0, nowMs - this.#outerMs), restMs + this.#stepMsMax);
    this.#outerMs = nowMs;
    this.#innerMs += stepMs;
    return this.#innerMs;
  }

  /** The clock's time at which the machine's time will be `innerMs`. */
  toClockMs(innerMs: number): number {
    return this.#outerMs + Math.max(0, innerMs - this.#innerMs);
  }
}
