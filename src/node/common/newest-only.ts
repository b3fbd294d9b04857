/** Queue that is BOUNDED to one value. A new value replaces the value that is still waiting. */
export class NewestOnly<Value> {
  readonly #plan: (newest: () => Value) => void;
  #waiting: { value: Value } | undefined;

  /** @param plan - Schedules the consumer, which must call `newest` exactly once. */
  constructor(plan: (newest: () => Value) => void) {
    this.#plan = plan;
  }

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
