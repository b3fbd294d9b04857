import { normalizePath } from './file-path.ts';
import { PathTable } from './path-pattern.ts';
import { stackError } from './stack-error.ts';
import {
  type ListNode,
  type MapNode,
  map,
  type TreeNode,
  type TreePath,
  textOf,
  toPlain,
} from './tree.ts';

type Rule = 'replace' | 'replace-null' | 'logging' | 'ulimit' | 'subnets' | 'weights';

/** Fields with special rules for merging (compose-go `override/merge.go`). */
const RULES = new PathTable<Rule>([
  ['services.*.command', 'replace'],
  ['services.*.entrypoint', 'replace'],
  ['services.*.healthcheck.test', 'replace'],
  ['services.*.environment.*', 'replace-null'],
  ['services.*.build.args.*', 'replace-null'],
  ['services.*.logging', 'logging'],
  ['services.*.ulimits.*', 'ulimit'],
  ['services.*.x-weft-weight', 'weights'],
  ['networks.*.ipam.config', 'subnets'],
]);

/** Returns the key by which list items are duplicates. The last wins (compose-go `uncity.go`). */
type ItemKey = (item: TreeNode) => string;

const itself: ItemKey = (item) => JSON.stringify(toPlain(item));
const field =
  (...names: readonly string[]): ItemKey =>
  (item) => {
    const found = names.map((name) => item.kind === 'map' && textOf(item.entries.get(name)));
    return String(found.find((text) => typeof text === 'string') ?? itself(item));
  };
const port: ItemKey = (item) => {
  const part = (name: string) => (item.kind === 'map' ? textOf(item.entries.get(name)) : undefined);
  const address = part('host_ip') ?? '0.0.0.0';
  return `${address}:${part('published') ?? ''}:${part('target')}/${part('protocol') ?? 'tcp'}`;
};

const ITEM_KEYS = new PathTable<ItemKey>([
  ...[
    ...['cap_add', 'cap_drop', 'dns', 'dns_opt', 'dns_search', 'expose', 'label_file', 'links'],
    ...['external_links', 'extra_hosts.*', 'group_add', 'profiles', 'security_opt', 'tmpfs'],
    ...['networks.*.aliases', 'networks.*.link_local_ips', 'build.tags', 'build.platforms'],
    ...['deploy.placement.constraints', 'device_cgroup_rules', 'volumes_from'],
  ].map((key) => [`services.*.${key}`, itself] as const),
  ['services.*.configs', field('target', 'source')],
  ['services.*.secrets', field('target', 'source')],
  ['services.*.devices', field('target', 'source')],
  ['services.*.env_file', field('path')],
  ['services.*.ports', port],
  ['services.*.volumes', (item) => normalizePath(field('target')(item))],
]);

/**
 * Merges one parsed Compose file over another. Mappings are merged, lists are appended, and other
 * values are replaced. Applies and removes the `!reset` and `!override` tags.
 *
 * @param path - Position of both YAML trees within the Compose file.
 * @throws {StackError} if the trees have different kinds of value at a path, such as list and
 *   mapping
 */
export function mergeTrees(base: MapNode, over: MapNode, path: TreePath = []): MapNode {
  return mergeMaps(base, over, path, withoutTags);
}

/**
 * Merges two Compose mappings, but keeps the `!reset` and `!override` tags of the overriding
 * mapping. After `extends`, for example, the tags must still apply when the Compose files are
 * merged.
 */
export function mergeKeepingTags(base: MapNode, over: MapNode, path: TreePath): MapNode {
  return mergeMaps(withoutTags(base), over, path, (node) => node);
}

/** Removes the `!reset` and `!override` tags, and drops the entries tagged `!reset`. */
export function withoutTags<T extends TreeNode>(node: T): T;
export function withoutTags(node: TreeNode): TreeNode {
  const { tag: _, ...untagged } = node;
  if (untagged.kind === 'scalar') return untagged;
  if (untagged.kind === 'list') return { ...untagged, items: untagged.items.map(withoutTags) };
  const kept = [...untagged.entries].filter(([, value]) => value.tag !== 'reset');
  return map(
    kept.map(([key, value]) => [key, withoutTags(value)]),
    untagged.place,
  );
}

type Finish = (node: TreeNode) => TreeNode;

function mergeMaps(base: MapNode, over: MapNode, path: TreePath, finish: Finish): MapNode {
  const entries = new Map(base.entries);
  for (const [key, value] of over.entries) {
    const before = entries.get(key);
    if (value.tag === 'reset') entries.delete(key);
    if (value.tag !== undefined || before === undefined) {
      const finished = value.tag === 'reset' ? keptReset(value, finish) : finish(value);
      if (finished !== undefined) entries.set(key, finished);
    } else {
      entries.set(key, mergeNodes(before, value, [...path, key], finish));
    }
  }
  return { ...over, entries };
}

/** Returns a value tagged `!reset` if a later merge still needs the tag. */
function keptReset(value: TreeNode, finish: Finish): TreeNode | undefined {
  return finish(value).tag === 'reset' ? value : undefined;
}

function mergeNodes(base: TreeNode, over: TreeNode, path: TreePath, finish: Finish): TreeNode {
  const rule = RULES.find(path);
  if (rule === 'replace' || rule === 'replace-null') return finish(over);
  if (over.kind === 'scalar' && over.value === null) return base;
  if (base.kind === 'scalar' && base.value === null) return finish(over);
  if (rule === 'logging' && hasOtherDriver(base, over)) return finish(over);
  if (rule === 'ulimit' && base.kind !== over.kind) return finish(over);
  if (base.kind !== over.kind) {
    const { file, line } = base.place;
    const message = `expected ${KIND_NAMES[base.kind]} as at ${file}:${line}, not ${KIND_NAMES[over.kind]}`;
    throw stackError(over.place, path, message);
  }
  if (base.kind === 'map' && over.kind === 'map') return mergeMaps(base, over, path, finish);
  if (base.kind === 'list' && over.kind === 'list') {
    const finished = finish(over);
    const appended = finished.kind === 'list' ? finished : over;
    if (rule === 'weights') return mergeWeights(base, appended);
    return rule === 'subnets'
      ? mergeSubnets(base, appended, path, finish)
      : uniqueItems({ ...over, items: [...base.items, ...appended.items] }, path);
  }
  return finish(over);
}

const KIND_NAMES = { scalar: 'a single value', list: 'a list', map: 'a mapping' } as const;

/** Checks whether two `logging` sections name different drivers, whose options must not merge. */
function hasOtherDriver(base: TreeNode, over: TreeNode): boolean {
  if (base.kind !== 'map' || over.kind !== 'map') return false;
  const [before, after] = [base, over].map((node) => textOf(node.entries.get('driver')));
  return before !== undefined && after !== undefined && before !== after;
}

/** Merges two `ipam.config` lists. Entries with the same subnet are merged into one entry. */
function mergeSubnets(base: ListNode, over: ListNode, path: TreePath, finish: Finish): ListNode {
  const items = [...base.items];
  for (const item of over.items) {
    const subnet = item.kind === 'map' ? textOf(item.entries.get('subnet')) : undefined;
    const index = items.findIndex(
      (other) => other.kind === 'map' && textOf(other.entries.get('subnet')) === subnet,
    );
    const before = items[index];
    if (before?.kind === 'map' && item.kind === 'map') {
      items[index] = mergeMaps(before, item, [...path, index], finish);
    } else {
      items.push(item);
    }
  }
  return { ...over, items };
}

/** Merges two lists of weights. The first matching rule applies, so the overriding rules lead. */
function mergeWeights(base: ListNode, over: ListNode): ListNode {
  const selectorOf = (item: TreeNode) => textOf(item)?.replace(/:\d+$/, '') ?? item;
  const overridden = new Set(over.items.map(selectorOf));
  const kept = base.items.filter((item) => !overridden.has(selectorOf(item)));
  return { ...over, items: [...over.items, ...kept] };
}

function uniqueItems(node: ListNode, path: TreePath): ListNode {
  const key = ITEM_KEYS.find(path);
  if (key === undefined) return node;
  const items = new Map<string, TreeNode>(); // A duplicate item in a Compose list replaces the earlier item but keeps its position.
  for (const item of node.items) {
    const earlier = key === port ? items.get(key(item)) : undefined;
    items.set(key(item), earlier === undefined ? item : withExtensions(item, earlier));
  }
  return { ...node, items: [...items.values()] };
}

/** Keeps the `x-weft-*` fields of a replaced entry of `ports`, which restrict the port. */
function withExtensions(item: TreeNode, earlier: TreeNode): TreeNode {
  if (item.kind !== 'map' || earlier.kind !== 'map') return item;
  const kept = [...earlier.entries].filter(([key]) => key.startsWith('x-weft-'));
  return { ...item, entries: new Map([...kept, ...item.entries]) };
}
