import { TemplateError } from './syntax.ts';

/**
 * Pattern of a printf directive, `%[flags][width][.precision]verb`. A `*` takes the width or
 * precision from the arguments.
 */
const VERB = /%([-+# 0]*)(\d+|\*)?(?:\.(\d+|\*)?)?([a-zA-Z%])/gs;
/** Maximum width or precision in a printf directive. Go's `fmt` has the same limit. */
const WIDTH_MAX = 1_000_000;

/**
 * Formats a value as Go's `fmt.Print` does: `[a b]`, `map[a:1 b:2]`. Undefined becomes an empty
 * string.
 */
export function toText(value: unknown): string {
  if (value === undefined) return '';
  if (value === null) return '<nil>';
  if (typeof value === 'number') return numberText(value);
  if (Array.isArray(value)) return `[${value.map(toText).join(' ')}]`;
  if (typeof value !== 'object') return String(value);
  const fields = sortedEntries(value).map(([key, inner]) => `${key}:${toText(inner)}`);
  return `map[${fields.join(' ')}]`;
}

/**
 * Returns an object's entries sorted by key, the order in which Go templates iterate over a map.
 */
export function sortedEntries(value: object): [string, unknown][] {
  return Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
}

/**
 * Formats a number like Go's `%v`. Very large and very small numbers get an exponent of at least
 * two digits.
 */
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
  const rest = [...values];
  const number = (given: string | undefined): number | undefined => {
    if (given === undefined) return undefined;
    const value = given === '*' ? Number(rest.shift()) : Number(given);
    if (Math.abs(value) <= WIDTH_MAX) return value;
    throw new TemplateError(`printf: ${value} is too wide`);
  };
  const text = format.replace(VERB, (_, flags: string, wide, precise, verb: string) => {
    if (verb === '%') return '%';
    const width = number(wide);
    const precision = number(precise);
    if (rest.length === 0) return `%!${verb}(MISSING)`;
    const written = write(rest.shift(), { flags, verb, precision });
    return pad(written, width ?? 0, flags);
  });
  if (rest.length === 0) return text;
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
  if (verb === 's' && typeof value !== 'number' && typeof value !== 'boolean') {
    return [...toText(value)].slice(0, precision).join('');
  }
  if (verb === 'q' && typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'number' && Number.isInteger(value)) {
    if (verb === 'd') return sign + String(value);
    if (verb === 'c') return String.fromCodePoint(value);
    if (radix !== undefined) return cased(sign + value.toString(radix), verb);
  }
  if (typeof value === 'number' && 'feg'.includes(verb.toLowerCase())) {
    return cased(sign + float(value, verb.toLowerCase(), precision), verb);
  }
  if (typeof value === 'string' && 'xX'.includes(verb)) {
    const bytes = [...new TextEncoder().encode(value)];
    return cased(bytes.map((byte) => byte.toString(16).padStart(2, '0')).join(''), verb);
  }
  return `%!${verb}(${goType(value)}=${toText(value)})`;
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
  const missing = Math.abs(width) - [...text].length;
  if (missing <= 0) return text;
  if (flags.includes('-') || width < 0) return text + ' '.repeat(missing);
  if (!flags.includes('0')) return ' '.repeat(missing) + text;
  const [, sign = '', digits = ''] = /^([+-]?)([\s\S]*)$/.exec(text) ?? [];
  return sign + '0'.repeat(missing) + digits;
}

function goType(value: unknown): string {
  if (value === null || value === undefined) return '<nil>';
  if (typeof value === 'number') return Number.isInteger(value) ? 'int' : 'float64';
  if (typeof value === 'boolean') return 'bool';
  if (typeof value === 'string') return 'string';
  return Array.isArray(value) ? '[]interface {}' : 'map[string]interface {}';
}
