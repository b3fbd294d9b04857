import type { Cluster } from '../../test/support/lab/cluster.ts';

const METRICS_URL = 'http://127.0.0.1:9477/metrics';

/**
 * Cumulative buckets of the `weft_reconcile_seconds` histogram, in ascending order of their upper
 * bounds.
 */
export type PassCounts = readonly (readonly [seconds: number, passes: number])[];

/**
 * Durations of a manager's reconcile passes. Each value is the upper bound of a histogram bucket,
 * so the true duration may be shorter.
 */
export interface PassTimes {
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** Reads the histogram of all reconcile passes since the manager started. */
export async function readPassTimes({ lab, manager }: Cluster): Promise<PassCounts> {
  const { stdout } = await lab.exec(manager.host, ['curl', '-sf', METRICS_URL]);
  const buckets = stdout.matchAll(/^weft_reconcile_seconds_bucket\{le="(.+)"\} (\d+)$/gm);
  return Array.from(buckets, ([, bound, passes]) => [
    bound === '+Inf' ? Number.POSITIVE_INFINITY : Number(bound),
    Number(passes),
  ]);
}

/**
 * Returns the p99 and maximum duration of the reconcile passes between two histogram readings. Both
 * values are 0 if no pass ran.
 */
export function passTimesBetween(before: PassCounts, after: PassCounts): PassTimes {
  const counts = after.map(
    ([seconds, passes], index) => [seconds, passes - (before[index]?.[1] ?? 0)] as const,
  );
  const all = counts.at(-1)?.[1] ?? 0;
  const limitMs = (share: number): number => {
    const [seconds] = counts.find(([, passes]) => passes >= all * share) ?? [Number.NaN];
    return seconds * 1_000;
  };
  return all === 0 ? { p99Ms: 0, maxMs: 0 } : { p99Ms: limitMs(0.99), maxMs: limitMs(1) };
}
