/** Formatters that print API values as Go's standard library and Docker's go-units do. */

/** Formats an RFC 3339 time in UTC like Go's `Time.String`: `2026-01-31 12:00:00.5 +0000 UTC`. */
export function goTime(timestamp: string): string {
  const [, date, time, fraction = ''] = /^(.{10})T(.{8})(\.\d+)?Z$/.exec(timestamp) ?? [];
  if (date === undefined) return timestamp;
  return `${date} ${time}${fraction.replace(/\.?0*$/, '')} +0000 UTC`;
}

/** Formats nanoseconds like Go's `Duration.String`: `500ms`, `1.5s`, `1h0m30s`. */
export function goDuration(ns: number): string {
  if (ns === 0) return '0s';
  if (ns < 1e3) return `${ns}ns`;
  if (ns < 1e6) return `${ns / 1e3}µs`;
  if (ns < 1e9) return `${ns / 1e6}ms`;
  const minutes = Math.trunc(ns / 60e9);
  const seconds = `${((ns % 60e9) / 1e9).toFixed(9).replace(/\.?0*$/, '')}s`;
  if (minutes === 0) return seconds;
  if (minutes < 60) return `${minutes}m${seconds}`;
  return `${Math.trunc(minutes / 60)}h${minutes % 60}m${seconds}`;
}

const BINARY_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];

/** Formats a size with four significant digits, like `BytesSize` of go-units: `7.629GiB`. */
export function binarySize(bytes: number): string {
  const power = BINARY_UNITS.findLastIndex((_, index) => index === 0 || bytes >= 1_024 ** index);
  return `${Number((bytes / 1_024 ** power).toPrecision(4))}${BINARY_UNITS[power]}`;
}
