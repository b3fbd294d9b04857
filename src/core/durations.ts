/** Nanoseconds in a millisecond. The Docker API counts durations in nanoseconds. */
export const NANOSECONDS_PER_MS = 1_000_000;
const SECONDS_PER_HOUR = 3_600;

/** Formats a duration for tables: `7s`, `2m05s`, `3h20m`, `4d12h`. A negative one is `0s`. */
export function shortDuration(ms: number): string {
  const seconds = Math.max(0, Math.trunc(ms / 1_000));
  const two = (count: number): string => String(count).padStart(2, '0');
  if (seconds < 60) return `${seconds}s`;
  const minutes = Math.trunc(seconds / 60);
  if (minutes < 60) return `${minutes}m${two(seconds % 60)}s`;
  const hours = Math.trunc(minutes / 60);
  if (hours < 24) return `${hours}h${two(minutes % 60)}m`;
  return `${Math.trunc(hours / 24)}d${two(hours % 24)}h`;
}

/** Formats a duration as Docker does: `5 seconds`, `about a minute` (go-units `HumanDuration`). */
export function humanDuration(ms: number): string {
  const seconds = Math.trunc(ms / 1_000);
  if (seconds < 1) return 'less than a second';
  if (seconds < 60) return seconds === 1 ? '1 second' : `${seconds} seconds`;
  const minutes = Math.trunc(seconds / 60);
  if (minutes < 60) return minutes === 1 ? 'about a minute' : `${minutes} minutes`;
  const hours = Math.trunc(seconds / SECONDS_PER_HOUR + 0.5);
  if (hours < 48) return hours === 1 ? 'about an hour' : `${hours} hours`;
  const days = Math.trunc(hours / 24);
  if (days < 14) return `${days} days`;
  if (days < 60) return `${Math.trunc(days / 7)} weeks`;
  if (days < 730) return `${Math.trunc(days / 30)} months`;
  return `${Math.trunc(days / 365)} years`;
}

/** Returns `1h05m behind` or `7s ahead of`. The caller appends the reference clock's name. */
export function describeOffset(offsetMs: number): string {
  return `${shortDuration(Math.abs(offsetMs))} ${offsetMs < 0 ? 'behind' : 'ahead of'}`;
}
