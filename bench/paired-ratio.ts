export type Interval = readonly [low: number, high: number];

/** Probability with which the true ratio may lie beyond each end of its interval. */
const TAIL = 0.025;

/**
 * Estimates the ratio of paired samples, after Hodges and Lehmann, with the confidence interval of
 * Wilcoxon's signed-rank test. Outliers move neither much. Below six pairs, the interval is their
 * range, which has less confidence. Returns undefined unless there are several pairs above 0.
 */
export function pairedRatio(
  ours: readonly number[],
  theirs: readonly number[],
): { readonly ratio: number; readonly interval: Interval } | undefined {
  if (ours.length < 2 || ours.length !== theirs.length) return undefined;
  const logs = ours.map((value, run) => Math.log(value / (theirs[run] ?? Number.NaN)));
  if (!logs.every(Number.isFinite)) return undefined;
  const means = logs
    .flatMap((one, index) => logs.slice(index).map((other) => (one + other) / 2))
    .sort((a, b) => a - b);
  const at = (index: number): number => Math.exp(means.at(index) ?? Number.NaN);
  const middle = (means.length - 1) / 2;
  const cut = criticalRank(logs.length);
  const ratio = Math.sqrt(at(Math.floor(middle)) * at(Math.ceil(middle)));
  return { ratio, interval: [at(cut), at(-1 - cut)] };
}

/** Returns the largest sum of signed ranks that chance reaches or undercuts within {@link TAIL}. */
function criticalRank(pairs: number): number {
  let chances = [1];
  for (let rank = 1; rank <= pairs; rank += 1) {
    const without = chances;
    chances = Array.from(
      { length: without.length + rank },
      (_, sum) => ((without[sum] ?? 0) + (without[sum - rank] ?? 0)) / 2,
    );
  }
  let total = 0;
  const beyond = chances.findIndex((chance) => {
    total += chance;
    return total > TAIL;
  });
  return Math.max(0, beyond - 1);
}
