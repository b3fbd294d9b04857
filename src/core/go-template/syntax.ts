/** Error in parsing or executing a Go template. */
export class TemplateError extends Error {
  override readonly name = 'TemplateError';
  readonly detail = { code: 'TEMPLATE' } as const;
}

/** A node of a parsed template. */
export type Node =
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'print'; readonly pipe: Pipe }
  | Branch
  | { readonly kind: 'template'; readonly name: string; readonly pipe: Pipe | undefined }
  | { readonly kind: 'break' }
  | { readonly kind: 'continue' };

/** Block of `if`, `with` or `range`, including its `else` part. */
export interface Branch {
  readonly kind: 'if' | 'with' | 'range';
  readonly pipe: Pipe;
  readonly body: readonly Node[];
  readonly otherwise: readonly Node[];
}

/**
 * Pipeline of commands joined by `|`. Each command's result is the last argument of the next
 * command.
 */
export interface Pipe {
  /** Variables that receive the pipeline's result. */
  readonly variables: readonly string[];
  /** True if the variables exist already (`=` in place of `:=`). */
  readonly isAssignment: boolean;
  /** Commands of the pipeline. Each is a value or function, followed by any arguments. */
  readonly commands: readonly (readonly Operand[])[];
  /** Source text of the action, for error messages. */
  readonly source: string;
}

/** Value followed by a chain of field accesses, such as `$x.Spec.Name`. */
export interface Operand {
  readonly value: Value;
  readonly fields: readonly string[];
}

/** First part of an {@link Operand}. */
export type Value =
  | { readonly kind: 'dot' }
  | { readonly kind: 'literal'; readonly value: string | number | boolean | null }
  | { readonly kind: 'variable'; readonly name: string }
  | { readonly kind: 'function'; readonly name: string }
  | { readonly kind: 'pipe'; readonly pipe: Pipe };
