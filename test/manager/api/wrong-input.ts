import type { ApiDocument, Schema } from '../../support/manager/openapi.ts';

/** Location of a field: its keys and array indexes, outermost first. */
export type FieldPath = readonly (string | number)[];

/** Request field with its schema from the OpenAPI document. */
export interface Field {
  readonly path: FieldPath;
  readonly schema: Schema;
}

/** Placeholder that marks where a raw value goes in a serialized body. */
const PLACE = '\u{e000}PLACE\u{e000}';
/** Key of the map entry that tests change. */
const MAP_KEY = 'key';
/** Field name that no schema defines. */
export const BOGUS = 'Bogus';

const repeat = (text: string, times: number) => JSON.stringify(text.repeat(times));

/**
 * Invalid field values as JSON texts. Each value has a type or size that most fields do not expect.
 */
export const WRONG_VALUES: readonly string[] = [
  ...['null', 'true', 'false', '0', '-0', '1', '-1', '1.5', '1e3', '1e-7', '1e400', '-1e400'],
  ...['65536', '4294967296', '9007199254740993', '9223372036854775808', '18446744073709551616'],
  ...['""', '" "', '"x"', '"no-such-value"', '"NaN"', '"-1"', '"1.5"', '"0x10"', '"__proto__"'],
  ...[String.raw`"\u0000"`, String.raw`"a\u0000b"`, String.raw`"\u001b[2J\u0007"`],
  ...[String.raw`"a\nb"`, String.raw`"\ud800"`, String.raw`"\u202etxt"`, '"../../etc/passwd"'],
  ...[repeat('x', 64), repeat('x', 256), repeat('x', 100_000)],
  ...['[]', '[null]', '[[]]', '[1]', '[true]', '[{}]', '["x"]', '["x","x"]', '[""]'],
  ...[`[${Array(5_000).fill('"x"').join()}]`, `[${Array(5_000).fill('{}').join()}]`],
  ...['{}', '{"":1}', '{"unknown":1}', '{"unknown":0}', '{"unknown":null}', '{"x":"y"}'],
  ...['{"__proto__":{"x":1}}', '{"__proto__":"x"}', '{"constructor":"x"}', '{"a":"1","a":"2"}'],
  ...[`${'['.repeat(100)}${']'.repeat(100)}`, `${'{"a":'.repeat(100)}1${'}'.repeat(100)}`],
];

/** Invalid values for request parameters. */
export const WRONG_TEXTS: readonly string[] = [
  ...['', ' ', 'x', '0', '-1', '1.5', 'NaN', '1e9', '65536', '9007199254740993'],
  ...['18446744073709551616', 'true', 'null', '[]', '{}', '"x"', '__proto__', 'constructor'],
  ...['\0', 'a\0b', '\u001b[2J', '\u202etxt', '\n', '../../etc/passwd', '%', '%zz', '*', 'é'],
  'x'.repeat(100_000),
];

/** Additional invalid values for the `filters` parameter. */
export const WRONG_FILTERS: readonly string[] = [
  ...['1', '"x"', 'null', '[1]', '{"name":1}', '{"name":"x"}', '{"name":[1]}', '{"name":[null]}'],
  ...['{"name":{"x":1}}', '{"name":{"x":"true"}}', '{"name":{"x":{}}}', '{"name":null}'],
  ...['{"unknown":["x"]}', '{"__proto__":["x"]}', '{"constructor":["x"]}', '{"":["x"]}'],
  ...['{"label":["\\u0000"]}', '{"label":["=x"]}', '{"label":[""]}', '{"id":[""]}', '{"name":['],
  ...['{"name":["x"]}{"name":["y"]}', '{"Name":["x"]}', `{"name":${'['.repeat(1_000)}`],
  `{"name":[${Array(2_000).fill('"x"').join()}]}`,
];

/**
 * Lists all fields of a body schema, recursively. Each array or map contributes one element. Each
 * object also contributes the undefined field {@link BOGUS}.
 */
export function fieldsOf(document: ApiDocument, schema: Schema, path: FieldPath = []): Field[] {
  const resolved = document.resolve(schema);
  const below = ([key, part]: readonly [string | number, Schema]) =>
    fieldsOf(document, part, [...path, key]);
  const { properties = {}, items, additionalProperties } = resolved;
  const parts: (readonly [string | number, Schema])[] = Object.entries<Schema>(properties);
  if (parts.length > 0) parts.push([BOGUS, {}]);
  if (items !== undefined) parts.push([0, items]);
  if (typeof additionalProperties === 'object') parts.push([MAP_KEY, additionalProperties]);
  const own = path.length === 0 ? [] : [{ path, schema: resolved }];
  return [...own, ...parts.flatMap(below)];
}

/** Formats a field path as `A.B[0].C`. */
export function formatPath(path: FieldPath): string {
  return path
    .map((part, at) => (typeof part === 'number' ? `[${part}]` : at === 0 ? part : `.${part}`))
    .join('');
}

/**
 * Serializes `body` with each change's raw JSON text at its path. Creates missing parent objects
 * and arrays.
 */
export function bodyWith(
  body: unknown,
  changes: readonly (readonly [FieldPath, string])[],
): string {
  let changed = body;
  for (const [index, [path]] of changes.entries()) changed = put(changed, path, `${PLACE}${index}`);
  return changes.reduce(
    (text, [, raw], index) => text.replace(JSON.stringify(`${PLACE}${index}`), () => raw),
    JSON.stringify(changed),
  );
}

/** Serializes `body` without the field at `path`. */
export function bodyWithout(body: unknown, path: FieldPath): string {
  return JSON.stringify(put(body, path, undefined));
}

function put(into: unknown, [head, ...rest]: FieldPath, value: unknown): unknown {
  if (head === undefined) return value;
  const isContainer = typeof into === 'object' && into !== null;
  if (typeof head === 'number') {
    const list = Array.isArray(into) ? [...into] : [];
    list.splice(head, 1, ...[put(list[head], rest, value)].filter((item) => item !== undefined));
    return list;
  }
  const fields = isContainer ? (into as Record<string, unknown>) : {};
  return { ...fields, [head]: put(fields[head], rest, value) };
}

/** Returns the value at `path`, or undefined if the path does not exist. */
export function valueAt(value: unknown, path: FieldPath): unknown {
  return path.reduce<unknown>(
    (at, part) =>
      typeof at === 'object' && at !== null && Object.hasOwn(at, part)
        ? (at as Record<string | number, unknown>)[part]
        : undefined,
    value,
  );
}

/**
 * Checks whether an error message identifies a field by its path, an ancestor's path, or its name.
 * The name may be written as separate words.
 */
export function namesField(message: string, path: FieldPath): boolean {
  const name = String(path.findLast((part) => typeof part === 'string'));
  const words = name.split(/(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])/).map(escapePattern);
  if (new RegExp(`(?<![a-z])${words.join('[ -]?')}`, 'i').test(message)) return true;
  if (message.includes(formatPath(path))) return true;
  return path.some((_, at) => {
    const holder = escapePattern(formatPath(path.slice(0, at + 1)));
    return new RegExp(`(?<![\\w.])${holder}(?![\\w.[])`).test(message);
  });
}

function escapePattern(text: string): string {
  return text.replaceAll(/[.*+?^${}()|[\]\\]/g, '\\$&');
}

/** Removes null fields recursively, because Go treats a null field as absent. */
export function withoutNulls(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutNulls);
  if (typeof value !== 'object' || value === null) return value;
  const kept = Object.entries(value).filter(([, field]) => field !== null);
  return Object.fromEntries(kept.map(([key, field]) => [key, withoutNulls(field)]));
}

/** Checks whether `value` holds only zero values, which Go clients send for unset fields. */
export function isZero(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  if (typeof value !== 'object' || value === null) return !value;
  return Object.values(value).every(isZero);
}
