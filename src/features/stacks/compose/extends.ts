import { resolvePath } from './file-path.ts';
import type { Load, LoadScope } from './load-scope.ts';
import { mergeKeepingTags } from './merge.ts';
import { stackError } from './stack-error.ts';
import {
  entryOf,
  type MapNode,
  mapOf,
  type TreeNode,
  type TreePath,
  textOf,
  withEntry,
} from './tree.ts';

/** Maximum length of a chain of Compose services that use `extends`. */
const CHAIN_MAX = 100;

/** Compose file in which `extends` looks up services. */
interface Origin {
  /** Absolute path of the Compose file. */
  readonly path: string;
  readonly model: MapNode;
}

/**
 * Merges each service that has `extends` with its base service (compose-go `extends.go`).
 *
 * @param path - Absolute path of the file that contains `model`.
 * @param loadBase - Loads a file that `extends.file` refers to.
 * @throws {StackError} if a base service or file is missing, or `extends` forms a cycle
 */
export async function applyExtends(
  model: MapNode,
  path: string,
  scope: LoadScope,
  loadBase: Load<string>,
): Promise<MapNode> {
  const services = mapOf(model, 'services');
  if (services === undefined) return model;
  const resolver = new ExtendsResolver(scope, loadBase);
  const entries = new Map<string, TreeNode>();
  for (const [name, service] of services.entries) {
    entries.set(name, await resolver.resolve({ path, model }, name, service, []));
  }
  return withEntry(model, 'services', { ...services, entries });
}

class ExtendsResolver {
  readonly #scope: LoadScope;
  readonly #loadBase: Load<string>;
  /** Loaded files by path. BOUNDED by the files that `extends` refers to. */
  readonly #files = new Map<string, MapNode>();

  constructor(scope: LoadScope, loadBase: Load<string>) {
    this.#scope = scope;
    this.#loadBase = loadBase;
  }

  /** Merges a service with its bases. `chain` has the services that extend it, outermost first. */
  async resolve(
    origin: Origin,
    name: string,
    service: TreeNode,
    chain: readonly string[],
  ): Promise<TreeNode> {
    const request = mapOf(service, 'extends');
    if (service.kind !== 'map' || request === undefined) return service;
    const path: TreePath = ['services', name, 'extends'];
    const label = `${name} in ${this.#scope.files.shown(origin.path)}`;
    if (chain.includes(label) || chain.length >= CHAIN_MAX) {
      const cycle = [...chain, label].join(' extends ');
      throw stackError(request.place, path, `services extend each other: ${cycle}`);
    }
    const baseName = textOf(request.entries.get('service'));
    if (baseName === undefined) throw stackError(request.place, path, 'service is missing');
    const from = await this.#originOf(request, path, origin);
    const base = entryOf(mapOf(from.model, 'services'), baseName);
    if (base === undefined) {
      const file = this.#scope.files.shown(from.path);
      throw stackError(request.place, path, `there is no service ${baseName} in ${file}`);
    }
    const resolved = await this.resolve(from, baseName, base, [...chain, label]);
    const own = withEntry(service, 'extends', undefined);
    if (resolved.kind !== 'map') return own;
    return mergeKeepingTags(resolved, own, ['services', name]);
  }

  async #originOf(request: MapNode, path: TreePath, origin: Origin): Promise<Origin> {
    const file = request.entries.get('file');
    const name = textOf(file);
    if (file === undefined || name === undefined) return origin;
    // A path in an extended file is already absolute. Others start at the project directory.
    const absolute = resolvePath(this.#scope.projectDirectory, name);
    const known = this.#files.get(absolute);
    const referrer = { place: file.place, path: [...path, 'file'] };
    const model = known ?? (await this.#loadBase(absolute, referrer, this.#scope));
    this.#files.set(absolute, model);
    return { path: absolute, model };
  }
}
