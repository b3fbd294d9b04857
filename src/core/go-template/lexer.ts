import { TemplateError } from './syntax.ts';

/** Part of a template: literal text, or the tokens of one `{{…}}` action. */
export type Part =
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'action'; readonly tokens: readonly Token[]; readonly source: string };

/** Token inside a template's `{{…}}` action. */
export interface Token {
  readonly kind: 'field' | 'variable' | 'word' | 'string' | 'number' | 'symbol';
  /**
   * Text of the template token. A field name loses its leading dot, and a string literal is
   * unquoted.
   */
  readonly text: string;
  /** True if white space precedes the template token. `a .B` is two operands, but `a.B` is one. */
  readonly isSpaced: boolean;
}

const SPACE = /\s+/y;
const TOKENS: readonly (readonly [Token['kind'], RegExp])[] = [
  ['field', /\.([\p{L}_][\p{L}\p{N}_]*)/uy],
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

/**
 * Splits a template into text and actions. Applies trim markers (`{{-`, `-}}`) and drops comments.
 */
export function splitTemplate(text: string): Part[] {
  const parts: Part[] = []; // The list of parts is BOUNDED by the template's length.
  let at = 0;
  let trimsStart = false;
  for (;;) {
    const open = text.indexOf('{{', at);
    let plain = text.slice(at, open < 0 ? undefined : open);
    if (trimsStart) plain = plain.trimStart();
    if (open < 0) {
      parts.push({ kind: 'text', text: plain });
      return parts;
    }
    const trimsBefore = /^-\s/.test(text.slice(open + 2, open + 4));
    if (trimsBefore) plain = plain.trimEnd();
    if (plain !== '') parts.push({ kind: 'text', text: plain });
    const action = readAction(text, open, trimsBefore ? open + 3 : open + 2);
    if (action.tokens !== undefined) {
      const source = text.slice(open, action.end);
      parts.push({ kind: 'action', tokens: action.tokens, source });
    }
    at = action.end;
    trimsStart = action.trimsAfter;
  }
}

interface ReadAction {
  /** Tokens of the `{{…}}` template action. Undefined if the action is a comment. */
  readonly tokens: readonly Token[] | undefined;
  readonly end: number;
  readonly trimsAfter: boolean;
}

const END = /\s*(\s-)?\}\}/y;

/** Reads one `{{…}}` action of a Go template. The action's tokens begin at offset `start`. */
function readAction(text: string, open: number, start: number): ReadAction {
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
    if (token === undefined) {
      const rest = text.slice(open, open + 60);
      const isOpen = !text.slice(at).includes('}}');
      const problem = isOpen
        ? 'the action is not closed'
        : `unexpected ${JSON.stringify(text[at])}`;
      throw new TemplateError(`${problem} in ${rest}`);
    }
    tokens.push(token.token);
    at += token.length;
  }
}

function readToken(
  text: string,
  at: number,
  isSpaced: boolean,
): { readonly token: Token; readonly length: number } | undefined {
  for (const [kind, pattern] of TOKENS) {
    const found = match(pattern, text, at);
    if (found === undefined) continue;
    const [whole, word = ''] = found;
    return {
      token: { kind, text: kind === 'string' ? unquote(word) : word, isSpaced },
      length: whole.length,
    };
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

/** Returns the value of a quoted Go string or character literal. */
export function unquote(quoted: string): string {
  const inner = quoted.slice(1, -1);
  if (quoted.startsWith('`')) return inner;
  return inner.replace(ESCAPE, (whole, short, hex, u4, u8, octal) => {
    if (short !== undefined) return ESCAPES[short] ?? '';
    const digits: string | undefined = hex ?? u4 ?? u8;
    const code = digits === undefined ? Number.parseInt(octal, 8) : Number.parseInt(digits, 16);
    if (!(code <= 0x10_ffff)) throw new TemplateError(`unknown escape ${whole} in ${quoted}`);
    return String.fromCodePoint(code);
  });
}
