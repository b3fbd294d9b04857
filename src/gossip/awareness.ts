/**
 * Lifeguard's local health multiplier (memberlist awareness.go). A score of 0 means healthy. A node
 * that misses acks waits longer before it suspects other members.
 */
export class Awareness {
  readonly #scoreMax: number;
  #score = 0;

  /**
   * @param multiplierMax - Maximum factor by which poor local health lengthens probe timeouts. The
   *   health score stays below this value.
   */
  constructor(multiplierMax: number) {
    this.#scoreMax = multiplierMax - 1;
  }

  get score(): number {
    return this.#score;
  }

  /**
   * Adds `delta` to the Lifeguard health score and clamps the score to its range. A successful
   * probe passes a negative `delta`.
   */
  apply(delta: number): void {
    this.#score = Math.min(this.#scoreMax, Math.max(0, this.#score + delta));
  }

  /**
   * Scales a probe timeout by the Lifeguard health score, so that an unhealthy node waits longer.
   */
  scale(timeoutMs: number): number {
    return timeoutMs * (this.#score + 1);
  }
}
