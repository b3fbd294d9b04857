/** Queue of steps that never overlap. A failed step rejects for its caller only. */
export class Serial {
  #tail: Promise<void> = Promise.resolve();

  /** Resolves when the steps queued so far have ended. Never rejects. */
  get idle(): Promise<void> {
    return this.#tail;
  }

  run<Result>(step: () => Result | Promise<Result>): Promise<Result> {
    const done = this.#tail.then(step);
    this.#tail = done.then(ignore, ignore);
    return done;
  }
}

function ignore(): void {}
