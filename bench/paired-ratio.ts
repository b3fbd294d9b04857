export type Interval = readonly [low: number, high: number];

/** Probability with which the true ratio may lie beyond each end of its interval. */
const TAIL = 0.025;

/**
 * Estimates the ratio of paired samples, after Hodges and Lehmann, with the confidence interval of
 * Wilcoxon's signed-rank test. Outliers move neither much. Below six pairs, the interval is their
 * range, which has less confidence. A sample of 0 or less, which noise makes of a small difference,
 * counts as an outlier. Returns undefined without several pairs, or if such samples decide an end.
 */
export function pairedRatio(
  ours: readonly number[],
  theirs: readonly number[],
): { readonly ratio: number; readonly interval: Interval } | undefined {
  if (ours.length < 2 || ours.length !== theirs.length) return undefined;
  const logOf = (value = Number.NaN): number => Math.log(Math.max(value, 0));
  const logs = ours.map((value, run) => logOf(value) - logOf(theirs[run]));
  if (logs.some(Number.isNaN)) return undefined;
  const means = logs
    .flatMap((one, index) => logs.slice(index).map((other) => (one + other) / 2 || 0))
    .sort((a, b) => a - b);
  const at = (index: number): number => Math.exp(means.at(index) ?? Number.NaN);
  const middle = (means.length - 1) / 2;
  const cut = criticalRank(logs.length);
  const ratio = Math.sqrt(at(Math.floor(middle)) * at(Math.ceil(middle)));
  const [low, high] = [at(cut), at(-1 - cut)];
  return low > 0 && Number.isFinite(high) ? { ratio, interval: [low, high] } : undefined;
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
