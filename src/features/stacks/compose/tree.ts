/** Source location: a file name as shown to the user, and a line number starting at 1. */
export interface Place {
  readonly file: string;
  readonly line: number;
}

/** Placeholder source location for values that do not come from a Compose file. */
export const NOWHERE: Place = { file: '', line: 0 };

/** In a merge, `!reset` removes the earlier value, and `!override` replaces it as a whole. */
export type MergeTag = 'reset' | 'override';

interface Tagged {
  /** File and line of the YAML value. For a mapping entry, this is the line of its key. */
  readonly place: Place;
  readonly tag?: MergeTag;
}

export type ScalarValue = string | number | boolean | null;

export interface ScalarNode extends Tagged {
  readonly kind: 'scalar';
  readonly value: ScalarValue;
  /** True if the value includes a variable whose name marks it as a secret. */
  readonly hasSecret?: true;
}

export interface ListNode extends Tagged {
  readonly kind: 'list';
  readonly items: readonly TreeNode[];
}

export interface MapNode extends Tagged {
  readonly kind: 'map';
  readonly entries: ReadonlyMap<string, TreeNode>;
}

/** Immutable value of a Compose file, with its source location. */
export type TreeNode = ScalarNode | ListNode | MapNode;

/** Path from the root of a Compose file to a value, made of mapping keys and list indexes. */
export type TreePath = readonly (string | number)[];

export function scalar(value: ScalarValue, place: Place): ScalarNode {
  return { kind: 'scalar', value, place };
}

export function list(items: readonly TreeNode[], place: Place): ListNode {
  return { kind: 'list', items, place };
}

export function map(entries: Iterable<readonly [string, TreeNode]>, place: Place): MapNode {
  return { kind: 'map', entries: new Map(entries), place };
}

/** Returns a copy with `key` set to `value`, or removed if `value` is undefined. */
export function withEntry(node: MapNode, key: string, value: TreeNode | undefined): MapNode {
  const entries = new Map(node.entries);
  if (value === undefined) entries.delete(key);
  else entries.set(key, value);
  return { ...node, entries };
}

/** Returns undefined if the key is absent or `node` is not a mapping. */
export function entryOf(node: TreeNode | undefined, key: string): TreeNode | undefined {
  return node?.kind === 'map' ? node.entries.get(key) : undefined;
}

/** Returns the value of `key` if it is a mapping. */
export function mapOf(node: TreeNode | undefined, key: string): MapNode | undefined {
  const entry = entryOf(node, key);
  return entry?.kind === 'map' ? entry : undefined;
}

/** Returns a YAML scalar as a string. Returns undefined for null, lists and mappings. */
export function textOf(node: TreeNode | undefined): string | undefined {
  return node?.kind === 'scalar' && node.value !== null ? String(node.value) : undefined;
}

/** Returns the YAML value at a field path, or its nearest existing ancestor. */
export function nearestTo(root: TreeNode, path: TreePath): TreeNode {
  let node = root;
  for (const step of path) {
    const next =
      node.kind === 'map'
        ? node.entries.get(String(step))
        : node.kind === 'list'
          ? node.items[Number(step)]
          : undefined;
    if (next === undefined) return node;
    node = next;
  }
  return node;
}

/** Transforms every entry of a nested mapping. Returns `node` unchanged if there is none. */
export function mapEntries(
  node: MapNode,
  key: string,
  change: (value: TreeNode, name: string) => TreeNode,
): MapNode {
  const inner = mapOf(node, key);
  if (inner === undefined) return node;
  const entries = [...inner.entries].map(([name, value]) => [name, change(value, name)] as const);
  return withEntry(node, key, { ...inner, entries: new Map(entries) });
}

/** Converts a parsed Compose file to plain JavaScript values. Omits entries tagged `!reset`. */
export function toPlain(node: TreeNode): unknown {
  if (node.kind === 'scalar') return node.value;
  if (node.kind === 'list') return node.items.map(toPlain);
  const kept = [...node.entries].filter(([, value]) => value.tag !== 'reset');
  return Object.fromEntries(kept.map(([key, value]) => [key, toPlain(value)]));
}

/** Formats the path of a Compose field, as in `services.web.ports[0]`. */
export function formatPath(path: TreePath): string {
  return path
    .map((step, index) =>
      typeof step === 'number' ? `[${step}]` : index === 0 ? step : `.${step}`,
    )
    .join('');
}
