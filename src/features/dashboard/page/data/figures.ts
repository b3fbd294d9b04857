// Formats numbers so that they are short, and so that a small value never looks like zero.

import { shortDuration } from '../../../../core/durations.ts';

const PREFIXES = ['', 'k', 'M', 'G', 'T', 'P'];

function round(value: number): string {
  if (value > 0 && value < 0.01) return '<0.01';
  return String(Number(value.toFixed(value < 1 ? 2 : value < 10 ? 1 : 0)));
}

function scale(value: number): readonly [digits: string, prefix: string] {
  const power = PREFIXES.findLastIndex((_, at) => at === 0 || value >= 999.5 * 1_000 ** (at - 1));
  return [round(value / 1_000 ** power), PREFIXES[power] ?? ''];
}

/** Formats a count: `12`, `1.2k`. */
export function formatCount(count: number): string {
  return scale(count).join('');
}

/** Formats a size with decimal prefixes: `1.2 MB`. */
export function formatBytes(bytes: number): string {
  return `${scale(Math.round(bytes)).join(' ')}B`;
}

/** Formats a short duration: `0.42 ms`, `1.5 s`. */
export function formatMs(ms: number): string {
  return ms < 999.5 ? `${round(ms)} ms` : `${round(ms / 1_000)} s`;
}

/** Formats an age with only its largest unit, so that lists do not flicker: `7s`, `2m`, `3h`. */
export function formatAge(ms: number): string {
  return shortDuration(ms).replace(/(?<=\D).+/, '');
}

/** Formats a ratio from 0 to 1: `2.5%`. */
export function formatPercent(ratio: number): string {
  return `${round(ratio * 100)}%`;
}

/** Formats the time of day in the browser's time zone: `14:03:09`. */
export function formatTime(atMs: number): string {
  return new Date(atMs).toTimeString().slice(0, 8);
}
