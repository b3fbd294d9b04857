import { TemplateError } from './syntax.ts';

/** Number of characters that cost as much as one token or one command. */
const CHARACTERS_PER_STEP = 32;

/**
 * Limit on the time and memory that a group of templates may use. The budget counts steps instead
 * of time, so that the same templates always get the same result.
 */
export class TemplateBudget {
  readonly #stepsMax: number;
  #steps = 0;

  constructor(stepsMax: number) {
    this.#stepsMax = stepsMax;
  }

  get steps(): number {
    return this.#steps;
  }

  /** Spends one step, and more for the size of `value`. Throws if the budget is exhausted. */
  spend(value?: unknown): void {
    this.#steps += 1 + (typeof value === 'string' ? value.length / CHARACTERS_PER_STEP : 0);
    if (this.#steps > this.#stepsMax) {
      throw new TemplateError(`the templates need more than ${this.#stepsMax} steps`);
    }
    if (typeof value !== 'object' || value === null) return;
    for (const entry of Object.entries(value)) for (const part of entry) this.spend(part);
  }
}
