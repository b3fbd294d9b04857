import type { Problem } from './stack-error.ts';
import { list, map, scalar, type TreeNode, type TreePath, textOf, withEntry } from './tree.ts';

/** Callback that collects the errors and warnings about short syntax. */
export type FormReport = (problem: Problem, severity?: 'warning') => void;

/** Expands one value from short to long syntax. Returns any other value unchanged. */
export type Form = (node: TreeNode, path: TreePath, report: FormReport) => TreeNode;

/** Compose fields, such as `build.args`, each with the function that expands its value. */
export type Forms = readonly (readonly [path: string, form: Form])[];

/** Expands the listed fields of a mapping to the long syntax. Skips those tagged `!reset`. */
export function applyForms(
  node: TreeNode,
  forms: Forms,
  path: TreePath,
  report: FormReport,
): TreeNode {
  if (node.kind !== 'map') return node;
  let result = node;
  for (const [name, form] of forms) {
    const [key = '', ...inner] = name.split('.');
    const value = result.entries.get(key);
    if (value === undefined || value.tag === 'reset') continue;
    const below = [...path, key];
    const changed =
      inner.length === 0
        ? { ...form(value, below, report), ...tagOf(value) }
        : applyForms(value, [[inner.join('.'), form]], below, report);
    result = withEntry(result, key, changed);
  }
  return result;
}

function tagOf(node: TreeNode) {
  return node.tag === undefined ? {} : { tag: node.tag };
}

/**
 * Converts a Compose list such as `[A=1, B]` to the mapping `{A: "1", B: null}`. In a mapping,
 * converts numbers and booleans to strings.
 */
export const pairs: Form = (node) => {
  if (node.kind === 'map') {
    const texts = [...node.entries].map(([key, value]) => [key, asText(value)] as const);
    return map(texts, node.place);
  }
  if (node.kind !== 'list') return node;
  return map(
    node.items.map((item) => {
      const text = textOf(item) ?? '';
      const split = text.indexOf('=');
      return split === -1
        ? [text, scalar(null, item.place)]
        : [text.slice(0, split), scalar(text.slice(split + 1), item.place)];
    }),
    node.place,
  );
};

/** Converts labels to a mapping of strings. A label without a value gets the empty string. */
export const labels: Form = (node, path, report) => {
  const named = pairs(node, path, report);
  if (named.kind !== 'map') return named;
  const texts = [...named.entries].map(
    ([key, value]) => [key, textOf(value) === undefined ? scalar('', value.place) : value] as const,
  );
  return map(texts, named.place);
};

/** Converts a YAML number or boolean to a YAML string. */
export function asText(node: TreeNode): TreeNode {
  return node.kind === 'scalar' && node.value !== null && typeof node.value !== 'string'
    ? { ...node, value: String(node.value) }
    : node;
}

/** Wraps a single value in a list: `a` becomes `[a]`. */
export const listOfOne: Form = (node) =>
  node.kind === 'scalar' && node.value !== null ? list([node], node.place) : node;
