import { isDeepStrictEqual } from 'node:util';
import { withoutZeros } from '../../protocol/docker/engine-spec.ts';

/** Empty objects count as omitted, and so do the zero values that the API omits. */
export function isSameSpec(a: unknown, b: unknown): boolean {
  const reduced = (spec: unknown) => withoutEmptyObjects('', withoutZeros({ spec }));
  return isDeepStrictEqual(reduced(a), reduced(b));
}

/** Removes empty objects from a spec recursively. Returns undefined if nothing remains. */
function withoutEmptyObjects(key: string, value: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => withoutEmptyObjects('', item));
  if (typeof value !== 'object' || value === null) return value ?? undefined;
  const entries = Object.entries(value)
    .map(([name, inner]) => [name, withoutEmptyObjects(name, inner)] as const)
    .filter(([, inner]) => inner !== undefined);
  // Keep empty objects that select a service mode, such as {"Global": {}}.
  const isEmpty = entries.length === 0 && !key.startsWith('Global');
  return isEmpty ? undefined : Object.fromEntries(entries);
}
