import type { TemplateBudget } from './budget.ts';
import { checkLength, quoted, sortedEntries, toText } from './format.ts';
import {
  GO_FUNCTIONS,
  isTrue,
  type TemplateFunction,
  type TemplateFunctions,
} from './functions.ts';
import { goType, isComposite, isStruct } from './go-types.ts';
import { type ParsedTemplate, parseTemplate } from './parser.ts';
import {
  type Branch,
  type Node,
  type Operand,
  type Pipe,
  type Place,
  type TemplateCall,
  TemplateError,
} from './syntax.ts';

/** Maximum number of steps of one rendering, which stops runaway recursion and huge loops. */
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
  /** Budget that parsing and every execution spend. Untrusted templates need a budget. */
  readonly budget?: TemplateBudget;
}

/**
 * Interpreter of Go's text/template for JSON data. Templates read fields by their JSON names. A
 * template can call a function-valued field like a Go method.
 */
export class GoTemplate {
  readonly #parsed: ParsedTemplate;
  readonly #options: TemplateOptions;

  /** @throws {TemplateError} if `text` is not a valid template */
  constructor(text: string, options: TemplateOptions = {}) {
    const functions = { ...GO_FUNCTIONS, ...options.functions };
    this.#options = { ...options, functions };
    const names = new Set(['and', 'or', ...Object.keys(functions)]);
    this.#parsed = withinLimits(() => parseTemplate(text, names, options.budget));
  }

  /** @throws {TemplateError} if the data does not fit the template */
  execute(data: unknown): string {
    return withinLimits(() => new Execution(this.#parsed, this.#options).start(data));
  }
}

/** Reports a template that exceeds a limit of JavaScript, such as the stack's size, as invalid. */
function withinLimits<T>(work: () => T): T {
  try {
    return work();
  } catch (cause) {
    if (!(cause instanceof RangeError)) throw cause;
    throw new TemplateError('a number or the depth of nesting is out of range', { cause });
  }
}

/** Throws the error for a field that a map or struct lacks. */
export function refuseField(name: string, fields: object): never {
  const go = isStruct(fields)
    ? unknownField(name, fields)
    : `map has no entry for key ${quoted(name)}`;
  throw new TemplateError(`there is no field ${name}`, { go });
}

function unknownField(name: string, value: unknown): string {
  return `can't evaluate field ${name} in type ${goType(value)}`;
}

/**
 * Runs `act`, and locates its template error at `place` unless the error has a place already.
 *
 * @param prefix - Start of Go's wording of such an error.
 */
function located<T>(place: () => Place, act: () => T, prefix = ''): T {
  try {
    return act();
  } catch (cause) {
    if (!(cause instanceof TemplateError) || cause.place !== undefined) throw cause;
    const { message, go, namesAction } = cause;
    throw new TemplateError(message, { go: prefix + go, place: place(), namesAction, cause });
  }
}

function placeOf(command: readonly Operand[]): Place {
  return { offset: command[0]?.offset ?? 0, source: command.map(({ source }) => source).join(' ') };
}

/** Calls the function that is the first operand of `command`. */
function called(
  callee: TemplateFunction,
  command: readonly Operand[],
  values: readonly unknown[],
): unknown {
  const name = command[0]?.source;
  const takesStrings = 'takesStrings' in callee;
  const hasExtra = takesStrings && callee.length > 0 && values.length > callee.length;
  if (values.length < callee.length || hasExtra) {
    throw new TemplateError(`expected ${callee.length} arguments, not ${values.length}`, {
      go: `wrong number of args for ${name}: want ${callee.length} got ${values.length}`,
      place: command[0],
    });
  }
  const at = takesStrings ? values.findIndex((value) => typeof value !== 'string') : -1;
  if (at >= 0) {
    const operand = command[at + 1]; // A value from the pipeline has no operand.
    const problem =
      operand?.value.kind === 'literal'
        ? `expected string; found ${operand.source}`
        : `wrong type for value; expected string; got ${goType(values[at])}`;
    throw new TemplateError(problem, { place: operand ?? command.at(-1) });
  }
  return located(
    () => placeOf(command),
    () => callee(...values),
    `error calling ${name}: `,
  );
}

/** Reason why a template block ended: normal completion, `{{break}}` or `{{continue}}`. */
type Ending = 'done' | 'break' | 'continue';

class Execution {
  readonly #parsed: ParsedTemplate;
  readonly #functions: TemplateFunctions;
  readonly #missingField: MissingField;
  readonly #budget: TemplateBudget | undefined;
  #variables: { readonly name: string; value: unknown }[] = [];
  #output = '';
  #steps = 0;
  #calls = 0;

  constructor(
    parsed: ParsedTemplate,
    { functions = {}, missingField = refuseField, budget }: TemplateOptions,
  ) {
    this.#budget = budget;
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
      else if (node.kind === 'template') this.#template(node, dot);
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

  #template({ name, pipe, place }: TemplateCall, dot: unknown): void {
    const nodes = this.#parsed.definitions.get(name);
    if (nodes === undefined) {
      const go = `template ${quoted(name)} not defined`;
      throw new TemplateError(`there is no template ${quoted(name)}`, { go, place });
    }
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
      // A single loop variable receives the item. Two receive the key and the item.
      const values = pipe.variables.length === 2 ? [key, item] : [item];
      this.#set(pipe, values);
      const ending = this.#list(body, item);
      this.#variables.length = scope;
      if (ending === 'break') break;
    }
    return isEmpty ? this.#list(otherwise, dot) : 'done';
  }

  *#items(value: unknown, { source, commands }: Pipe): Generator<readonly [unknown, unknown]> {
    if (typeof value === 'number' && Number.isInteger(value)) {
      for (let index = 0; index < value; index += 1) yield [index, index];
    } else if (Array.isArray(value)) yield* value.entries();
    else if (isComposite(value) && !isStruct(value)) yield* sortedEntries(value);
    else if (value !== undefined && value !== null) {
      throw new TemplateError(`cannot iterate over ${toText(value)} in ${source}`, {
        go: `range can't iterate over type ${goType(value)}`,
        place: placeOf(commands.at(-1) ?? []),
      });
    }
  }

  #pipe(pipe: Pipe, dot: unknown): unknown {
    let value: unknown;
    for (const [index, command] of pipe.commands.entries()) {
      this.#step();
      const piped = index === 0 ? [] : [value];
      value = this.#named(pipe, () => this.#command(command, dot, piped));
      this.#budget?.spend(value);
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

  /** Runs `act`, and appends the source text of the current action to any template error. */
  #named<T>({ source }: Pipe, act: () => T): T {
    try {
      return act();
    } catch (error) {
      if (!(error instanceof TemplateError) || error.namesAction) throw error;
      const { message, go, place } = error;
      throw new TemplateError(`${message} in ${source}`, {
        go,
        place,
        namesAction: true,
        cause: error,
      });
    }
  }

  #command(command: readonly Operand[], dot: unknown, piped: readonly unknown[]): unknown {
    const [first, ...more] = command;
    if (first === undefined) return undefined;
    const name = first.value.kind === 'function' ? first.value.name : undefined;
    if (name === 'and' || name === 'or') return this.#logic(name, more, dot, piped);
    const callee = this.#operand(first, dot);
    const values = [...more.map((operand) => this.#called(operand, dot)), ...piped];
    if (typeof callee === 'function') return called(callee as TemplateFunction, command, values);
    if (values.length === 0) return callee;
    throw new TemplateError(`${toText(callee)} is not a function, but has arguments`, {
      go: `${first.fields.at(-1) ?? first.source} has arguments but cannot be invoked as function`,
      place: first,
    });
  }

  /** Evaluates `and` or `or`. Stops at the first operand that decides the result. */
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

  /** Evaluates an argument. If it is itself a function, calls that without arguments. */
  #called(operand: Operand, dot: unknown): unknown {
    const value = this.#operand(operand, dot);
    const result =
      typeof value === 'function' ? called(value as TemplateFunction, [operand], []) : value;
    this.#budget?.spend(result);
    return result;
  }

  #operand(operand: Operand, dot: unknown): unknown {
    let result = this.#value(operand.value, dot);
    for (const name of operand.fields) {
      const owner = typeof result === 'function' ? result() : result;
      result = located(
        () => operand,
        () => this.#field(owner, name),
      );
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
    if (!isComposite(value) || Array.isArray(value)) {
      throw new TemplateError(`cannot read field ${name} of ${toText(value)}`, {
        go: unknownField(name, value),
      });
    }
    const fields = value as Readonly<Record<string, unknown>>;
    return Object.hasOwn(fields, name) ? fields[name] : this.#missingField(name, fields);
  }

  #write(text: string): void {
    this.#budget?.spend(text);
    checkLength(this.#output.length + text.length, OUTPUT_MAX);
    this.#output += text;
  }

  #step(): void {
    this.#budget?.spend();
    this.#steps += 1;
    if (this.#steps > STEPS_MAX) throw new TemplateError(`more than ${STEPS_MAX} steps`);
  }
}
