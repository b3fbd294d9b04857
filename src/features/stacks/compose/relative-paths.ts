import { expandHome, isAbsolute, resolvePath } from './file-path.ts';
import {
  type MapNode,
  mapEntries,
  mapOf,
  scalar,
  type TreeNode,
  textOf,
  withEntry,
} from './tree.ts';

/** Base directories for resolving relative paths in a Compose file. */
export interface PathBase {
  /** Absolute directory that relative paths start from. */
  readonly directory: string;
  /** Absolute home directory, which replaces a leading `~`. */
  readonly home: string | undefined;
}

/** Makes the file paths in a Compose file absolute (compose-go `paths/resolve.go`). */
export function resolvePaths(root: MapNode, base: PathBase): MapNode {
  let result = mapEntries(root, 'services', (service) =>
    service.kind === 'map' ? resolveService(service, base) : service,
  );
  for (const kind of ['secrets', 'configs']) {
    result = mapEntries(result, kind, (resource) => absolute(resource, 'file', base));
  }
  return result;
}

function resolveService(service: MapNode, base: PathBase): MapNode {
  let result = service;
  for (const key of ['build', 'credential_spec', 'extends'] as const) {
    const inner = mapOf(result, key);
    const path = { build: 'context', credential_spec: 'file', extends: 'file' }[key];
    if (inner !== undefined) result = withEntry(result, key, absolute(inner, path, base));
  }
  result = eachItem(result, 'env_file', (item) => absolute(item, 'path', base));
  result = eachItem(result, 'label_file', (item) => absoluteText(item, base));
  return eachItem(result, 'volumes', (item) =>
    item.kind === 'map' && textOf(item.entries.get('type')) === 'bind'
      ? bindSource(item, base)
      : item,
  );
}

/** Makes the source of a bind mount absolute. Keeps an absolute path as written, as Docker does. */
function bindSource(mount: MapNode, base: PathBase): MapNode {
  const source = mount.entries.get('source');
  const path = expandHome(textOf(source) ?? '', base.home);
  return source !== undefined && isAbsolute(path)
    ? withEntry(mount, 'source', scalar(path, source.place))
    : absolute(mount, 'source', base);
}

function eachItem(node: MapNode, key: string, change: (item: TreeNode) => TreeNode): MapNode {
  const value = node.entries.get(key);
  return value?.kind === 'list'
    ? withEntry(node, key, { ...value, items: value.items.map(change) })
    : node;
}

function absolute<T extends TreeNode>(node: T, key: string, base: PathBase): T | MapNode {
  if (node.kind !== 'map') return node;
  const value = node.entries.get(key);
  return value === undefined ? node : withEntry(node, key, absoluteText(value, base));
}

/** Makes a path absolute, unless it is empty or remote (`https://…`, `git@…:…`). */
function absoluteText(node: TreeNode, base: PathBase): TreeNode {
  const text = textOf(node);
  if (node.kind !== 'scalar' || text === undefined || text === '') return node;
  if (/^[a-z]+:\/\/|^git@|^github\.com\//.test(text)) return node;
  return { ...node, value: resolvePath(base.directory, expandHome(text, base.home)) };
}
