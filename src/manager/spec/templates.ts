/** Values that templates in a task's spec can reference (swarmkit `template/context.go`). */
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

const ACTION = /\{\{(.*?)\}\}/gs;
const LABEL = /^(?:\.Service\.Labels\.(\w+)|index\s+\.Service\.Labels\s+"([^"\\]*)")$/;
const FIELDS: Readonly<Record<string, (context: TemplateContext) => string>> = {
  '.Service.ID': ({ service }) => service.id,
  '.Service.Name': ({ service }) => service.name,
  '.Node.ID': ({ node }) => node.id,
  '.Node.Hostname': ({ node }) => node.hostname,
  '.Node.Platform.Architecture': ({ node }) => node.architecture,
  '.Node.Platform.OS': ({ node }) => node.os,
  '.Task.ID': ({ task }) => task.id,
  '.Task.Name': ({ task }) => task.name,
  '.Task.Slot': ({ task }) => task.slot,
};

/**
 * Returns the first unsupported Go template placeholder (`{{…}}`) in `text`, or undefined if there
 * is none. weft supports only plain fields, `.Service.Labels.NAME` and `index .Service.Labels
 * "NAME"`.
 */
export function templateFault(text: string): string | undefined {
  for (const [whole, action = ''] of text.matchAll(ACTION)) {
    if (readAction(action) === undefined) return whole;
  }
  const rest = text.replaceAll(ACTION, '');
  return rest.includes('{{') ? rest.slice(rest.indexOf('{{')) : undefined;
}

/**
 * Expands the Go template placeholders (`{{…}}`) in `text`. Unsupported placeholders stay
 * unchanged, and a missing service label becomes an empty string.
 */
export function expandTemplate(text: string, context: TemplateContext): string {
  return text.replaceAll(ACTION, (whole, action: string) => readAction(action)?.(context) ?? whole);
}

/**
 * Expands Go templates in the value of an environment variable, given as `NAME=value` (swarmkit
 * `template/expand.go`).
 */
export function expandVariable(line: string, context: TemplateContext): string {
  const at = line.indexOf('=') + 1;
  return line.slice(0, at) + expandTemplate(line.slice(at), context);
}

function readAction(action: string): ((context: TemplateContext) => string) | undefined {
  const text = action.trim();
  const [label, field, quoted] = LABEL.exec(text) ?? [];
  if (label === undefined) return Object.hasOwn(FIELDS, text) ? FIELDS[text] : undefined;
  const name = field ?? quoted ?? '';
  return ({ service: { labels } }) => (Object.hasOwn(labels, name) ? (labels[name] ?? '') : '');
}
