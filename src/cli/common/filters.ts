import { InvalidArgumentError } from 'commander';
import { SuggestingOption } from './flag-words.ts';
import type { Flag } from './flags.ts';
import { collect, type Pair, type Parse, pair } from './values.ts';

/** Filters of a list request. For every key, an object must match at least one value. */
export type Filters = Readonly<Record<string, readonly string[]>>;

/**
 * Creates a `--filter` flag for the `keys` that the command's request supports.
 *
 * @param values - All values of the keys for which the agent would silently match nothing.
 */
export function filterOption(
  keys: readonly string[],
  flags = '-f, --filter <key=value>',
  values: Filters = {},
): Flag<'filter', readonly Pair[]> {
  const description = `Filter by ${keys.slice(0, -1).join(', ')} or ${keys.at(-1)} (repeatable)`;
  const starts = keys.map((key) => `${key}=`);
  return new SuggestingOption(flags, description, starts)
    .argParser(collect(filter(keys, values)))
    .default([]);
}

/** Returns a parser for one `--filter key=value`. */
function filter(keys: readonly string[], values: Filters): Parse<Pair> {
  return (text) => {
    const read = text.includes('=') ? pair(text) : undefined;
    if (read === undefined || !keys.includes(read[0])) {
      throw new InvalidArgumentError(`expected key=value with a key of ${keys.join(', ')}`);
    }
    const [key, value] = read;
    // An event may have a detail, as in `health_status: healthy`.
    if (values[key]?.includes(value.replace(/: .*/s, '')) === false) {
      throw new InvalidArgumentError(`expected ${key} to be one of ${values[key].join(', ')}`);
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
