import { InterpolationError, interpolate, type Lookup } from './interpolation.ts';
import { FENCE, FENCE_MESSAGE, findLookalike } from './source-text.ts';

/** Syntax or interpolation error in an env file. */
export class DotenvError extends Error {
  override readonly name = 'DotenvError';
  /** Line number of the error in the env file, starting at 1. */
  readonly line: number;

  constructor(line: number, message: string, options?: ErrorOptions) {
    super(message, options);
    this.line = line;
  }
}

/** Whitespace other than a newline. */
const BLANK = /[\t\v\f\r \u0085\u00a0]/;
const NAME_CHARACTER = /[\p{L}\p{N}_.\-[\]\t\v\f\r \u0085\u00a0]/u;
const EXPORT = /^export\s+/;
const ESCAPE = /\\(?:[abcfnrtv$"\\]|0\d{0,3})/g;
const ESCAPED: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
  '"': '"',
  '\\': '\\',
  // Map `\$` to `$$`, which variable interpolation later turns into a literal `$`.
  $: '$$',
};

const KEPT_DOLLAR =
  'has a "$" that names no set variable, and stays as text: ' +
  'write $$ or use single quotes to avoid this warning';

export interface DotenvOptions {
  /**
   * Purpose of the variables: a task's environment (`env_file`), or the interpolation of Compose
   * files (`.env`). An unset `$NAME` stays as text in both. An unset `${NAME}` stays as text only in
   * an environment, and is otherwise empty, as in a Compose file.
   */
  readonly use: 'environment' | 'interpolation';
  /** Receives the warnings. They never quote a value, because the value may be a password. */
  readonly warn: (line: number, message: string) => void;
}

/**
 * Parses an env file of `NAME=value` lines as Compose does (compose-go `dotenv`). Supports
 * comments, `export`, quotes, multi-line values and interpolation. A name without a value takes its
 * value from `lookup`.
 *
 * @param text - Text with LF as line ends.
 * @param lookup - Outer variables. In interpolation, they take precedence over the file's
 *   variables.
 * @throws {DotenvError} if a line is invalid
 */
export function readDotenv(
  text: string,
  lookup: Lookup,
  options: DotenvOptions,
): Map<string, string> {
  return new DotenvReader(text, lookup, options).read();
}

class DotenvReader {
  readonly #text: string;
  readonly #lookup: Lookup;
  readonly #values = new Map<string, string>(); // The map of variables is BOUNDED by the env file's size.
  readonly #options: DotenvOptions;
  #position = 0;
  /** Line number at an earlier position, from which counting continues. */
  #counted = { position: 0, line: 1 };

  constructor(text: string, lookup: Lookup, options: DotenvOptions) {
    this.#options = options;
    this.#text = text;
    this.#lookup = lookup;
  }

  read(): Map<string, string> {
    while (this.#skipToStatement()) {
      const { name, isAlone } = this.#name();
      if (isAlone) {
        const value = this.#lookup(name);
        if (value !== undefined) this.#values.set(name, value);
      } else {
        this.#values.set(name, this.#value(name));
      }
    }
    return this.#values;
  }

  /** Skips whitespace and comments in the env file. Returns false at the end of the file. */
  #skipToStatement(): boolean {
    for (;;) {
      while (/\s/.test(this.#text[this.#position] ?? '')) this.#position += 1;
      if (this.#position >= this.#text.length) return false;
      if (this.#text[this.#position] !== '#') return true;
      this.#position = this.#lineEnd();
    }
  }

  #name(): { readonly name: string; readonly isAlone: boolean } {
    const line = this.#text.slice(this.#position, this.#lineEnd());
    if (FENCE.test(line)) throw this.#error(`this line ${FENCE_MESSAGE}`);
    const exported = EXPORT.exec(line);
    this.#position += exported?.[0].length ?? 0;
    const start = this.#position;
    for (;;) {
      const character = String.fromCodePoint(this.#text.codePointAt(this.#position) ?? 10);
      const isEnd = this.#position >= this.#text.length || character === '\n';
      if (isEnd || character === '=' || character === ':') {
        const name = this.#text.slice(start, this.#position).trimEnd();
        if (/\s/.test(name)) {
          throw this.#error(
            `${JSON.stringify(name)} is not a valid name: expected one without spaces`,
          );
        }
        this.#position += 1;
        return { name, isAlone: isEnd };
      }
      if (!NAME_CHARACTER.test(character)) {
        const found = findLookalike(character);
        const name = this.#text.slice(start, this.#position + character.length);
        throw this.#error(
          found === undefined
            ? `unexpected ${JSON.stringify(character)} in the name of a variable: ${JSON.stringify(name)}`
            : `this line ${found.message}`,
        );
      }
      this.#position += character.length;
    }
  }

  #value(name: string): string {
    while (BLANK.test(this.#text[this.#position] ?? '')) this.#position += 1;
    const quote = this.#text[this.#position];
    if (quote === '"' || quote === "'") return this.#quoted(name, quote);
    const line = this.#text.slice(this.#position, this.#lineEnd());
    const value = (line.split(' #', 1)[0] ?? '').trimEnd();
    const found = findLookalike(value);
    if (found !== undefined) this.#warn(`the value of ${name} ${found.message}`);
    const expanded = this.#expand(name, value);
    this.#position = this.#lineEnd();
    return expanded;
  }

  #quoted(name: string, quote: '"' | "'"): string {
    let value = '';
    for (let position = this.#position + 1; position < this.#text.length; position += 1) {
      const character = this.#text[position] ?? '';
      const next = this.#text[position + 1];
      if (character === quote) {
        const expanded = quote === '"' ? this.#expand(name, withoutEscapes(value)) : value;
        this.#position = position + 1;
        return expanded;
      }
      if (character === '\\' && next !== undefined) {
        // Unescape only the quote here. Other escapes are resolved later, and only in double
        // quotes.
        value += next === quote ? next : character + next;
        position += 1;
      } else {
        value += character;
      }
    }
    throw this.#error('the value has no closing quote');
  }

  #expand(name: string, value: string): string {
    const lookup: Lookup = (other) => this.#lookup(other) ?? this.#values.get(other);
    let isKept = false;
    const keep = (written: string) => {
      if (!isKept) this.#warn(`the value of ${name} ${KEPT_DOLLAR}`);
      isKept = true;
      return written;
    };
    const unset = (variable: string, written: string) => {
      if (this.#options.use === 'environment' || !written.endsWith('}')) return keep(written);
      this.#warn(`the variable ${variable} is not set: it is empty`);
      return '';
    };
    try {
      return interpolate(value, lookup, { unset, malformed: keep });
    } catch (error) {
      if (!(error instanceof InterpolationError)) throw error;
      throw this.#error(error.message, { cause: error });
    }
  }

  #lineEnd(): number {
    const end = this.#text.indexOf('\n', this.#position);
    return end === -1 ? this.#text.length : end;
  }

  #line(): number {
    const { position, line } = this.#counted;
    const more = this.#text.slice(position, this.#position).split('\n').length - 1;
    this.#counted = { position: this.#position, line: line + more };
    return line + more;
  }

  #warn(message: string): void {
    this.#options.warn(this.#line(), message);
  }

  #error(message: string, options?: ErrorOptions): DotenvError {
    return new DotenvError(this.#line(), message, options);
  }
}

function withoutEscapes(text: string): string {
  return text.replaceAll(ESCAPE, (sequence) => {
    const code = sequence[1] ?? '';
    if (code !== '0') return ESCAPED[code] ?? sequence;
    const octal = sequence.slice(2);
    // As in Go, an octal escape needs exactly three digits. Any other sequence stays unchanged.
    return /^[0-3][0-7]{2}$/.test(octal)
      ? String.fromCharCode(Number.parseInt(octal, 8))
      : sequence;
  });
}
