import type { Lookup } from './interpolation.ts';
import type { SourceFiles } from './source-files.ts';
import { stackError } from './stack-error.ts';
import {
  type MapNode,
  map,
  mapOf,
  scalar,
  type TreeNode,
  type TreePath,
  textOf,
  withEntry,
} from './tree.ts';

/**
 * Merges each Compose service's `env_file` into `environment`, and `label_file` into `labels`
 * (compose-go `WithServicesEnvironmentResolved`). A service's own entries take precedence. A
 * variable without a value takes its value from the project's environment, or keeps the
 * value null.
 *
 * @param model - Parsed Compose file in the long syntax, with absolute paths.
 * @throws {StackError} if a required file is missing or a file cannot be read
 */
export async function resolveEnvironment(
  model: MapNode,
  files: SourceFiles,
  lookup: Lookup,
): Promise<MapNode> {
  const services = mapOf(model, 'services');
  if (services === undefined) return model;
  const entries = new Map<string, TreeNode>();
  for (const [name, service] of services.entries) {
    entries.set(
      name,
      service.kind === 'map'
        ? await new ServiceEnvironment(name, files, lookup).resolve(service)
        : service,
    );
  }
  return withEntry(model, 'services', { ...services, entries });
}

class ServiceEnvironment {
  readonly #path: TreePath;
  readonly #files: SourceFiles;
  readonly #lookup: Lookup;

  constructor(name: string, files: SourceFiles, lookup: Lookup) {
    this.#path = ['services', name];
    this.#files = files;
    this.#lookup = lookup;
  }

  async resolve(service: MapNode): Promise<MapNode> {
    const variables = await this.#read(service, 'env_file');
    const own = mapOf(service, 'environment');
    for (const [name, value] of own?.entries ?? []) variables.set(name, value);
    const environment = map(this.#withValues(variables), own?.place ?? service.place);
    const labels = await this.#read(service, 'label_file');
    for (const [name, value] of mapOf(service, 'labels')?.entries ?? []) labels.set(name, value);
    const place = mapOf(service, 'labels')?.place ?? service.place;
    let result = withEntry(service, 'env_file', undefined);
    result = withEntry(result, 'label_file', undefined);
    if (variables.size > 0) result = withEntry(result, 'environment', environment);
    return labels.size > 0 ? withEntry(result, 'labels', map(labels, place)) : result;
  }

  #withValues(variables: ReadonlyMap<string, TreeNode>): [string, TreeNode][] {
    return [...variables].map(([name, node]) => [
      name,
      textOf(node) === undefined ? scalar(this.#lookup(name) ?? null, node.place) : node,
    ]);
  }

  /** Reads the files of `env_file` or `label_file`. Later files override earlier ones. */
  async #read(service: MapNode, key: string): Promise<Map<string, TreeNode>> {
    const variables = new Map<string, TreeNode>(); // The map of variables is BOUNDED by the total size of the env files.
    const named = service.entries.get(key);
    if (named?.kind !== 'list') return variables;
    for (const [index, item] of named.items.entries()) {
      const path = pathOf(item);
      const referrer = { place: item.place, path: [...this.#path, key, index] };
      const bytes = isRequired(item)
        ? await this.#files.bytes(path, referrer)
        : await this.#files.optionalBytes(path, referrer);
      if (bytes === undefined) continue;
      const lookup: Lookup = (name) => textOf(variables.get(name)) ?? this.#lookup(name);
      for (const [name, value] of this.#parse(item, referrer.path, bytes, lookup)) {
        variables.set(name, scalar(value, item.place));
      }
    }
    return variables;
  }

  /** With `format: raw`, values are neither unquoted nor interpolated (Compose specification). */
  #parse(
    item: TreeNode,
    path: TreePath,
    bytes: Uint8Array,
    lookup: Lookup,
  ): Iterable<readonly [string, string]> {
    const format = item.kind === 'map' ? textOf(item.entries.get('format')) : undefined;
    if (format === undefined || format === '' || format === '.env') {
      return this.#files.parseVariables(bytes, pathOf(item), lookup, 'environment');
    }
    if (format !== 'raw') {
      const message = `${JSON.stringify(format)} is not a known format: expected raw, or no format`;
      throw stackError(item.place, [...path, 'format'], message);
    }
    return rawLines(this.#files.text(bytes, pathOf(item)));
  }
}

function rawLines(text: string): [string, string][] {
  return text.split('\n').flatMap((line): [string, string][] => {
    const split = line.indexOf('=');
    return line.trimStart().startsWith('#') || split < 1
      ? []
      : [[line.slice(0, split), line.slice(split + 1)]];
  });
}

function pathOf(item: TreeNode): string {
  return (item.kind === 'map' ? textOf(item.entries.get('path')) : textOf(item)) ?? '';
}

function isRequired(item: TreeNode): boolean {
  const required = item.kind === 'map' ? item.entries.get('required') : undefined;
  return required?.kind !== 'scalar' || required.value !== false;
}
