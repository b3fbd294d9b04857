import { isLargeInteger, toBigInt } from '../int64.ts';
import { hexOf, isStrayByte, toBytes } from './byte-strings.ts';
import { goType, isComposite, isStruct } from './go-types.ts';
import { TemplateError } from './syntax.ts';

/**
 * Pattern of a printf directive, `%[flags][width][.precision][[argument]]verb`. A `*` takes the
 * width or precision from the arguments.
 */
const VERB = /%([-+# 0]*)([1-9]\d*|\*)?(?:\.(\d+|\*)?)?(?:\[(\d+)\])?([a-zA-Z%])/gs;
/** Maximum width or precision in a printf directive. Go's `fmt` has the same limit. */
const WIDTH_MAX = 1_000_000;
/** Maximum length of a text that a function builds from repeated arguments, in characters. */
const TEXT_MAX = 2 * 1024 * 1024;

/** @throws {TemplateError} if a text that a template is about to build would be too long */
export function checkLength(length: number, max: number = TEXT_MAX): void {
  if (length > max) throw new TemplateError(`the result has more than ${max} characters`);
}

/** Formats as Go's `fmt.Print` does: `[a b]`, `map[a:1 b:2]`. Undefined becomes empty. */
export function toText(value: unknown): string {
  if (value === undefined) return '';
  if (value === null) return '<nil>';
  if (typeof value === 'number') return numberText(value);
  if (Array.isArray(value)) return `[${value.map(toText).join(' ')}]`;
  if (!isComposite(value)) return String(value);
  if (isStruct(value)) return `{${Object.values(value).map(toText).join(' ')}}`;
  const fields = sortedEntries(value).map(([key, inner]) => `${key}:${toText(inner)}`);
  return `map[${fields.join(' ')}]`;
}

/** Returns the entries sorted by key, the order in which Go templates iterate over a map. */
export function sortedEntries(value: object): [string, unknown][] {
  return Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
}

/** Formats like Go's `%v`. Extreme numbers get an exponent of at least two digits. */
function numberText(value: number): string {
  if (Number.isInteger(value))
    return Math.abs(value) < 1e21 ? value.toFixed(0) : exponent(`${value}`);
  return Math.abs(value) < 1e-4 ? exponent(value.toExponential()) : String(value);
}

function exponent(text: string): string {
  return text.replace(/e([+-])(\d)$/, 'e$10$2');
}

/** Implements Go's `fmt.Sprintf` for JSON values. */
export function sprintf(format: string, values: readonly unknown[]): string {
  let next = 0;
  let length = 0;
  let isReordered = false;
  const number = (given: string | undefined): number | undefined => {
    if (given === undefined) return undefined;
    const value = given === '*' ? Number(values[next++]) : Number(given);
    if (Math.abs(value) <= WIDTH_MAX) return value;
    throw new TemplateError(`printf: ${value} is too wide`, { go: 'the width is too large' });
  };
  const text = format.replace(VERB, (_, flags: string, wide, precise, index, verb: string) => {
    if (verb === '%') return '%';
    const width = number(wide);
    const precision = number(precise);
    if (index !== undefined) {
      isReordered = true;
      if (index < 1 || index > values.length) return `%!${verb}(BADINDEX)`;
      next = index - 1;
    }
    if (next >= values.length) return `%!${verb}(MISSING)`;
    const value = values[next++];
    const written = pad(write(value, { flags, verb, precision }), width ?? 0, flags);
    // A precision shortens the result, but not the work on the argument.
    length += Math.max(written.length, toText(value).length);
    checkLength(length);
    return written;
  });
  const rest = values.slice(next);
  if (rest.length === 0 || isReordered) return text;
  return `${text}%!(EXTRA ${rest.map((value) => `${goType(value)}=${toText(value)}`).join(', ')})`;
}

interface Verb {
  readonly flags: string;
  readonly verb: string;
  readonly precision: number | undefined;
}

function write(value: unknown, { flags, verb, precision }: Verb): string {
  const sign = flags.includes('+') && typeof value === 'number' && value >= 0 ? '+' : '';
  const radix = { b: 2, o: 8, x: 16, X: 16 }[verb];
  if (verb === 'v') return sign + toText(value);
  if (verb === 'T') return goType(value);
  if (verb === 't' && typeof value === 'boolean') return String(value);
  if (verb === 's' && !['int', 'float64', 'bool'].includes(goType(value))) {
    return precision === undefined
      ? toText(value)
      : [...toText(value)].slice(0, precision).join('');
  }
  if (verb === 'q' && typeof value === 'string') return quoted(value);
  if (isLargeInteger(value) && (verb === 'd' || radix !== undefined)) {
    return cased(toBigInt(value).toString(radix), verb);
  }
  if (typeof value === 'number' && Number.isInteger(value)) {
    if (verb === 'd') return sign + String(value);
    if (verb === 'c') return String.fromCodePoint(value);
    if (radix !== undefined) return cased(sign + value.toString(radix), verb);
  }
  if (typeof value === 'number' && 'feg'.includes(verb.toLowerCase())) {
    return cased(sign + float(value, verb.toLowerCase(), precision), verb);
  }
  if (typeof value === 'string' && 'xX'.includes(verb)) {
    return cased(Array.from(toBytes(value), (byte) => hexOf(byte, 2)).join(''), verb);
  }
  return `%!${verb}(${goType(value)}=${toText(value)})`;
}

/** Pattern of a quote, a backslash, or a character that Go does not consider printable. */
const ESCAPED = /["\\]|[^\p{L}\p{M}\p{N}\p{P}\p{S} ]/gu;
/** Letters that follow the backslash for the control characters U+0007 to U+000D. */
const CONTROL_LETTERS = 'abtnvfr';

/** Quotes a string as Go's `%q` does. */
export function quoted(text: string): string {
  const escaped = text.replace(ESCAPED, (character) => {
    const code = character.codePointAt(0) ?? 0;
    const letter = '"\\'.includes(character) ? character : CONTROL_LETTERS[code - 7];
    if (letter !== undefined) return `\\${letter}`;
    if (code < 0x80 || isStrayByte(character)) return `\\x${hexOf(toBytes(character), 2)}`;
    return code > 0xffff ? `\\U${hexOf(character, 8)}` : `\\u${hexOf(character, 4)}`;
  });
  return `"${escaped}"`;
}

function float(value: number, verb: string, precision: number | undefined): string {
  if (verb === 'f') return value.toFixed(precision ?? 6);
  if (verb === 'e') return exponent(value.toExponential(precision ?? 6));
  return numberText(precision === undefined ? value : Number(value.toPrecision(precision || 1)));
}

function cased(text: string, verb: string): string {
  return verb === verb.toUpperCase() ? text.toUpperCase() : text;
}

function pad(text: string, width: number, flags: string): string {
  if (width === 0) return text;
  const missing = Math.abs(width) - [...text].length;
  if (missing <= 0) return text;
  if (flags.includes('-') || width < 0) return text + ' '.repeat(missing);
  if (!flags.includes('0')) return ' '.repeat(missing) + text;
  const [, sign = '', digits = ''] = /^([+-]?)([\s\S]*)$/.exec(text) ?? [];
  return sign + '0'.repeat(missing) + digits;
}
