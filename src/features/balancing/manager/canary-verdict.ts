// Comparison of the connections of canary tasks with those of the old tasks.

import type { ConnectionCounts } from '../../../protocol/messages/backend-results.ts';

/** Rule for the evidence that a canary fails more often than the old tasks. */
interface Evidence {
  readonly failedMin: number;
  /** Number of standard deviations for the lower bound of the canary's failure rate. */
  readonly deviations: number;
  /** Difference between the two failure rates that is still acceptable. */
  readonly margin: number;
}

/**
 * Evidence for a rollback before the canary's time is over. The leader tests it every few seconds,
 * so the rule is strict: 99.9% confidence.
 */
const EARLY: Evidence = { failedMin: 5, deviations: 3.09, margin: 0.05 };
/** Evidence for a rollback at the end of the canary's time: 95% confidence. */
const FINAL: Evidence = { failedMin: 1, deviations: 1.645, margin: 0.01 };

/** Minimum number of connections that a canary must have missed. Chance explains that once in 20,000 times. */
const MISSED_MIN = 10;

/** Results of the connections since a canary update began. */
export interface CanaryResults {
  readonly canary: ConnectionCounts;
  readonly old: ConnectionCounts;
}

/** Checks whether the canary's connections fail more often than chance and the old tasks explain. */
export function failsMoreOften({ canary, old }: CanaryResults, when: 'early' | 'final'): boolean {
  const { failedMin, deviations, margin } = when === 'early' ? EARLY : FINAL;
  if (canary.failed < failedMin) return false;
  const oldRate = old.failed / Math.max(1, totalOf(old));
  return lowestRate(canary, deviations) > oldRate + margin;
}

/**
 * Checks whether a canary has got no connection although clients were active. A task that does not
 * listen gets no connections, and thus has no failures.
 *
 * @param oldMeanwhile - Number of the old tasks' connections while the canary ran.
 */
export function isUnreached(
  { canary }: CanaryResults,
  oldMeanwhile: number,
  share: number,
): boolean {
  return totalOf(canary) === 0 && oldMeanwhile * share >= MISSED_MIN;
}

/** Returns the lower bound of the Wilson score interval for a failure rate (Wilson 1927). */
function lowestRate(results: ConnectionCounts, deviations: number): number {
  const { good, failed } = results;
  const square = deviations ** 2;
  const spread = deviations * Math.sqrt((good * failed) / totalOf(results) + square / 4);
  return (failed + square / 2 - spread) / (totalOf(results) + square);
}

export function totalOf({ good, failed }: ConnectionCounts): number {
  return good + failed;
}

/**
 * Counts the connections with a 5xx response as failed. Only sums allow that, because a node may
 * report a connection as good before or after its response.
 */
export function withHttpErrors({
  good,
  failed,
  httpErrors = 0,
}: ConnectionCounts): ConnectionCounts {
  return { good: Math.max(0, good - httpErrors), failed: failed + httpErrors, httpErrors };
}

export function describeResults({ canary, old }: CanaryResults): string {
  const cause = ({ httpErrors }: ConnectionCounts): string =>
    httpErrors ? `, ${httpErrors} with HTTP 5xx` : '';
  return `${canary.failed} of ${totalOf(canary)} connections failed${cause(canary)} (old tasks: ${old.failed} of ${totalOf(old)}${cause(old)})`;
}
