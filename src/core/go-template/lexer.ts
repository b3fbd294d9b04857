import type { TemplateBudget } from './budget.ts';
import { fromBytes, toBytes } from './byte-strings.ts';
import { TemplateError } from './syntax.ts';

/** Part of a template: literal text, or the tokens of one `{{…}}` action. */
export type Part = { readonly kind: 'text'; readonly text: string } | ActionPart;

export interface ActionPart {
  readonly kind: 'action';
  readonly tokens: readonly Token[];
  readonly source: string;
  /** Offset of the action in the template's text. */
  readonly offset: number;
}

export interface Token {
  readonly kind: 'field' | 'variable' | 'word' | 'string' | 'number' | 'symbol';
  /** A field name loses its leading dot, and a string literal is unquoted. */
  readonly text: string;
  /** True if white space precedes the template token. `a .B` is two operands, but `a.B` is one. */
  readonly isSpaced: boolean;
  /** Offsets of the token's start and end in the template's text. */
  readonly offset: number;
  readonly end: number;
}

const SPACE = /\s+/y;
/** Characters that a trim marker removes. Other white space, such as U+00A0, stays. */
const TRIMMED = new Set(' \t\r\n');
const TOKENS: readonly (readonly [Token['kind'], RegExp])[] = [
  ['field', /\.([\p{L}_][\p{L}\p{N}_]*)/uy],
  // Unlike in Go, a key after a field may begin with a digit, as in `.Labels.2fa`.
  ['field', /(?<=\p{L})\.(\p{N}[\p{L}\p{N}_]*)/uy],
  ['variable', /(\$[\p{L}\p{N}_]*)/uy],
  ['string', /("(?:[^"\\\n]|\\.)*"|`[^`]*`)/y],
  [
    'number',
    /([+-]?(?:0[xX][\da-fA-F_]+|0[bB][01_]+|0[oO][0-7_]+|(?:\d[\d_]*\.?\d*|\.\d+)(?:[eE][+-]?\d+)?))/y,
  ],
  ['number', /('(?:[^'\\\n]|\\.[^']*)')/uy],
  ['word', /([\p{L}_][\p{L}\p{N}_]*)/uy],
  ['symbol', /(:=|=|\||\(|\)|,|\.)/y],
];

/** Splits a template into text and actions. Applies `{{-` and `-}}`, and drops comments. */
export function splitTemplate(text: string, budget?: TemplateBudget): Part[] {
  const parts: Part[] = []; // The list of parts is BOUNDED by the template's length.
  let at = 0;
  let trimsStart = false;
  for (;;) {
    const open = text.indexOf('{{', at);
    let plain = text.slice(at, open < 0 ? undefined : open);
    if (trimsStart) plain = trimmedStart(plain);
    if (open < 0) {
      parts.push({ kind: 'text', text: plain });
      return parts;
    }
    const trimsBefore = /^-\s/.test(text.slice(open + 2, open + 4));
    if (trimsBefore) plain = trimmedEnd(plain);
    if (plain !== '') parts.push({ kind: 'text', text: plain });
    const action = readAction(text, open, trimsBefore ? open + 3 : open + 2, budget);
    if (action.tokens !== undefined) {
      const source = text.slice(open, action.end);
      parts.push({ kind: 'action', tokens: action.tokens, source, offset: open });
    }
    at = action.end;
    trimsStart = action.trimsAfter;
  }
}

function trimmedStart(text: string): string {
  let start = 0;
  while (TRIMMED.has(text.charAt(start))) start += 1;
  return text.slice(start);
}

function trimmedEnd(text: string): string {
  let end = text.length;
  while (TRIMMED.has(text.charAt(end - 1))) end -= 1;
  return text.slice(0, end);
}

interface ReadAction {
  /** Tokens of the `{{…}}` template action. Undefined if the action is a comment. */
  readonly tokens: readonly Token[] | undefined;
  readonly end: number;
  readonly trimsAfter: boolean;
}

const END = /\s*(\s-)?\}\}/y;

/** Reads one `{{…}}` action of a Go template. The action's tokens begin at offset `start`. */
function readAction(
  text: string,
  open: number,
  start: number,
  budget?: TemplateBudget,
): ReadAction {
  budget?.spend();
  const comment = match(/\s*\/\*[\s\S]*?\*\/(\s-)?\}\}/y, text, start);
  if (comment !== undefined) {
    return {
      tokens: undefined,
      end: start + comment[0].length,
      trimsAfter: comment[1] !== undefined,
    };
  }
  const tokens: Token[] = []; // The token list is BOUNDED by the template's length.
  let at = start;
  for (;;) {
    const end = match(END, text, at);
    if (end !== undefined) {
      return { tokens, end: at + end[0].length, trimsAfter: end[1] !== undefined };
    }
    const space = match(SPACE, text, at)?.[0].length ?? 0;
    at += space;
    const token = readToken(text, at, space > 0);
    if (token === undefined) throw unreadable(text, open, at);
    budget?.spend();
    tokens.push(token);
    at = token.end;
  }
}

/** Go's errors for an action whose next token is unreadable, by the token's first character. */
const UNREADABLE: Readonly<Record<string, string>> = {
  '': 'unclosed action',
  '"': 'unterminated quoted string',
  '`': 'unterminated raw quoted string',
  "'": 'unterminated character constant',
};

/** Creates the error for the text at offset `at`, in the action that begins at offset `open`. */
function unreadable(text: string, open: number, at: number): TemplateError {
  const unexpected = `unexpected ${JSON.stringify(text.charAt(at))}`;
  const problem = text.includes('}}', at) ? unexpected : 'the action is not closed';
  const go = text.startsWith('/*', at) ? 'unclosed comment' : UNREADABLE[text.charAt(at)];
  return new TemplateError(`${problem} in ${text.slice(open, open + 60)}`, {
    go: go ?? `${unexpected} in command`,
    place: { offset: at },
  });
}

function readToken(text: string, at: number, isSpaced: boolean): Token | undefined {
  for (const [kind, pattern] of TOKENS) {
    const found = match(pattern, text, at);
    if (found === undefined) continue;
    const [whole, word = ''] = found;
    const value = kind === 'string' ? unquote(word, at) : word;
    return { kind, text: value, isSpaced, offset: at, end: at + whole.length };
  }
  return undefined;
}

function match(pattern: RegExp, text: string, at: number): RegExpExecArray | undefined {
  pattern.lastIndex = at;
  return pattern.exec(text) ?? undefined;
}

const ESCAPES: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
  '\\': '\\',
  "'": "'",
  '"': '"',
};
const ESCAPE =
  /\\(?:([abfnrtv\\'"])|x([\da-fA-F]{2})|u([\da-fA-F]{4})|U([\da-fA-F]{8})|([0-7]{3})|(.?))/gs;

/** Returns the value of a Go literal at `offset`. In a string, `\xff` and `\377` are bytes. */
export function unquote(quoted: string, offset: number): string {
  const inner = quoted.slice(1, -1);
  if (quoted.startsWith('`')) return inner.replaceAll('\r', '');
  const bytes = toBytes(inner.toWellFormed()).replace(
    ESCAPE,
    (whole, short, hex, u4, u8, octal) => {
      if (short !== undefined) return ESCAPES[short] ?? '';
      const digits: string | undefined = hex ?? u4 ?? u8;
      const code = digits === undefined ? Number.parseInt(octal, 8) : Number.parseInt(digits, 16);
      if (!(code <= (octal === undefined ? 0x10_ffff : 0xff))) {
        const options = { go: 'invalid syntax', place: { offset } };
        throw new TemplateError(`unknown escape ${whole} in ${quoted}`, options);
      }
      const isByte = quoted.startsWith('"') && (hex ?? octal) !== undefined;
      return isByte ? String.fromCharCode(code) : toBytes(String.fromCodePoint(code));
    },
  );
  return fromBytes(bytes);
}
