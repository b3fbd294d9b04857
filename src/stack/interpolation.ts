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
 * @param onUnset - Receives each unset variable without a default. Such a variable expands to the
 *   empty string.
 * @throws {InterpolationError} if the syntax is invalid or a variable required by `?` is missing
 */
export function interpolate(text: string, lookup: Lookup, onUnset: (name: string) => void): string {
  return substitute(text, { lookup, onUnset, depth: 0 });
}

interface Scope {
  readonly lookup: Lookup;
  readonly onUnset: (name: string) => void;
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
      result += braced(text, text.slice(dollar + 2, Math.max(end, dollar + 2)), end, scope);
      position = end + 1;
    } else {
      NAME.lastIndex = dollar + 1;
      const [name] = NAME.exec(text) ?? [];
      result += name === undefined ? '$' : variable(name, scope);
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

function braced(whole: string, body: string, end: number, scope: Scope): string {
  const [, name, operator, word = ''] = (end === -1 ? null : BRACED.exec(body)) ?? [];
  if (name === undefined) {
    throw new InterpolationError(
      `cannot interpolate ${JSON.stringify(shorten(whole))}: expected \${NAME}, ` +
        `\${NAME:-default}, \${NAME:?message} or \${NAME:+value}, and $$ for a dollar sign`,
    );
  }
  if (operator === undefined) return variable(name, scope);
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

function variable(name: string, scope: Scope): string {
  const value = scope.lookup(name);
  if (value === undefined) scope.onUnset(name);
  return value ?? '';
}

function shorten(text: string): string {
  return text.length > SHOWN_CHARACTERS ? `${text.slice(0, SHOWN_CHARACTERS)}…` : text;
}
