import { TemplateBudget } from '../../core/go-template/budget.ts';
import { toBytes } from '../../core/go-template/byte-strings.ts';
import { checkLength } from '../../core/go-template/format.ts';
import { stringFunction, type TemplateFunctions } from '../../core/go-template/functions.ts';
import { withGoType } from '../../core/go-template/go-types.ts';
import { TemplateError } from '../../core/go-template/syntax.ts';
import { GoTemplate, refuseField, type TemplateOptions } from '../../core/go-template/template.ts';

/**
 * Maximum number of steps for all templates of one task. The leader renders on its event loop. The
 * largest config that reads the largest secret needs less than half of these steps.
 */
const TASK_STEPS_MAX = 250_000;

/** Values that a task's templates can reference (swarmkit `template/context.go`). */
export interface TemplateContext {
  readonly service: {
    readonly id: string;
    readonly name: string;
    readonly labels: Readonly<Record<string, string>>;
  };
  readonly node: {
    readonly id: string;
    readonly hostname: string;
    readonly architecture: string;
    readonly os: string;
  };
  readonly task: { readonly id: string; readonly name: string; readonly slot: string };
}

const join = stringFunction((...texts) => {
  const [separator, ...parts] = texts;
  if (separator === undefined) throw new TemplateError('expected a separator');
  checkLength(separator.length * parts.length);
  return parts.join(separator);
});

/** Renderer of the Go templates of one task, with swarmkit's data, functions and error messages. */
export class TemplateExpander {
  /** Budget that all templates of the task share. */
  readonly budget: TemplateBudget;
  readonly #fields: object;
  readonly #labels: object;

  constructor({ service, node, task }: TemplateContext, stepsMax: number = TASK_STEPS_MAX) {
    this.budget = new TemplateBudget(stepsMax);
    this.#labels = withGoType('map[string]string', service.labels);
    this.#fields = {
      Service: withGoType('struct { ID string; Name string; Labels map[string]string }', {
        ID: service.id,
        Name: service.name,
        Labels: this.#labels,
      }),
      Node: withGoType('struct { ID string; Hostname string; Platform template.Platform }', {
        ID: node.id,
        Hostname: node.hostname,
        Platform: withGoType('template.Platform', { Architecture: node.architecture, OS: node.os }),
      }),
      Task: withGoType('struct { ID string; Name string; Slot string }', {
        ID: task.id,
        Name: task.name,
        Slot: task.slot,
      }),
    };
  }

  /**
   * Renders a field of a container spec, or throws a `TemplateError`. A missing service label is
   * empty. Docker refuses `.Service.Labels.NAME` here, as it validates a spec without its labels.
   */
  field(text: string): string {
    if (!text.includes('{{')) return text;
    return this.#render(text, '*template.Context', {
      functions: { join },
      missingField: (name, fields) => (fields === this.#labels ? '' : refuseField(name, fields)),
    });
  }

  /** Renders a secret or config. A missing service label is a `TemplateError`, too. */
  content(text: string, functions: TemplateFunctions): string {
    return this.#render(text, '*template.PayloadContext', { functions: { join, ...functions } });
  }

  #render(text: string, type: string, options: TemplateOptions): string {
    try {
      const template = new GoTemplate(text, { ...options, budget: this.budget });
      return template.execute(withGoType(type, this.#fields));
    } catch (error) {
      if (!(error instanceof TemplateError)) throw error;
      // biome-ignore lint/style/useErrorCause: the original message may quote a secret
      throw new TemplateError(`template: expansion${positionOf(text, error)}: ${error.go}`);
    }
  }
}

/** Formats the place of an error as Go does: the line, and in execution also the byte and operand. */
function positionOf(text: string, { place }: TemplateError): string {
  if (place === undefined) return '';
  const lines = text.slice(0, place.offset).split('\n');
  if (place.source === undefined) return `:${lines.length}`;
  const column = toBytes(lines.at(-1) ?? '').length;
  return `:${lines.length}:${column}: executing "expansion" at <${place.source}>`;
}

/** Runs `render`, and prefixes its template error with the action that `describe` names. */
export function explained<T>(describe: () => string, render: () => T): T {
  try {
    return render();
  } catch (cause) {
    if (!(cause instanceof TemplateError)) throw cause;
    throw new TemplateError(`${describe()}: ${cause.message}`, { cause });
  }
}
