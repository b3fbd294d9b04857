import { InvalidArgumentError } from 'commander';
import { type Pair, type Parse, pair } from './values.ts';

/**
 * Filters of a Docker API list request. For every filter key, a listed object must match at least
 * one value.
 */
export type Filters = Readonly<Record<string, readonly string[]>>;

/**
 * Returns a parser for one `--filter key=value`.
 *
 * @param keys - Filter keys that the command's API request supports.
 */
export function filter(keys: readonly string[]): Parse<Pair> {
  return (text) => {
    const read = text.includes('=') ? pair(text) : undefined;
    if (read === undefined || !keys.includes(read[0])) {
      throw new InvalidArgumentError(`expected key=value with a key of ${keys.join(', ')}`);
    }
    return read;
  };
}

/** Groups `--filter` values by key, in the shape of the Docker API's `filters` parameter. */
export function toFilters(pairs: readonly Pair[]): Filters {
  const filters: Record<string, string[]> = {};
  for (const [key, value] of pairs) {
    filters[key] = [...(filters[key] ?? []), value];
  }
  return filters;
}
