import { isLargeInteger } from '../int64.ts';

/** Key of a struct's Go type. A template cannot read a symbol, and `range` skips one. */
const TYPE = Symbol('Go type');

/**
 * Marks template data as a Go value of the named type. Without a mark, an object counts as a map of
 * any values.
 *
 * @param type - Name in Go, such as `map[string]string`. Any type but a map makes a struct.
 */
export function withGoType<T extends object>(type: string, fields: T): T {
  return { ...fields, [TYPE]: type };
}

/** Checks whether `value` is a list, a map or a struct. */
export function isComposite(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !isLargeInteger(value);
}

/** Checks whether `value` is a struct, which has fields but no length and no index. */
export function isStruct(value: unknown): boolean {
  return isComposite(value) && TYPE in value && !goType(value).startsWith('map[');
}

/** Returns the name of a value's type, as Go prints it. */
export function goType(value: unknown): string {
  if (value === null || value === undefined) return '<nil>';
  if (typeof value === 'boolean') return 'bool';
  if (typeof value === 'string') return 'string';
  if (!isComposite(value)) return Number.isInteger(Number(value)) ? 'int' : 'float64';
  if (TYPE in value) return String(value[TYPE]);
  return Array.isArray(value) ? '[]interface {}' : 'map[string]interface {}';
}
