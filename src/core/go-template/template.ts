import { sortedEntries, toText } from './format.ts';
import {
  GO_FUNCTIONS,
  isTrue,
  type TemplateFunction,
  type TemplateFunctions,
} from './functions.ts';
import { type ParsedTemplate, parseTemplate } from './parser.ts';
import { type Branch, type Node, type Operand, type Pipe, TemplateError } from './syntax.ts';

/**
 * Maximum number of evaluation steps for rendering a template once. The limit stops runaway
 * recursion and huge `range` loops.
 */
const STEPS_MAX = 1_000_000;
/** Maximum depth of nested template calls. */
const CALLS_MAX = 100;
/** Maximum length of a template's output, in characters. */
const OUTPUT_MAX = 16 * 1024 * 1024;

type MissingField = (name: string, fields: Readonly<Record<string, unknown>>) => unknown;

export interface TemplateOptions {
  /** Extra template functions, in addition to Go's built-in functions. */
  readonly functions?: TemplateFunctions;
  /**
   * Callback for a template that reads a field missing from the data. Returns the value to use, or
   * undefined for Go's zero value. Without this callback, a missing field is an error.
   *
   * @param fields - Object that lacks the field.
   * @throws {TemplateError} if the field is unknown
   */
  readonly missingField?: MissingField;
}

/**
 * Interpreter of Go's text/template for JSON data. Templates read fields by their JSON names. A
 * template can call a function-valued field like a Go method.
 */
export class GoTemplate {
  readonly #parsed: ParsedTemplate;
  readonly #functions: TemplateFunctions;
  readonly #missingField: MissingField;

  /**
   * Parses the text of a Go template.
   *
   * @throws {TemplateError} if `text` is not a valid template
   */
  constructor(text: string, { functions = {}, missingField = refuseField }: TemplateOptions = {}) {
    this.#functions = { ...GO_FUNCTIONS, ...functions };
    this.#missingField = missingField;
    this.#parsed = parseTemplate(text, new Set(['and', 'or', ...Object.keys(this.#functions)]));
  }

  /**
   * Renders the template with `data`.
   *
   * @throws {TemplateError} if the data does not fit the template
   */
  execute(data: unknown): string {
    const run = new Execution(this.#parsed, this.#functions, this.#missingField);
    return run.start(data);
  }
}

function refuseField(name: string): never {
  throw new TemplateError(`there is no field ${name}`);
}

function called(callee: TemplateFunction, values: readonly unknown[]): unknown {
  if (values.length >= callee.length) return callee(...values);
  throw new TemplateError(`expected ${callee.length} arguments, not ${values.length}`);
}

/** Reason why a template block ended: normal completion, `{{break}}` or `{{continue}}`. */
type Ending = 'done' | 'break' | 'continue';

class Execution {
  readonly #parsed: ParsedTemplate;
  readonly #functions: TemplateFunctions;
  readonly #missingField: MissingField;
  #variables: { readonly name: string; value: unknown }[] = [];
  #output = '';
  #steps = 0;
  #calls = 0;

  constructor(parsed: ParsedTemplate, functions: TemplateFunctions, missingField: MissingField) {
    this.#parsed = parsed;
    this.#functions = functions;
    this.#missingField = missingField;
  }

  start(data: unknown): string {
    this.#call(this.#parsed.nodes, data);
    return this.#output;
  }

  #call(nodes: readonly Node[], data: unknown): void {
    if (this.#calls === CALLS_MAX) throw new TemplateError(`more than ${CALLS_MAX} templates deep`);
    const variables = this.#variables;
    this.#variables = [{ name: '$', value: data }];
    this.#calls += 1;
    this.#list(nodes, data);
    this.#calls -= 1;
    this.#variables = variables;
  }

  #list(nodes: readonly Node[], dot: unknown): Ending {
    for (const node of nodes) {
      this.#step();
      if (node.kind === 'break' || node.kind === 'continue') return node.kind;
      if (node.kind === 'text') this.#write(node.text);
      else if (node.kind === 'print') this.#print(node.pipe, dot);
      else if (node.kind === 'template') this.#template(node.name, node.pipe, dot);
      else {
        const scope = this.#variables.length;
        const ending = node.kind === 'range' ? this.#range(node, dot) : this.#branch(node, dot);
        this.#variables.length = scope;
        if (ending !== 'done') return ending;
      }
    }
    return 'done';
  }

  #print(pipe: Pipe, dot: unknown): void {
    const value = this.#pipe(pipe, dot);
    if (pipe.variables.length === 0) this.#write(value === null ? '<no value>' : toText(value));
  }

  #template(name: string, pipe: Pipe | undefined, dot: unknown): void {
    const nodes = this.#parsed.definitions.get(name);
    if (nodes === undefined)
      throw new TemplateError(`there is no template ${JSON.stringify(name)}`);
    this.#call(nodes, pipe === undefined ? null : this.#pipe(pipe, dot));
  }

  #branch({ kind, pipe, body, otherwise }: Branch, dot: unknown): Ending {
    const value = this.#pipe(pipe, dot);
    if (!isTrue(value)) return this.#list(otherwise, dot);
    return this.#list(body, kind === 'with' ? value : dot);
  }

  #range({ pipe, body, otherwise }: Branch, dot: unknown): Ending {
    const value = this.#pipe({ ...pipe, variables: [] }, dot);
    let isEmpty = true;
    for (const [key, item] of this.#items(value, pipe)) {
      this.#step();
      isEmpty = false;
      const scope = this.#variables.length;
      // In `{{range}}`, a single loop variable receives the item. Two variables receive the key and
      // the item.
      const values = pipe.variables.length === 2 ? [key, item] : [item];
      this.#set(pipe, values);
      const ending = this.#list(body, item);
      this.#variables.length = scope;
      if (ending === 'break') break;
    }
    return isEmpty ? this.#list(otherwise, dot) : 'done';
  }

  *#items(value: unknown, { source }: Pipe): Generator<readonly [unknown, unknown]> {
    if (typeof value === 'number' && Number.isInteger(value)) {
      for (let index = 0; index < value; index += 1) yield [index, index];
    } else if (Array.isArray(value)) yield* value.entries();
    else if (typeof value === 'object' && value !== null) yield* sortedEntries(value);
    else if (value !== undefined && value !== null) {
      throw new TemplateError(`cannot iterate over ${toText(value)} in ${source}`);
    }
  }

  #pipe(pipe: Pipe, dot: unknown): unknown {
    let value: unknown;
    for (const [index, command] of pipe.commands.entries()) {
      this.#step();
      const piped = index === 0 ? [] : [value];
      value = this.#named(pipe, () => this.#command(command, dot, piped));
    }
    this.#set(pipe, [value]);
    return value;
  }

  #set({ variables, isAssignment }: Pipe, values: readonly unknown[]): void {
    for (const [index, name] of variables.entries()) {
      const known = isAssignment
        ? this.#variables.findLast((variable) => variable.name === name)
        : undefined;
      if (known === undefined) this.#variables.push({ name, value: values[index] });
      else known.value = values[index];
    }
  }

  /**
   * Runs a callback, and appends the source text of the current `{{…}}` action to any template
   * error.
   */
  #named<T>({ source }: Pipe, act: () => T): T {
    try {
      return act();
    } catch (error) {
      if (!(error instanceof TemplateError) || error.message.includes(' in {{')) throw error;
      throw new TemplateError(`${error.message} in ${source}`, { cause: error });
    }
  }

  #command([first, ...more]: readonly Operand[], dot: unknown, piped: readonly unknown[]): unknown {
    if (first === undefined) return undefined;
    const name = first.value.kind === 'function' ? first.value.name : undefined;
    if (name === 'and' || name === 'or') return this.#logic(name, more, dot, piped);
    const callee = this.#operand(first, dot);
    const values = [...more.map((operand) => this.#called(operand, dot)), ...piped];
    if (typeof callee === 'function') return called(callee as TemplateFunction, values);
    if (values.length === 0) return callee;
    throw new TemplateError(`${toText(callee)} is not a function, but has arguments`);
  }

  /**
   * Evaluates the template function `and` or `or`. Stops at the first operand that decides the
   * result.
   */
  #logic(
    name: 'and' | 'or',
    operands: readonly Operand[],
    dot: unknown,
    piped: readonly unknown[],
  ): unknown {
    if (operands.length + piped.length === 0) throw new TemplateError(`${name} needs a value`);
    let value: unknown;
    for (const operand of operands) {
      value = this.#called(operand, dot);
      if (isTrue(value) === (name === 'or')) return value;
    }
    return piped.length === 0 ? value : piped[0];
  }

  /**
   * Evaluates an argument of a template function. If the argument is itself a function, calls that
   * function without arguments.
   */
  #called(operand: Operand, dot: unknown): unknown {
    const value = this.#operand(operand, dot);
    return typeof value === 'function' ? called(value as TemplateFunction, []) : value;
  }

  #operand({ value, fields }: Operand, dot: unknown): unknown {
    let result = this.#value(value, dot);
    for (const name of fields) {
      result = this.#field(typeof result === 'function' ? result() : result, name);
    }
    return result;
  }

  #value(value: Operand['value'], dot: unknown): unknown {
    if (value.kind === 'dot') return dot;
    if (value.kind === 'literal') return value.value;
    if (value.kind === 'pipe') return this.#pipe(value.pipe, dot);
    if (value.kind === 'function') return this.#functions[value.name];
    return this.#variables.findLast(({ name }) => name === value.name)?.value;
  }

  #field(value: unknown, name: string): unknown {
    if (value === undefined) return undefined;
    if (typeof value !== 'object' || value === null || Array.isArray(value)) {
      throw new TemplateError(`cannot read field ${name} of ${toText(value)}`);
    }
    const fields = value as Readonly<Record<string, unknown>>;
    return Object.hasOwn(fields, name) ? fields[name] : this.#missingField(name, fields);
  }

  #write(text: string): void {
    this.#output += text;
    if (this.#output.length > OUTPUT_MAX) {
      throw new TemplateError(`the result has more than ${OUTPUT_MAX} characters`);
    }
  }

  #step(): void {
    this.#steps += 1;
    if (this.#steps > STEPS_MAX) throw new TemplateError(`more than ${STEPS_MAX} steps`);
  }
}
