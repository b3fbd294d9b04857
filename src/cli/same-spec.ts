import { isDeepStrictEqual } from 'node:util';

/** Zero of these is not the same as nothing: Go has pointers there. */
const MEANINGFUL_ZEROS: ReadonlySet<string> = new Set([
  'Replicas',
  'MaxConcurrent',
  'TotalCompletions',
  'Parallelism',
]);

/** Maps of names to texts. An entry with an empty text counts there. */
const MAPS: ReadonlySet<string> = new Set(['DriverOpts', 'Labels', 'Options', 'Sysctls']);

/**
 * Whether two specs ask for the same. Zeros, empty texts, lists and objects count as left out, as the
 * API has it (Go's `omitempty`).
 */
export function isSameSpec(a: unknown, b: unknown): boolean {
  return isDeepStrictEqual(whatItSays('', a), whatItSays('', b));
}

/** @returns undefined if it says nothing */
function whatItSays(key: string, value: unknown): unknown {
  if (Array.isArray(value)) {
    return value.length === 0 ? undefined : value.map((item) => whatItSays('', item));
  }
  if (typeof value === 'object' && value !== null) {
    const entries = Object.entries(value)
      .map(([name, inner]) => [name, MAPS.has(key) ? inner : whatItSays(name, inner)] as const)
      .filter(([, inner]) => inner !== undefined);
    // A mode is named by an object that may be empty: {"Global": {}}.
    return entries.length === 0 && !key.startsWith('Global')
      ? undefined
      : Object.fromEntries(entries);
  }
  if (MEANINGFUL_ZEROS.has(key)) return value ?? undefined;
  return value || undefined;
}
