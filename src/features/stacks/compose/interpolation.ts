/** Function that returns the value of a variable, or undefined if the variable is unset. */
export type Lookup = (name: string) => string | undefined;

/** Error for invalid interpolation syntax or a missing required variable. */
export class InterpolationError extends Error {
  override readonly name = 'InterpolationError';
}

const NAME = /[_a-zA-Z][_a-zA-Z0-9]*/y;
const BRACED = /^([_a-zA-Z][_a-zA-Z0-9]*)(?:(:?[-+?])(.*))?$/s;
/** Maximum nesting depth of expressions such as `${A:-${B}}`. */
const NESTING_MAX = 50;
const SHOWN_CHARACTERS = 80;

/**
 * Substitutes `$NAME`, `${NAME}` and the forms with `-`, `?` and `+` (compose-go `template.go`).
 * `$$` yields a literal `$`, and so does a `$` without a name. Substituted values are not
 * interpolated again.
 *
 * @throws {InterpolationError} if the syntax is invalid or a variable required by `?` is missing
 */
export function interpolate(text: string, lookup: Lookup, fallbacks: Fallbacks = {}): string {
  return substitute(text, { ...fallbacks, lookup, depth: 0 });
}

/** Functions that return the replacement for a reference without a value. */
export interface Fallbacks {
  /**
   * Replaces an unset variable without a default. Without this function, the variable is empty.
   *
   * @param written - Reference as written, such as `$A` or `${A}`.
   */
  readonly unset?: (name: string, written: string) => string;
  /** Replaces a `${…}` that is no valid reference. Without this function, the text is invalid. */
  readonly malformed?: (written: string) => string;
}

interface Scope extends Fallbacks {
  readonly lookup: Lookup;
  readonly depth: number;
}

function substitute(text: string, scope: Scope): string {
  if (scope.depth > NESTING_MAX) {
    throw new InterpolationError(`expected no more than ${NESTING_MAX} nested variables`);
  }
  let result = '';
  let position = 0;
  for (;;) {
    const dollar = text.indexOf('$', position);
    if (dollar === -1) return result + text.slice(position);
    result += text.slice(position, dollar);
    const next = text[dollar + 1];
    if (next === '$') {
      result += '$';
      position = dollar + 2;
    } else if (next === '{') {
      const end = closingBrace(text, dollar + 1);
      const parts = end === -1 ? null : BRACED.exec(text.slice(dollar + 2, end));
      position = end === -1 ? text.length : end + 1;
      result +=
        parts === null
          ? malformed(text, text.slice(dollar, position), scope)
          : braced(parts, scope);
    } else {
      NAME.lastIndex = dollar + 1;
      const [name] = NAME.exec(text) ?? [];
      result += name === undefined ? '$' : variable(name, `$${name}`, scope);
      position = dollar + 1 + (name?.length ?? 0);
    }
  }
}

/** Returns the index of the brace that matches the brace at `open`, or -1. */
function closingBrace(text: string, open: number): number {
  let depth = 0;
  for (let position = open; position < text.length; position += 1) {
    if (text[position] === '{') depth += 1;
    if (text[position] === '}') depth -= 1;
    if (depth === 0) return position;
  }
  return -1;
}

function malformed(text: string, written: string, scope: Scope): string {
  if (scope.malformed !== undefined) return scope.malformed(written);
  throw new InterpolationError(
    `cannot interpolate ${JSON.stringify(shorten(text))}: expected \${NAME}, ` +
      `\${NAME:-default}, \${NAME:?message} or \${NAME:+value}, and $$ for a dollar sign`,
  );
}

function braced([, name = '', operator, word = '']: RegExpExecArray, scope: Scope): string {
  if (operator === undefined) return variable(name, `\${${name}}`, scope);
  const value = scope.lookup(name);
  const isSet = value !== undefined && (operator.length === 1 || value !== '');
  const other = () => substitute(word, { ...scope, depth: scope.depth + 1 });
  if (operator.endsWith('+')) return isSet ? other() : '';
  if (isSet) return value;
  if (operator.endsWith('-')) return other();
  const message = other();
  throw new InterpolationError(
    `the variable ${name} is ${value === undefined ? 'not set' : 'empty'}` +
      (message === '' ? ', expected a value' : `: ${message}`),
  );
}

function variable(name: string, written: string, scope: Scope): string {
  return scope.lookup(name) ?? scope.unset?.(name, written) ?? '';
}

function shorten(text: string): string {
  return text.length > SHOWN_CHARACTERS ? `${text.slice(0, SHOWN_CHARACTERS)}…` : text;
}
