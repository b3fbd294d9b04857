/** Nanoseconds per duration unit, for the units that Go's `time.ParseDuration` accepts. */
const GO_UNITS: Readonly<Record<string, number>> = {
  ns: 1,
  us: 1e3,
  µs: 1e3,
  ms: 1e6,
  s: 1e9,
  m: 60e9,
  h: 3_600e9,
};
/** Compose accepts Go's units, plus days and weeks. */
const COMPOSE_UNITS: Readonly<Record<string, number>> = {
  ...GO_UNITS,
  d: 86_400e9,
  w: 604_800e9,
};
const TERM = /(\d+(?:\.\d*)?|\.\d+)(ns|us|\u00b5s|ms|s|m|h|d|w)/g;

/**
 * Parses a duration of Go (`10s`, `1m30s`, `1.5h`, `0`) into whole nanoseconds. Returns undefined
 * if it is invalid, or too long for an exact number (over 104 days).
 */
export function parseDurationNs(text: string): number | undefined {
  return readDuration(text, GO_UNITS);
}

/** Accepts Go's syntax, plus days (`1d`) and weeks (`2w`). */
export function parseComposeDurationNs(text: string): number | undefined {
  return readDuration(text, COMPOSE_UNITS);
}

function readDuration(text: string, units: Readonly<Record<string, number>>): number | undefined {
  if (text === '0') return 0;
  if (text === '' || text.replaceAll(TERM, '') !== '') return undefined;
  let ns = 0;
  for (const [, number, unit = ''] of text.matchAll(TERM)) {
    ns += Number(number) * (units[unit] ?? Number.NaN);
  }
  return Number.isSafeInteger(Math.round(ns)) ? Math.round(ns) : undefined;
}

const SIZE = /^(\d+(?:\.\d+)?|\.\d+)\s*([kmgtp]?)(?:i?b)?$/i;

/** Parses `512m`, `1.5gb` or `64` with binary units (go-units `RAMInBytes`). */
export function parseSizeBytes(text: string): number | undefined {
  const [, number, unit = ''] = SIZE.exec(text.trim()) ?? [];
  if (number === undefined) return undefined;
  const bytes = Math.trunc(Number(number) * 1024 ** ' kmgtp'.indexOf(unit.toLowerCase() || ' '));
  return Number.isSafeInteger(bytes) ? bytes : undefined;
}

const NANOCPUS_PER_CPU = 1e9;

/** Parses a number of CPUs, such as `0.5`, into billionths. Returns undefined if invalid. */
export function parseNanoCpus(text: string): number | undefined {
  if (!/^(\d+\.?\d*|\.\d+)$/.test(text)) return undefined;
  const nano = Math.round(Number(text) * NANOCPUS_PER_CPU);
  // Docker refuses a CPU count with more than nine decimals (docker/cli `opts.ParseCPUs`).
  const decimals = text.split('.')[1]?.replace(/0+$/, '') ?? '';
  return Number.isSafeInteger(nano) && decimals.length <= 9 ? nano : undefined;
}
