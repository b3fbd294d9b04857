import { canonical } from './canonical.ts';
import { schemaProblems } from './compose-schema.ts';
import { applyExtends } from './extends.ts';
import { directoryOf } from './file-path.ts';
import { applyIncludes } from './include.ts';
import { interpolateTree } from './interpolate-tree.ts';
import type { LoadScope } from './load-scope.ts';
import { mergeTrees } from './merge.ts';
import { resolvePaths } from './relative-paths.ts';
import type { Referrer } from './source-files.ts';
import { type Problem, StackError } from './stack-error.ts';
import type { MapNode } from './tree.ts';

/**
 * Loads Compose files into one YAML tree in the long syntax, with absolute paths. Interpolates and
 * validates each file, resolves its `include` and `extends`, and merges it over the earlier files.
 *
 * @param paths - Absolute paths, at least one.
 * @throws {StackError} if a file is invalid; the error lists the problems of the first such file
 */
export async function loadModel(
  paths: readonly string[],
  referrer: Referrer,
  scope: LoadScope,
): Promise<MapNode> {
  let model: MapNode | undefined;
  for (const path of paths) {
    for (const document of await scope.files.yaml(path, referrer)) {
      const own = prepare(document, scope);
      const included = await applyIncludes(own, path, scope, loadModel);
      const extended = await applyExtends(included, path, scope, loadBase);
      model = mergeTrees(model ?? emptyOf(extended), extended);
    }
  }
  const place = { file: scope.files.shown(paths[0] ?? ''), line: 1 };
  if (model === undefined) {
    throw new StackError([{ place, path: [], message: 'is empty: expected services' }]);
  }
  return resolvePaths(model, { directory: scope.projectDirectory, home: scope.home });
}

/**
 * Loads the absolute `path` that `extends` names, in the long syntax and with absolute paths.
 * Leaves the file's own `extends` unresolved.
 */
async function loadBase(path: string, referrer: Referrer, scope: LoadScope): Promise<MapNode> {
  const directory = directoryOf(path);
  let model: MapNode | undefined;
  for (const document of await scope.files.yaml(path, referrer)) {
    const own = resolvePaths(prepare(document, scope), { directory, home: scope.home });
    model = mergeTrees(model ?? emptyOf(own), own);
  }
  return model ?? { kind: 'map', entries: new Map(), place: referrer.place };
}

/** Interpolates and validates one YAML document, then expands it to the long syntax. */
function prepare(document: MapNode, scope: LoadScope): MapNode {
  const warn = (problem: Problem) => scope.files.warn(problem);
  const lookup = (name: string): string | undefined => {
    const value = scope.lookup(name);
    if (value !== undefined) scope.onVariable?.(name, value);
    return value;
  };
  const own = scope.skipInterpolation ? document : interpolateTree(document, lookup, warn);
  const problems = schemaProblems(own, 'part');
  if (problems.length > 0) throw new StackError(problems);
  return canonical(own, warn);
}

function emptyOf(node: MapNode): MapNode {
  return { kind: 'map', entries: new Map(), place: node.place };
}
