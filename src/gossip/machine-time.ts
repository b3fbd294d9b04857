/**
 * Clock for a state machine that must survive clock jumps, suspended hosts and stalled event loops.
 * The clock is monotonic, and a stall of any length advances it by at most `stepMsMax`. Responses
 * that wait in the socket buffer after a stall are therefore read before timeouts expire.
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
   * Advances the state machine's time, given the real clock's `nowMs`.
   *
   * @param restUntilMs - End of a planned idle period, in state machine time. Idle time does not
   *   count as a stall.
   * @returns the state machine's time
   */
  advance(nowMs: number, restUntilMs = 0): number {
    const restMs = Math.max(0, restUntilMs - this.#innerMs);
    const stepMs = Math.min(Math.max(0, nowMs - this.#outerMs), restMs + this.#stepMsMax);
    this.#outerMs = nowMs;
    this.#innerMs += stepMs;
    return this.#innerMs;
  }

  /** Converts the state machine time `innerMs` to a time on the real clock. */
  toClockMs(innerMs: number): number {
    return this.#outerMs + Math.max(0, innerMs - this.#innerMs);
  }
}
