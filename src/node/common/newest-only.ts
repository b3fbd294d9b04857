/** Queue that is BOUNDED to one value. A new value replaces the value that is still waiting. */
export class NewestOnly<Value> {
  readonly #plan: (newest: () => Value) => void;
  #waiting: { value: Value } | undefined;

  /**
   * @param plan - Schedules the queue's consumer when a value enters the empty queue. The consumer
   *   must call `newest` exactly once to take the value.
   */
  constructor(plan: (newest: () => Value) => void) {
    this.#plan = plan;
  }

  /** Queues a value, and replaces any value that is still waiting. */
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
