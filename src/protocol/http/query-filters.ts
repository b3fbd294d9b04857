import { errorText } from '../../core/coded-error.ts';
import { malformed } from './manager-error.ts';

/** Accepted values by filter name. A listed object must match one value of each filter. */
export type Filters = ReadonlyMap<string, readonly string[]>;

/**
 * Parses `{"name":["web"]}`, or the docker CLI's form `{"name":{"web":true}}`. Throws MALFORMED if
 * the text is malformed, or has a key that is not `allowed`.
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
    value = JSON.parse(text) ?? {};
  } catch (cause) {
    throw malformed(`invalid filters: ${errorText(cause)}`, 'filters', cause);
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw malformed('invalid filters: expected an object of lists', 'filters');
  }
  return value as Record<string, unknown>;
}

function valuesOf(key: string, value: unknown): readonly string[] {
  if (value === null) return [];
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return value;
  // The Docker Engine reads only the keys of this form, also those whose value is false.
  if (typeof value === 'object' && !Array.isArray(value)) return Object.keys(value);
  throw malformed(`invalid filter '${key}': expected a list of strings`, 'filters');
}

/** Checks whether any value of the filter `key` fits. An absent or empty filter passes. */
export function passes(filters: Filters, key: string, fits: (wanted: string) => boolean): boolean {
  const wanted = filters.get(key);
  return wanted === undefined || wanted.length === 0 || wanted.some(fits);
}

/** Checks whether any of the filters in `fits` matches. Passes if all are absent or empty. */
export function passesAny(
  filters: Filters,
  fits: Readonly<Record<string, (wanted: string) => boolean>>,
): boolean {
  const requested = Object.keys(fits).filter((key) => (filters.get(key) ?? []).length > 0);
  return (
    requested.length === 0 ||
    requested.some((key) => passes(filters, key, fits[key] ?? (() => false)))
  );
}

/**
 * Checks whether `text` contains `pattern`, which may have the anchors `^` and `$`. Docker's
 * network filters accept full regular expressions. weft does not, because names do not need them
 * and matching could take unbounded time.
 */
export function matchesPattern(pattern: string, text: string): boolean {
  const fromStart = pattern.startsWith('^');
  const toEnd = pattern.endsWith('$');
  const wanted = pattern.slice(fromStart ? 1 : 0, toEnd ? -1 : undefined);
  if (fromStart && toEnd) return text === wanted;
  if (fromStart) return text.startsWith(wanted);
  return toEnd ? text.endsWith(wanted) : text.includes(wanted);
}

/** Checks whether `labels` match every `name` or `name=value` of the filter `key`. */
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
 * Checks labels as {@link passesLabels} does, except that `name=` matches every value. This rule
 * applies to services, tasks, nodes, secrets and configs (swarmkit `controlapi/common.go`).
 */
export function passesSwarmLabels(
  filters: Filters,
  key: string,
  labels: Readonly<Record<string, string>>,
): boolean {
  const wanted = (filters.get(key) ?? []).map((text) => text.replace(/^([^=]*)=$/, '$1'));
  return passesLabels(new Map([[key, wanted]]), key, labels);
}

/**
 * Returns `filters` with the values of the filter named `key` in lower case, and without its empty
 * values. The Docker Engine reads keywords such as task states in this way.
 */
export function withKeywords(filters: Filters, key: string): Filters {
  const keywords = (filters.get(key) ?? []).filter(Boolean).map((text) => text.toLowerCase());
  return new Map(filters).set(key, keywords);
}

/** @throws {ManagerError} MALFORMED if a value of the filter `key` is not in `expected` */
export function requireValues(filters: Filters, key: string, expected: readonly string[]): void {
  for (const value of filters.get(key) ?? []) {
    if (expected.includes(value)) continue;
    throw malformed(
      `Invalid ${key} filter: '${value}': expected ${expected.join(', ')}`,
      'filters',
    );
  }
}
