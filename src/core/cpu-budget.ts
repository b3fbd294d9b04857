/** Longest time that adds to a budget at once. It keeps the sums within 32 bits. */
const ELAPSED_MS_MAX = 60_000;

export interface BudgetLimits {
  /** Share of one core by which the budget always grows. */
  readonly percent: number;
  /** Share by which the budget grows at most, with what its owner earns. By default, `percent`. */
  readonly percentMax?: number;
  /** Size of the full budget. */
  readonly burstMs: number;
}

/**
 * Allowance of CPU time at real-time priority. It grows with time, and shrinks by the CPU time that
 * its owner uses while it lasts. Allocates nothing: all values are 32-bit integers, which may wrap.
 */
export class CpuBudget {
  readonly #limits: BudgetLimits;
  #leftUs: number;
  #lastMs: number;
  #lastUsedUs: number;
  #lastEarnedUs = 0;

  /** The budget starts full. */
  constructor(limits: BudgetLimits, nowMs: number, usedUs: number) {
    this.#limits = limits;
    this.#leftUs = limits.burstMs * 1_000;
    this.#lastMs = nowMs;
    this.#lastUsedUs = usedUs;
  }

  /**
   * Returns true if the owner may run at real-time priority until the next call.
   *
   * @param usedUs - Reading of the owner's CPU clock.
   * @param earnedUs - Sum of the CPU time that the owner's work has earned.
   * @param isHostBusy - False if heavy work gains nothing from priority. Work then earns nothing,
   *   and the budget stays empty for as long as the work exceeds its share.
   */
  update(nowMs: number, usedUs: number, earnedUs = 0, isHostBusy = true): boolean {
    const { percent, percentMax = percent, burstMs } = this.#limits;
    const usPerPercent = 10 * Math.min((nowMs - this.#lastMs) >>> 0, ELAPSED_MS_MAX);
    const grownUs = Math.min(
      percent * usPerPercent + Math.max(0, (earnedUs - this.#lastEarnedUs) | 0),
      (isHostBusy ? percentMax : percent) * usPerPercent,
    );
    const spentUs = Math.max(0, (usedUs - this.#lastUsedUs) | 0);
    this.#lastMs = nowMs;
    this.#lastUsedUs = usedUs;
    this.#lastEarnedUs = earnedUs;
    // Work without priority makes no debt.
    const unpaidUs = isHostBusy ? 0 : Math.min(spentUs, grownUs);
    const paidUs = this.#leftUs > 0 ? spentUs : unpaidUs;
    this.#leftUs = Math.min(burstMs * 1_000, this.#leftUs + grownUs - paidUs);
    return this.#leftUs > 0;
  }
}
