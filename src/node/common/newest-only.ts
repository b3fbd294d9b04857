/**
 * Queue of length one, in which a new value replaces the value that is still waiting. BOUNDED: at
 * most one value waits.
 */
export class NewestOnly<Value> {
  readonly #plan: (newest: () => Value) => void;
  #waiting: { value: Value } | undefined;

  /**
   * @param plan - Schedules the consumer, which must call `newest` exactly once to take the queued
   *   value. The next queued value schedules the consumer again.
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
