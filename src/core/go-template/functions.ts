import { sprintf, toText } from './format.ts';
import { TemplateError } from './syntax.ts';

/** Function that a template can call. The function may throw {@link TemplateError}. */
export type TemplateFunction = (...values: readonly unknown[]) => unknown;
/** Template functions by name. */
export type TemplateFunctions = Readonly<Record<string, TemplateFunction>>;

/** Checks whether a Go template treats `value` as true. Zero and empty values are false. */
export function isTrue(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length > 0;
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
  html: (...values) => replaceAll(printed(values), HTML),
  js: (...values) => replaceAll(printed(values), SCRIPT),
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
  if (typeof value === 'string') return new TextEncoder().encode(value).length;
  if (typeof value === 'object' && value !== null) return Object.keys(value).length;
  throw new TemplateError(`len of ${toText(value)}: expected a string, list or map`);
}

function itemsOf(value: unknown, name: string): readonly unknown[] {
  if (value === undefined || value === null) return [];
  if (Array.isArray(value)) return value;
  throw new TemplateError(`${name}: expected a list, not ${toText(value)}`);
}

function indexed(value: unknown, key: unknown): unknown {
  if (value === undefined) return undefined;
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) {
    const map = value as Readonly<Record<string, unknown>>;
    const name = toText(key);
    return Object.hasOwn(map, name) ? map[name] : undefined;
  }
  if (!Array.isArray(value) && typeof value !== 'string') {
    throw new TemplateError(`index of ${toText(value)}: expected a list or map`);
  }
  const items = typeof value === 'string' ? new TextEncoder().encode(value) : value;
  if (typeof key !== 'number' || !Number.isInteger(key) || key < 0 || key >= items.length) {
    throw new TemplateError(`index out of range: ${toText(key)}`);
  }
  return items[key];
}

function sliced(value: unknown, from: unknown, to: unknown): unknown {
  const length = lengthOf(value);
  const isRange = typeof from === 'number' && typeof to === 'number';
  if (!isRange || from < 0 || from > to || to > length) {
    throw new TemplateError(`slice out of range: ${toText(from)}:${toText(to)}`);
  }
  if (typeof value !== 'string') return itemsOf(value, 'slice').slice(from, to);
  return new TextDecoder().decode(new TextEncoder().encode(value).subarray(from, to));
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

/**
 * Compares two operands of a template function such as `eq` or `lt`. An absent field equals the
 * zero value of any type.
 */
function compare(a: unknown, b: unknown): number {
  if (a === undefined) return isTrue(b) ? -1 : 0;
  if (b === undefined) return isTrue(a) ? 1 : 0;
  if (
    typeof a !== typeof b ||
    (typeof a === 'object' && a !== null) ||
    (a === null) !== (b === null)
  ) {
    throw new TemplateError(`cannot compare ${toText(a)} with ${toText(b)}`);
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
const SCRIPT: Readonly<Record<string, string>> = {
  '\\': '\\\\',
  "'": "\\'",
  '"': '\\"',
  '<': '\\u003C',
  '>': '\\u003E',
  '&': '\\u0026',
  '=': '\\u003D',
  '\n': '\\u000A',
  '\r': '\\u000D',
  '\t': '\\u0009',
};

function replaceAll(text: string, replacements: Readonly<Record<string, string>>): string {
  return Array.from(text, (character) => replacements[character] ?? character).join('');
}

function queryEscape(text: string): string {
  return encodeURIComponent(text)
    .replace(/[!'()*]/g, (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`)
    .replaceAll('%20', '+');
}
