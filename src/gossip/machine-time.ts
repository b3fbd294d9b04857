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

  /** Time on the gossip state machine's stall-tolerant clock, as of the last {@link advance}. */
  get nowMs(): number {
    return this.#innerMs;
  }

  /**
   * Advances by the elapsed real time, but limits the step after a stall. Planned idle time, until
   * `restUntilMs` on this clock, does not count as a stall.
   */
  advance(nowMs: number, restUntilMs = 0): number {
    const restMs = Math.max(0, restUntilMs - this.#innerMs);
    const stepMs = Math.min(Math.max(0, nowMs - this.#outerMs), restMs + this.#stepMsMax);
    this.#outerMs = nowMs;
    this.#innerMs += stepMs;
    return this.#innerMs;
  }

  /** Converts a time on this clock to a time on the real clock. */
  toClockMs(innerMs: number): number {
    return this.#outerMs + Math.max(0, innerMs - this.#innerMs);
  }
}
