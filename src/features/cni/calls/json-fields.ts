// Readers for the fields of the plugin's input. They replace zod, which takes longer to load than
// the whole plugin takes to run. An absent field may be null, because Go encodes nil that way.
import { invalidValue } from './cni-error.ts';

export type JsonObject = Readonly<Record<string, unknown>>;

export function isJsonObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Returns the value at a path of keys, or undefined if the path leads nowhere. */
export function valueAt(root: unknown, ...path: readonly string[]): unknown {
  let value = root;
  for (const key of path) {
    value = isJsonObject(value) && Object.hasOwn(value, key) ? value[key] : undefined;
  }
  return value ?? undefined;
}

/** Reads an optional object. An absent object is empty. */
export function readObject(field: string, value: unknown): JsonObject {
  if (value === undefined || value === null) return {};
  if (!isJsonObject(value)) throw invalidValue(field, value, 'an object');
  return value;
}

/** Reads an optional list, and each of its items with `readItem`. An absent list is empty. */
export function readList<Item>(
  field: string,
  value: unknown,
  readItem: (field: string, item: unknown) => Item,
): Item[] {
  if (value === undefined || value === null) return [];
  if (!Array.isArray(value)) throw invalidValue(field, value, 'a list');
  return value.map((item, index) => readItem(`${field}[${index}]`, item));
}

export function readString(field: string, value: unknown): string {
  if (typeof value !== 'string' || value === '') {
    throw invalidValue(field, value, 'a string that is not empty');
  }
  return value;
}

/** Reads a whole number from 1 to `max`. */
export function readPositive(field: string, value: unknown, max: number): number {
  if (typeof value !== 'number' || !Number.isInteger(value) || value < 1 || value > max) {
    throw invalidValue(field, value, `a whole number from 1 to ${max}`);
  }
  return value;
}
