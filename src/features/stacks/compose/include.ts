import { directoryOf, resolvePath } from './file-path.ts';
import type { Lookup } from './interpolation.ts';
import type { Load, LoadScope } from './load-scope.ts';
import { mergeKeepingTags } from './merge.ts';
import type { Referrer } from './source-files.ts';
import { stackError } from './stack-error.ts';
import { entryOf, type MapNode, mapOf, type TreeNode, textOf, withEntry } from './tree.ts';

/** Maximum nesting depth of `include` in Compose files. */
const INCLUDES_MAX = 20;
/** Top-level sections that are imported from an included Compose file. */
const KINDS = ['services', 'networks', 'volumes', 'secrets', 'configs', 'models'];

/**
 * Imports the files that a Compose file lists under `include` (compose-go `include.go`). The
 * including file overrides the included files.
 *
 * @param path - Absolute path of the including file.
 * @param loadModel - Loads and merges the files of one `include` entry.
 * @throws {StackError} if a file is missing or `include` forms a cycle
 */
export async function applyIncludes(
  model: MapNode,
  path: string,
  scope: LoadScope,
  loadModel: Load<readonly string[]>,
): Promise<MapNode> {
  const includes = model.entries.get('include');
  if (includes?.kind !== 'list') return model;
  let result = withEntry(model, 'include', undefined);
  for (const [index, include] of includes.items.entries()) {
    const referrer = { place: include.place, path: ['include', index] };
    const inner = { ...scope, including: [...scope.including, path] };
    const included = await loadIncluded(include, referrer, inner, loadModel);
    for (const kind of KINDS) {
      const theirs = mapOf(included, kind);
      if (theirs === undefined) continue;
      const ours = mapOf(result, kind) ?? { ...theirs, entries: new Map() };
      // Keep this file's `!reset` and `!override`, which also apply to the files listed before it.
      result = withEntry(result, kind, mergeKeepingTags(theirs, ours, [kind]));
    }
  }
  return result;
}

async function loadIncluded(
  include: TreeNode,
  referrer: Referrer,
  scope: LoadScope,
  loadModel: Load<readonly string[]>,
): Promise<MapNode> {
  const [first, ...more] = texts(entryOf(include, 'path') ?? include).map((text) =>
    resolvePath(scope.projectDirectory, text),
  );
  if (first === undefined) throw stackError(referrer.place, referrer.path, 'path is missing');
  if (scope.including.includes(first) || scope.including.length > INCLUDES_MAX) {
    const cycle = [...scope.including, first]
      .map((file) => scope.files.shown(file))
      .join(' includes ');
    throw stackError(referrer.place, referrer.path, `files include each other: ${cycle}`);
  }
  const directory = textOf(entryOf(include, 'project_directory'));
  const projectDirectory =
    directory === undefined ? directoryOf(first) : resolvePath(scope.projectDirectory, directory);
  const variables = await variablesOf(include, projectDirectory, referrer, scope);
  const lookup: Lookup = (name) => scope.lookup(name) ?? variables.get(name);
  return loadModel([first, ...more], referrer, { ...scope, projectDirectory, lookup });
}

/**
 * Reads the variables for an included Compose file from its `env_file`, or from `.env` in its
 * project directory. The including project's variables take precedence.
 */
async function variablesOf(
  include: TreeNode,
  projectDirectory: string,
  referrer: Referrer,
  scope: LoadScope,
): Promise<Map<string, string>> {
  const { files } = scope;
  const named = entryOf(include, 'env_file');
  if (named === undefined) {
    const path = resolvePath(projectDirectory, '.env');
    const bytes = await files.optionalBytes(path, referrer);
    return bytes === undefined ? new Map() : files.parseVariables(bytes, path, scope.lookup);
  }
  const variables = new Map<string, string>(); // The map of variables is BOUNDED by the env files' size.
  for (const text of texts(named)) {
    if (text === '/dev/null') continue;
    const path = resolvePath(scope.projectDirectory, text);
    const lookup: Lookup = (name) => scope.lookup(name) ?? variables.get(name);
    for (const [name, value] of await files.variables(path, referrer, lookup)) {
      variables.set(name, value);
    }
  }
  return variables;
}

function texts(node: TreeNode): string[] {
  const nodes = node.kind === 'list' ? node.items : [node];
  return nodes.flatMap((item) => textOf(item) ?? []);
}
