/** Delays between attempts: the first one, which doubles after each failure, and the longest. */
export type Backoff = readonly [firstMs: number, maxMs: number];

/** Returns the delay after `failures` failures in a row, which is at least one. */
export function backoffMs([firstMs, maxMs]: Backoff, failures: number): number {
  return Math.min(maxMs, firstMs * 2 ** (failures - 1));
}
