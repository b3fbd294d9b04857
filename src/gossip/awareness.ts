/**
 * Lifeguard's local health multiplier (memberlist awareness.go). A score of 0 means healthy. A node
 * that misses acks waits longer before it suspects other members.
 */
export class Awareness {
  readonly #scoreMax: number;
  #score = 0;

  /** @param multiplierMax - Maximum factor by which poor health lengthens probe timeouts. */
  constructor(multiplierMax: number) {
    this.#scoreMax = multiplierMax - 1;
  }

  get score(): number {
    return this.#score;
  }

  /** Adds to the score, within its range. A successful probe passes a negative `delta`. */
  apply(delta: number): void {
    this.#score = Math.min(this.#scoreMax, Math.max(0, this.#score + delta));
  }

  scale(timeoutMs: number): number {
    return timeoutMs * (this.#score + 1);
  }
}
