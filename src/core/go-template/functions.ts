import { isLargeInteger, toBigInt } from '../int64.ts';
import { fromBytes, hexOf, toBytes } from './byte-strings.ts';
import { sprintf, toText } from './format.ts';
import { goType, isComposite, isStruct } from './go-types.ts';
import { TemplateError } from './syntax.ts';

/** Function that a template can call. The function may throw {@link TemplateError}. */
export type TemplateFunction = (...values: readonly unknown[]) => unknown;
export type TemplateFunctions = Readonly<Record<string, TemplateFunction>>;

/**
 * Marks a function whose parameters are strings in Go. The interpreter then checks the types of the
 * arguments, and their number unless the function has only a rest parameter.
 */
export function stringFunction(callee: (...texts: string[]) => string): TemplateFunction {
  return Object.assign(callee as TemplateFunction, { takesStrings: true });
}

/** Checks whether a Go template treats `value` as true. Zero and empty values are false, except structs. */
export function isTrue(value: unknown): boolean {
  if (isComposite(value)) return isStruct(value) || Object.keys(value).length > 0;
  return Boolean(value);
}

/** Built-in functions of Go's text/template. The interpreter itself implements `and` and `or`. */
export const GO_FUNCTIONS: TemplateFunctions = {
  not: (value) => !isTrue(value),
  len: (value) => lengthOf(value),
  index: (value, ...keys) => keys.reduce(indexed, value),
  slice: (value, from = 0, to = lengthOf(value)) => sliced(value, from, to),
  print: (...values) => printed(values),
  println: (...values) => `${values.map(toText).join(' ')}\n`,
  printf: (format, ...values) => sprintf(toText(format), values),
  html: (...values) => printed(values).replace(/[&<>"'\0]/g, (character) => HTML[character] ?? ''),
  js: (...values) => scriptEscape(printed(values)),
  urlquery: (...values) => queryEscape(printed(values)),
  eq: (first, ...others) => others.some((other) => compare(first, other) === 0),
  ne: (a, b) => compare(a, b) !== 0,
  lt: (a, b) => compare(a, b) < 0,
  le: (a, b) => compare(a, b) <= 0,
  gt: (a, b) => compare(a, b) > 0,
  ge: (a, b) => compare(a, b) >= 0,
};

/** The functions that Docker adds for `--format` (docker/cli `templates/templates.go`). */
export const DOCKER_FUNCTIONS: TemplateFunctions = {
  json: (value) => JSON.stringify(value ?? null),
  split: (text, separator) => toText(text).split(toText(separator)),
  join: (list, separator) => itemsOf(list, 'join').map(toText).join(toText(separator)),
  lower: (text) => toText(text).toLowerCase(),
  upper: (text) => toText(text).toUpperCase(),
  title: (text) =>
    toText(text).replace(/(?<![\p{L}\p{N}_])\p{L}/gu, (letter) => letter.toUpperCase()),
  pad: (text, before, after) =>
    text === '' ? '' : ' '.repeat(count(before)) + toText(text) + ' '.repeat(count(after)),
  truncate: (text, length) => [...toText(text)].slice(0, count(length)).join(''),
};

/** Maximum character count that the template functions `pad` and `truncate` accept. */
const COUNT_MAX = 1_000_000;

function count(value: unknown): number {
  if (typeof value === 'number' && value >= 0 && value <= COUNT_MAX) return value;
  throw new TemplateError(`expected a number from 0 to ${COUNT_MAX}, not ${toText(value)}`);
}

function lengthOf(value: unknown): number {
  if (value === undefined) return 0;
  if (typeof value === 'string') return toBytes(value).length;
  if (isComposite(value) && !isStruct(value)) return Object.keys(value).length;
  throw new TemplateError(`len of ${toText(value)}: expected a string, list or map`, {
    go: `len of type ${goType(value)}`,
  });
}

function itemsOf(value: unknown, name: string): readonly unknown[] {
  if (value === undefined || value === null) return [];
  if (Array.isArray(value)) return value;
  throw new TemplateError(`${name}: expected a list, not ${toText(value)}`, {
    go: `can't ${name} item of type ${goType(value)}`,
  });
}

function indexed(value: unknown, key: unknown): unknown {
  if (value === undefined) return undefined;
  if (isComposite(value) && !Array.isArray(value) && !isStruct(value)) {
    const map = value as Readonly<Record<string, unknown>>;
    const name = toText(key);
    if (Object.hasOwn(map, name)) return map[name];
    return goType(map) === 'map[string]string' ? '' : undefined;
  }
  if (!Array.isArray(value) && typeof value !== 'string') {
    throw new TemplateError(`index of ${toText(value)}: expected a list or map`, {
      go: `can't index item of type ${goType(value)}`,
    });
  }
  const items = typeof value === 'string' ? toBytes(value) : value;
  if (typeof key !== 'number' || !Number.isInteger(key) || key < 0 || key >= items.length) {
    throw new TemplateError(`index out of range: ${toText(key)}`, { go: badIndex(key) });
  }
  return typeof items === 'string' ? items.charCodeAt(key) : items[key];
}

/** Returns Go's error for an index that is out of range or not an integer. */
function badIndex(index: unknown): string {
  const type = goType(index);
  return type === 'int'
    ? `index out of range: ${index}`
    : `cannot index slice/array with type ${type}`;
}

function sliced(value: unknown, from: unknown, to: unknown): unknown {
  const length = lengthOf(value);
  const isRange = typeof from === 'number' && typeof to === 'number';
  if (!isRange || from < 0 || from > to || to > length) {
    const go = badIndex(typeof from === 'number' && from >= 0 && from <= length ? to : from);
    throw new TemplateError(`slice out of range: ${toText(from)}:${toText(to)}`, { go });
  }
  if (typeof value !== 'string') return itemsOf(value, 'slice').slice(from, to);
  return fromBytes(toBytes(value).slice(from, to));
}

/** Implements Go's `fmt.Sprint`, which puts a space between two values if neither is a string. */
function printed(values: readonly unknown[]): string {
  return values
    .map((value, index) => {
      const isApart =
        index > 0 && typeof value !== 'string' && typeof values[index - 1] !== 'string';
      return (isApart ? ' ' : '') + toText(value);
    })
    .join('');
}

/** Compares the operands of `eq`, `lt` and the like. An absent field equals any zero value. */
function compare(a: unknown, b: unknown): number {
  if (a === undefined) return isTrue(b) ? -1 : 0;
  if (b === undefined) return isTrue(a) ? 1 : 0;
  if ([a, b].some(isLargeInteger) && goType(a) === 'int' && goType(b) === 'int') {
    return Number(toBigInt(a as number) - toBigInt(b as number));
  }
  if (
    typeof a !== typeof b ||
    (typeof a === 'object' && a !== null) ||
    (a === null) !== (b === null)
  ) {
    throw new TemplateError(`cannot compare ${toText(a)} with ${toText(b)}`, {
      go: `incompatible types for comparison: ${goType(a)} and ${goType(b)}`,
    });
  }
  if (a === b) return 0;
  return (a as string) < (b as string) ? -1 : 1;
}

const HTML: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&#34;',
  "'": '&#39;',
  '\0': '\ufffd',
};

/** Pattern of the characters that Go's `js` escapes. Bytes outside valid UTF-8 stay unchanged. */
const SCRIPT_ESCAPED = /[\\'"<>&=]|[^\p{L}\p{M}\p{N}\p{P}\p{S}\p{Cs} \x7f]/gu;

function scriptEscape(text: string): string {
  return text.replace(SCRIPT_ESCAPED, (character) =>
    `\\'"`.includes(character) ? `\\${character}` : `\\u${hexOf(character, 4).toUpperCase()}`,
  );
}

function queryEscape(text: string): string {
  return toBytes(text).replace(/[^\w.~-]/g, (byte) =>
    byte === ' ' ? '+' : `%${hexOf(byte, 2).toUpperCase()}`,
  );
}
