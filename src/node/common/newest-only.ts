/**
 * Values of which only the newest is of use, each of them complete: those that are replaced before their
 * turn comes are skipped. BOUNDED: one value waits at most.
 */
export class NewestOnly<Value> {
  readonly #plan: (newest: () => Value) => void;
  #waiting: { value: Value } | undefined;

  /**
   * @param plan - Plans a step for later. The step must call `newest` once when its turn comes; values that are
   *   offered after that get another step.
   */
  constructor(plan: (newest: () => Value) => void) {
    this.#plan = plan;
  }

  /** Takes a value in place of the one that waits. */
  offer(value: Value): void {
    if (this.#waiting !== undefined) {
      this.#waiting.value = value;
      return;
    }
    const waiting = { value };
    this.#waiting = waiting;
    this.#plan(() => {
      this.#waiting = undefined;
      return waiting.value;
    });
  }
}
