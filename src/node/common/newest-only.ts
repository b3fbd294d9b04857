/**
 * Queue that keeps only the newest value, for values that each supersede all earlier ones. A value
 * that is replaced while it waits is skipped. BOUNDED: at most one value waits.
 */
export class NewestOnly<Value> {
  readonly #plan: (newest: () => Value) => void;
  #waiting: { value: Value } | undefined;

  /**
   * @param plan - Schedules a step, which must call `newest` exactly once when it runs. A value
   *   offered after that call schedules another step.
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
