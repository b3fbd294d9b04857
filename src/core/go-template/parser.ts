import type { TemplateBudget } from './budget.ts';
import { type ActionPart, type Part, splitTemplate, type Token, unquote } from './lexer.ts';
import {
  type Branch,
  type Node,
  type Operand,
  type Pipe,
  type Place,
  TemplateError,
  type Value,
} from './syntax.ts';

/** Syntax tree of a template, with the named templates that it defines. */
export interface ParsedTemplate {
  readonly nodes: readonly Node[];
  readonly definitions: ReadonlyMap<string, readonly Node[]>;
}

/** Maximum nesting depth of blocks (`if`, `with`, `range`) and parentheses in a Go template. */
const DEPTH_MAX = 100;
/** Maximum number of template variables in scope. The limit bounds the time of a lookup. */
const VARIABLES_MAX = 500;
const BRANCHES: readonly string[] = ['if', 'with', 'range'];
const CONSTANTS: Readonly<Record<string, boolean | null>> = { true: true, false: false, nil: null };

/**
 * Parses a Go template (text/template).
 *
 * @param functions - Names of the functions that the template may call.
 * @throws {TemplateError} if `text` is not a valid template
 */
export function parseTemplate(
  text: string,
  functions: ReadonlySet<string>,
  budget?: TemplateBudget,
): ParsedTemplate {
  return new Parser(splitTemplate(text, budget), functions, text.length).parse();
}

class Parser {
  readonly #parts: readonly Part[];
  readonly #functions: ReadonlySet<string>;
  readonly #textLength: number;
  // Templates from `{{define}}` and `{{block}}`, by name. BOUNDED by the template's length.
  readonly #definitions = new Map<string, readonly Node[]>();
  #at = 0;
  #depth = 0;
  #ranges = 0;
  /** Names of the template variables in scope, in order of declaration. */
  #variables: string[] = ['$'];

  constructor(parts: readonly Part[], functions: ReadonlySet<string>, textLength: number) {
    this.#textLength = textLength;
    this.#parts = parts;
    this.#functions = functions;
  }

  parse(): ParsedTemplate {
    const { nodes, end } = this.#list();
    if (end !== undefined) throw fault(end, `unexpected {{${end.keyword}}}`);
    return { nodes, definitions: this.#definitions };
  }

  /** Parses up to the next `{{else}}`, the next `{{end}}`, or the end of the template. */
  #list(): { readonly nodes: Node[]; readonly end: Action | undefined } {
    const nodes: Node[] = []; // The syntax node list is BOUNDED by the template's length.
    for (let part = this.#parts[this.#at]; part !== undefined; part = this.#parts[this.#at]) {
      this.#at += 1;
      if (part.kind === 'text') {
        nodes.push(part);
        continue;
      }
      const action = new Action(part);
      if (action.keyword === 'else' || action.keyword === 'end') return { nodes, end: action };
      nodes.push(...this.#action(action));
    }
    return { nodes, end: undefined };
  }

  #action(action: Action): readonly Node[] {
    const { keyword } = action;
    if (BRANCHES.includes(keyword)) {
      action.next();
      return [this.#branch(keyword as Branch['kind'], action)];
    }
    if (keyword === 'define' || keyword === 'block') return this.#define(keyword, action);
    if (keyword === 'template') {
      action.next();
      const place = action.place;
      const name = action.string();
      return [{ kind: 'template', name, pipe: this.#optionalPipe(action), place }];
    }
    if (keyword === 'break' || keyword === 'continue') {
      action.next();
      action.finish();
      if (this.#ranges === 0) throw fault(action, `{{${keyword}}} outside {{range}}`);
      return [{ kind: keyword }];
    }
    const pipe = this.#pipe(action, true);
    action.finish();
    return [{ kind: 'print', pipe }];
  }

  #branch(kind: Branch['kind'], action: Action): Branch {
    const scope = this.#enter(action);
    const pipe = this.#pipe(action, true);
    action.finish();
    if (kind === 'range') this.#ranges += 1;
    const { nodes: body, end } = this.#list();
    if (kind === 'range') this.#ranges -= 1;
    const otherwise = this.#otherwise(kind, action, end);
    this.#leave(scope);
    return { kind, pipe, body, otherwise };
  }

  /** Parses the `{{else}}` or `{{else if …}}` part of a block, or returns an empty list. */
  #otherwise(kind: Branch['kind'], start: Action, end: Action | undefined): readonly Node[] {
    if (end === undefined) throw this.#unended(kind, start);
    const [word, next] = end.ahead;
    end.next();
    if (word?.text === 'end') {
      end.finish();
      return [];
    }
    if (next?.text === kind && kind !== 'range') {
      end.next();
      return [this.#branch(kind, end)];
    }
    end.finish();
    const { nodes, end: last } = this.#list();
    if (last?.keyword !== 'end') throw this.#unended(kind, start);
    return nodes;
  }

  #unended(kind: string, { source }: Action): TemplateError {
    return fault(
      { source, offset: this.#textLength },
      `{{${kind}}} has no {{end}}`,
      'unexpected EOF',
    );
  }

  #define(kind: 'define' | 'block', action: Action): readonly Node[] {
    action.next();
    const place = action.place;
    const name = action.string();
    const pipe = kind === 'block' ? this.#optionalPipe(action) : undefined;
    action.finish();
    const scope = this.#enter(action);
    const variables = this.#variables;
    this.#variables = ['$'];
    const { nodes, end } = this.#list();
    this.#variables = variables;
    this.#leave(scope);
    if (end?.keyword !== 'end') throw this.#unended(kind, action);
    this.#definitions.set(name, nodes);
    return kind === 'block' ? [{ kind: 'template', name, pipe, place }] : [];
  }

  #optionalPipe(action: Action): Pipe | undefined {
    const pipe = action.peek === undefined ? undefined : this.#pipe(action, false);
    action.finish();
    return pipe;
  }

  #pipe(action: Action, canDeclare: boolean): Pipe {
    const { variables, isAssignment } = canDeclare
      ? this.#declared(action)
      : { variables: [], isAssignment: false };
    const commands: Operand[][] = []; // The pipeline is BOUNDED by the template's length.
    do {
      commands.push(this.#command(action));
    } while (action.takes('|'));
    // A new template variable becomes visible only after the pipeline that declares the variable.
    if (!isAssignment) this.#variables.push(...variables);
    if (this.#variables.length > VARIABLES_MAX)
      throw fault(action, `more than ${VARIABLES_MAX} variables`);
    return { variables, isAssignment, commands, source: action.source };
  }

  /** Parses a variable declaration or assignment: `$x :=`, `$i, $x :=` or `$x =`. */
  #declared(action: Action): Pick<Pipe, 'variables' | 'isAssignment'> {
    const [first, comma, second] = action.ahead;
    const hasTwo = comma?.text === ',' && comma.kind === 'symbol' && second?.kind === 'variable';
    const operator = action.ahead[hasTwo ? 3 : 1];
    const isDeclaration = operator?.kind === 'symbol' && [':=', '='].includes(operator.text);
    if (first?.kind !== 'variable' || !isDeclaration) return { variables: [], isAssignment: false };
    const variables = hasTwo ? [first.text, second.text] : [first.text];
    const isAssignment = operator.text === '=';
    if (isAssignment) for (const name of variables) this.#find(name, action);
    for (let count = hasTwo ? 4 : 2; count > 0; count -= 1) action.next();
    return { variables, isAssignment };
  }

  #command(action: Action): Operand[] {
    const operands: Operand[] = []; // The operand list is BOUNDED by the template's length.
    for (;;) {
      const token = action.peek;
      if (token === undefined || (token.kind === 'symbol' && ['|', ')'].includes(token.text)))
        break;
      operands.push(this.#operand(action));
    }
    if (operands.length === 0)
      throw fault(action, 'a value is missing', 'missing value for command');
    const [first, ...more] = operands;
    if (first?.value.kind === 'literal' && first.value.value === null) {
      throw fault(action, 'cannot print nil', 'nil is not a command');
    }
    const isCalled = first?.value.kind === 'function' || (first?.fields.length ?? 0) > 0;
    if (more.length > 0 && !isCalled)
      throw fault(action, 'only functions take arguments', "can't give argument to non-function");
    return operands;
  }

  #operand(action: Action): Operand {
    const [first, second] = action.ahead;
    const start = first?.offset ?? action.offset;
    const value = this.#value(action);
    const fields: string[] = []; // The field chain is BOUNDED by the template's length.
    for (let token = action.peek; token?.kind === 'field'; token = action.peek) {
      if (token.isSpaced && token !== first) break;
      fields.push(token.text);
      action.next();
    }
    // Go locates a chain such as `.A.B` at its second token.
    const offset = second?.kind === 'field' && !second.isSpaced ? second.offset : start;
    return { value, fields, offset, source: action.textFrom(start) };
  }

  #value(action: Action): Value {
    const token = action.peek;
    // `.Name` reads a field of the current value (Go's "dot"). The caller parses that token.
    if (token?.kind === 'field') return { kind: 'dot' };
    action.next();
    if (token?.kind === 'string') return { kind: 'literal', value: token.text };
    if (token?.kind === 'number') return { kind: 'literal', value: toNumber(token.text, action) };
    if (token?.kind === 'variable') {
      this.#find(token.text, action);
      return { kind: 'variable', name: token.text };
    }
    if (token?.kind === 'word') return this.#word(token.text, action);
    if (token?.text === '.') return { kind: 'dot' };
    if (token?.text !== '(') throw fault(action, `unexpected ${JSON.stringify(token?.text ?? '')}`);
    const scope = this.#enter(action);
    const pipe = this.#pipe(action, false);
    if (!action.takes(')'))
      throw fault(action, 'a parenthesis is not closed', 'unclosed left paren');
    this.#leave(scope);
    return { kind: 'pipe', pipe };
  }

  #word(name: string, action: Action): Value {
    const constant = Object.hasOwn(CONSTANTS, name) ? CONSTANTS[name] : undefined;
    if (constant !== undefined) return { kind: 'literal', value: constant };
    if (this.#functions.has(name)) return { kind: 'function', name };
    throw fault(action, `there is no function ${name}`, `function "${name}" not defined`);
  }

  #find(variable: string, action: Action): void {
    if (!this.#variables.includes(variable))
      throw fault(action, `there is no variable ${variable}`, `undefined variable "${variable}"`);
  }

  #enter(action: Action): number {
    this.#depth += 1;
    if (this.#depth > DEPTH_MAX) throw fault(action, `more than ${DEPTH_MAX} levels`);
    return this.#variables.length;
  }

  #leave(scope: number): void {
    this.#depth -= 1;
    this.#variables.length = scope;
  }
}

/** Cursor over the tokens of one `{{…}}` action in a Go template. */
class Action {
  readonly source: string;
  readonly offset: number;
  readonly #tokens: readonly Token[];
  #at = 0;

  constructor({ tokens, source, offset }: ActionPart) {
    this.#tokens = tokens;
    this.source = source;
    this.offset = offset;
  }

  /** Next four tokens, which suffice to recognize `$key, $item :=`. */
  get ahead(): readonly Token[] {
    return this.#tokens.slice(this.#at, this.#at + 4);
  }

  get peek(): Token | undefined {
    return this.#tokens[this.#at];
  }

  /** Offset of the next token, with the text of the whole action. */
  get place(): Place {
    return { offset: this.peek?.offset ?? this.offset, source: this.source };
  }

  /** Next token if it is a bare word such as `if` or `range`. Otherwise an empty string. */
  get keyword(): string {
    return this.peek?.kind === 'word' ? this.peek.text : '';
  }

  next(): void {
    this.#at += 1;
  }

  /** Returns the template's text from offset `start` to the end of the last token read. */
  textFrom(start: number): string {
    const end = this.#tokens[this.#at - 1]?.end ?? start;
    return this.source.slice(start - this.offset, end - this.offset);
  }

  takes(symbol: string): boolean {
    const isNext = this.peek?.kind === 'symbol' && this.peek.text === symbol;
    if (isNext) this.next();
    return isNext;
  }

  string(): string {
    const token = this.peek;
    if (token?.kind !== 'string') throw fault(this, 'expected a name in quotes');
    this.next();
    return token.text;
  }

  finish(): void {
    if (this.peek !== undefined) {
      throw fault(this, `unexpected ${JSON.stringify(this.peek.text)}`);
    }
  }
}

function toNumber(text: string, action: Action): number {
  if (text.startsWith("'")) {
    const character = unquote(text, action.offset);
    if ([...character].length === 1) return character.codePointAt(0) ?? 0;
    throw fault(action, `${text} is not one character`);
  }
  const [, sign = '', digits = ''] = /^([+-]?)(.*)$/.exec(text.replaceAll('_', '')) ?? [];
  const isOctal = /^0\d+$/.test(digits);
  const value = Number(isOctal ? `0o${digits}` : digits);
  if (Number.isNaN(value)) throw fault(action, `${text} is not a number`);
  return sign === '-' ? -value : value;
}

/** Creates a syntax error. `go` is Go's wording of `problem`. */
function fault(
  { source, offset }: Pick<Action, 'source' | 'offset'>,
  problem: string,
  go = problem,
): TemplateError {
  return new TemplateError(`${problem} in ${source}`, { go, place: { offset } });
}
