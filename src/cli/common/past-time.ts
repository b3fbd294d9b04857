import { InvalidArgumentError } from 'commander';
import { NANOSECONDS_PER_MS } from '../../core/durations.ts';
import { parseDurationNs } from '../../core/units.ts';

/** Validates the value of a flag such as `--since`. See {@link toEpochMs}. */
export function pastTime(text: string): string {
  if (Number.isNaN(toEpochMs(text, 0))) {
    throw new InvalidArgumentError('expected a time such as 2026-01-31T12:00:00Z, or a duration');
  }
  return text;
}

/** Parses a Unix time, a duration before `nowMs`, or a date. Returns NaN for other text. */
export function toEpochMs(text: string, nowMs: number): number {
  if (/^\d+(?:\.\d+)?$/.test(text)) return Number(text) * 1_000;
  const ns = parseDurationNs(text);
  return ns === undefined ? Date.parse(text) : nowMs - ns / NANOSECONDS_PER_MS;
}
