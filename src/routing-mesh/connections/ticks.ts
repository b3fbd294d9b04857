/**
 * Length of one tick of the connection table's clock. Times are tick counts modulo 2^32, stored as signed
 * integers because V8 boxes doubles across calls. Differences are correct up to 248 days.
 */
export const TICK_MS = 10;

/** Converts a time or duration from milliseconds to the connection table's 10 ms ticks. */
export function toTicks(ms: number): number {
  return (ms / TICK_MS) | 0;
}

/** Returns the time from `start` to `end` in 10 ms ticks; negative if `end` is earlier. */
export function ticksBetween(start: number, end: number): number {
  return (end - start) | 0;
}
