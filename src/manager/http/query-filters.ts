import { malformed } from '../spec/manager-error.ts';

/** What a list request asks for: an object passes if, of every key, one of the values fits. */
export type Filters = ReadonlyMap<string, readonly string[]>;

/**
 * Reads the `filters` parameter: `{"name":["web"]}`, or `{"name":{"web":true}}` as the docker CLI
 * writes it.
 *
 * @param allowed - The keys that this list knows.
 * @throws {ManagerError} MALFORMED if it is malformed or asks for an unknown key
 */
export function parseFilters(text: string | undefined, allowed: readonly string[]): Filters {
  if (text === undefined || text === '') return new Map();
  const filters = new Map<string, readonly string[]>();
  for (const [key, value] of Object.entries(parseObject(text))) {
    if (!allowed.includes(key)) {
      throw malformed(`Invalid filter '${key}': expected ${allowed.join(', ')}`, 'filters');
    }
    filters.set(key, valuesOf(key, value));
  }
  return filters;
}

function parseObject(text: string): Record<string, unknown> {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (cause) {
    throw malformed(`invalid filters: ${(cause as Error).message}`, 'filters', cause);
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw malformed('invalid filters: expected an object of lists', 'filters');
  }
  return value as Record<string, unknown>;
}

function valuesOf(key: string, value: unknown): readonly string[] {
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return value;
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) {
    return Object.entries(value).flatMap(([item, wanted]) => (wanted === false ? [] : [item]));
  }
  throw malformed(`invalid filter '${key}': expected a list of strings`, 'filters');
}

/** Whether one of the values of `key` fits, or none is asked for. */
export function passes(filters: Filters, key: string, fits: (wanted: string) => boolean): boolean {
  const wanted = filters.get(key);
  return wanted === undefined || wanted.length === 0 || wanted.some(fits);
}

/** Whether one of the values of any of these keys fits, or none is asked for. */
export function passesAny(
  filters: Filters,
  fits: Readonly<Record<string, (wanted: string) => boolean>>,
): boolean {
  const asked = Object.keys(fits).filter((key) => (filters.get(key) ?? []).length > 0);
  return (
    asked.length === 0 || asked.some((key) => passes(filters, key, fits[key] ?? (() => false)))
  );
}

/**
 * Whether `text` has `pattern` in it: at its beginning after `^`, at its end before `$`. The engine
 * reads the rest as a regular expression, and this does not: names have no use for more, and an
 * expression may take for ever.
 */
export function matchesPattern(pattern: string, text: string): boolean {
  const fromStart = pattern.startsWith('^');
  const toEnd = pattern.endsWith('$');
  const wanted = pattern.slice(fromStart ? 1 : 0, toEnd ? -1 : undefined);
  if (fromStart && toEnd) return text === wanted;
  if (fromStart) return text.startsWith(wanted);
  return toEnd ? text.endsWith(wanted) : text.includes(wanted);
}

/** Whether the labels of an object have what `key` asks for: every `name` or `name=value` of it. */
export function passesLabels(
  filters: Filters,
  key: string,
  labels: Readonly<Record<string, string>>,
): boolean {
  return (filters.get(key) ?? []).every((wanted) => {
    const split = wanted.indexOf('=');
    const name = split < 0 ? wanted : wanted.slice(0, split);
    if (!Object.hasOwn(labels, name)) return false;
    return split < 0 || labels[name] === wanted.slice(split + 1);
  });
}

/**
 * Checks that all values of `key` are among `expected`.
 *
 * @throws {ManagerError} MALFORMED
 */
export function requireValues(filters: Filters, key: string, expected: readonly string[]): void {
  for (const value of filters.get(key) ?? []) {
    if (expected.includes(value)) continue;
    throw malformed(
      `Invalid ${key} filter: '${value}': expected ${expected.join(', ')}`,
      'filters',
    );
  }
}
