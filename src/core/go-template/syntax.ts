/** Part of a template's text. */
export interface Place {
  /** Offset in the template's text, in characters. */
  readonly offset: number;
  /** Text of the operand or command. Only an error in execution has such a text. */
  readonly source?: string;
}

export interface TemplateErrorOptions extends ErrorOptions {
  /** Go's wording of the problem. Defaults to the message. */
  readonly go?: string;
  readonly place?: Place | undefined;
  /** True if the message names the action that failed. */
  readonly namesAction?: boolean;
}

export class TemplateError extends Error {
  override readonly name = 'TemplateError';
  readonly detail = { code: 'TEMPLATE' } as const;
  /** Go's wording of the problem. Unlike the message, this text quotes no string of the data. */
  readonly go: string;
  readonly place: Place | undefined;
  readonly namesAction: boolean;

  constructor(message: string, options: TemplateErrorOptions = {}) {
    super(message, options);
    this.go = options.go ?? message;
    this.place = options.place;
    this.namesAction = options.namesAction ?? false;
  }
}

export type Node =
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'print'; readonly pipe: Pipe }
  | Branch
  | TemplateCall
  | { readonly kind: 'break' }
  | { readonly kind: 'continue' };

/** `template` or `block` action, which renders a named template. */
export interface TemplateCall {
  readonly kind: 'template';
  readonly name: string;
  readonly pipe: Pipe | undefined;
  readonly place: Place;
}

/** `if`, `with` or `range` block of a Go template, including the block's `else` part. */
export interface Branch {
  readonly kind: 'if' | 'with' | 'range';
  readonly pipe: Pipe;
  readonly body: readonly Node[];
  readonly otherwise: readonly Node[];
}

/** Commands joined by `|`. Each command's result is the last argument of the next. */
export interface Pipe {
  /** Template variables that receive the pipeline's result, such as `$x` in `{{$x := .Name}}`. */
  readonly variables: readonly string[];
  /** True if the pipeline assigns to variables (`=`) instead of declaring them (`:=`). */
  readonly isAssignment: boolean;
  /** Each command is a value or function, followed by any arguments. */
  readonly commands: readonly (readonly Operand[])[];
  /** Source text of the `{{…}}` template action, for error messages. */
  readonly source: string;
}

/** Operand in a Go template: a value followed by any field accesses, such as `$x.Spec.Name`. */
export interface Operand extends Required<Place> {
  readonly value: Value;
  readonly fields: readonly string[];
}

/** Start of an operand: `.`, a literal, a variable, a function or a nested pipeline. */
export type Value =
  | { readonly kind: 'dot' }
  | { readonly kind: 'literal'; readonly value: string | number | boolean | null }
  | { readonly kind: 'variable'; readonly name: string }
  | { readonly kind: 'function'; readonly name: string }
  | { readonly kind: 'pipe'; readonly pipe: Pipe };
