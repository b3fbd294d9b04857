import { formatPath, type TreePath } from '../compose/tree.ts';

/** Fields in which 0 differs from an omitted value, because Docker's Go types use pointers. */
const MEANINGFUL_ZEROS: ReadonlySet<unknown> = new Set(['SwapBytes', 'MemorySwappiness']);
/** Maximum length of a value in a message. */
const SHOWN_CHARS_MAX = 200;

/**
 * Describes each value of `original` that `converted` lacks or has changed. Ignores the order of
 * lists. Empty values count as omitted, as in the Docker Engine API.
 */
export function lostFields(original: unknown, converted: unknown, path: TreePath = []): string[] {
  if (original === undefined || original === null || original === converted) return [];
  if (typeof original !== 'object') {
    const isOmitted = !original && !converted && !MEANINGFUL_ZEROS.has(path.at(-1));
    return isOmitted ? [] : [describe(path, original, converted)];
  }
  const lost = Array.isArray(original)
    ? original.flatMap((item, at) => lostOfItem(item, converted, [...path, at]))
    : Object.entries(original).flatMap(([key, value]) =>
        lostFields(value, fieldOf(converted, key), [...path, key]),
      );
  return converted === undefined && lost.length > 1 ? [describe(path, original)] : lost;
}

/** Compares a list item with the most similar item of the converted list. */
function lostOfItem(item: unknown, converted: unknown, path: TreePath): string[] {
  const candidates: readonly unknown[] = Array.isArray(converted) ? converted : [];
  if (typeof item !== 'object') return candidates.includes(item) ? [] : [describe(path, item)];
  const results = candidates.map((candidate) => lostFields(item, candidate, path));
  const [closest] = results.sort((a, b) => a.length - b.length);
  // An item with several differences is most likely missing as a whole.
  return closest !== undefined && closest.length <= 1 ? closest : [describe(path, item)];
}

function fieldOf(value: unknown, key: string): unknown {
  const has = typeof value === 'object' && value !== null && Object.hasOwn(value, key);
  return has ? Reflect.get(value, key) : undefined;
}

function describe(path: TreePath, original: unknown, converted?: unknown): string {
  const result = converted === undefined ? 'is not converted' : `becomes ${show(converted)}`;
  return `${formatPath(path)} ${show(original)} ${result}`;
}

function show(value: unknown): string {
  const text = JSON.stringify(value);
  return text.length > SHOWN_CHARS_MAX ? `${text.slice(0, SHOWN_CHARS_MAX)}…` : text;
}
