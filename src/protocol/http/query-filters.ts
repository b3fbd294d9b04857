import { errorText } from '../../core/error-text.ts';
import { malformed } from './manager-error.ts';

/**
 * Filters of a Docker API list request: the accepted values by filter name. A listed object must
 * match one value of each filter.
 */
export type Filters = ReadonlyMap<string, readonly string[]>;

/**
 * Parses the `filters` parameter: `{"name":["web"]}`, or the docker CLI's form
 * `{"name":{"web":true}}`.
 *
 * @param allowed - Filter keys that the endpoint supports.
 * @throws {ManagerError} MALFORMED if the parameter is malformed or has an unknown key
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

/**
 * Checks whether an object matches any value of the Docker list filter named `key`. An absent or
 * empty filter always passes.
 */
export function passes(filters: Filters, key: string, fits: (wanted: string) => boolean): boolean {
  const wanted = filters.get(key);
  return wanted === undefined || wanted.length === 0 || wanted.some(fits);
}

/**
 * Checks whether an object matches at least one of the Docker list filters named in `fits`. Passes
 * if all these filters are absent or empty.
 */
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

/**
 * Checks whether an object's labels match every `name` or `name=value` in the Docker list filter
 * named `key`.
 */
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

/**
 * Validates the values of the Docker list filter named `key`.
 *
 * @throws {ManagerError} MALFORMED if a value is not in `expected`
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
