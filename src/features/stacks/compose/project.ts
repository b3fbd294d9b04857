import { schemaProblems } from './compose-schema.ts';
import { resolveEnvironment } from './environment.ts';
import { directoryOf, resolvePath } from './file-path.ts';
import { interpolate, type Lookup } from './interpolation.ts';
import { loadModel } from './load.ts';
import type { LoadScope } from './load-scope.ts';
import { type ReadFile, type Referrer, SourceFiles } from './source-files.ts';
import { type Problem, StackError } from './stack-error.ts';
import { type MapNode, mapOf, NOWHERE, type TreeNode, textOf, withEntry } from './tree.ts';

/** Files, variables and profiles from which a Compose project is loaded. */
export interface ProjectOptions {
  /** Absolute paths of the Compose files, at least one. Later files override earlier files. */
  readonly paths: readonly string[];
  /** Absolute path. Error messages show file names relative to it. */
  readonly workingDirectory: string;
  /** Absolute base of relative paths. Defaults to the directory of the first Compose file. */
  readonly projectDirectory?: string | undefined;
  /** Absolute paths of env files. If any are given, the project's `.env` is not read. */
  readonly envFiles: readonly string[];
  /** Active Compose profiles. If any are given, COMPOSE_PROFILES is ignored. */
  readonly profiles: readonly string[];
  /** Environment variables. They take precedence over the variables of env files. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Value of COMPOSE_PROJECT_NAME. Defaults to the top-level `name` in the Compose files. */
  readonly name?: string | undefined;
  /** True to keep references to variables in the Compose files as text. */
  readonly skipInterpolation?: boolean | undefined;
  readonly readFile: ReadFile;
  readonly onVariable?: LoadScope['onVariable'];
}

/** Loaded Compose project, with all its files merged into one YAML tree in the long syntax. */
export interface Project {
  readonly model: MapNode;
  readonly files: SourceFiles;
  readonly lookup: Lookup;
  /** Absolute base directory for relative paths. */
  readonly directory: string;
}

/** Placeholder source location for errors about files that the command line names. */
const COMMAND_LINE: Referrer = { place: NOWHERE, path: [] };

/**
 * Loads a Compose project. Interpolates and merges the files, resolves `extends`, drops services of
 * inactive profiles, and reads the env files.
 *
 * @throws {StackError} if a file is unreadable or invalid
 */
export async function readProject(options: ProjectOptions): Promise<Project> {
  const files = new SourceFiles(options.readFile, options.workingDirectory);
  try {
    return await loadProject(files, options);
  } catch (error) {
    if (!(error instanceof StackError)) throw error;
    throw files.failure(error.detail.problems, { cause: error });
  }
}

async function loadProject(files: SourceFiles, options: ProjectOptions): Promise<Project> {
  const { paths, workingDirectory, environment } = options;
  const projectDirectory = options.projectDirectory ?? directoryOf(paths[0] ?? workingDirectory);
  const variables = await readVariables(files, projectDirectory, options);
  const base: Lookup = (name) => environment[name] ?? variables.get(name);
  const name = options.name ?? (await readName(paths, files, base));
  const lookup: Lookup = (variable) =>
    variable === 'COMPOSE_PROJECT_NAME' ? (name ?? base(variable)) : base(variable);
  const scope = {
    files,
    projectDirectory,
    home: environment.HOME,
    lookup,
    onVariable: options.onVariable,
    skipInterpolation: options.skipInterpolation === true,
    including: [],
  };
  const loaded = await loadModel(paths, COMMAND_LINE, scope);
  const problems: Problem[] = schemaProblems(loaded, 'whole');
  if (problems.length > 0) throw new StackError(problems);
  const profiles =
    options.profiles.length > 0 ? options.profiles : (lookup('COMPOSE_PROFILES') ?? '').split(',');
  const active = withProfiles(
    loaded,
    profiles.map((profile) => profile.trim()),
    (problem) => files.warn(problem),
  );
  const model = await resolveEnvironment(active, files, lookup);
  return { model, files, lookup, directory: projectDirectory };
}

async function readVariables(
  files: SourceFiles,
  projectDirectory: string,
  { envFiles, environment }: ProjectOptions,
): Promise<Map<string, string>> {
  const variables = new Map<string, string>(); // The map of variables is BOUNDED by the env files' size.
  const lookup: Lookup = (name) => environment[name] ?? variables.get(name);
  const paths = envFiles.length > 0 ? envFiles : [resolvePath(projectDirectory, '.env')];
  for (const path of paths) {
    const bytes =
      envFiles.length > 0
        ? await files.bytes(path, COMMAND_LINE)
        : await files.optionalBytes(path, COMMAND_LINE);
    if (bytes === undefined) continue;
    for (const [name, value] of files.parseVariables(bytes, path, lookup)) {
      variables.set(name, value);
    }
  }
  return variables;
}

/**
 * Returns the last top-level `name` in the Compose files, with variables substituted. The name is
 * read early because it becomes the variable COMPOSE_PROJECT_NAME.
 */
async function readName(
  paths: readonly string[],
  files: SourceFiles,
  lookup: Lookup,
): Promise<string | undefined> {
  let found: string | undefined;
  for (const path of paths) {
    for (const document of await files.yaml(path, COMMAND_LINE)) {
      found = textOf(document.entries.get('name')) ?? found;
    }
  }
  try {
    return found === undefined ? undefined : interpolate(found, lookup);
  } catch {
    return undefined; // Ignore the interpolation error here. Loading the Compose file reports it later, with its line number.
  }
}

/**
 * Removes services whose profiles are all inactive. Services without profiles always stay (Compose
 * specification, 15-profiles).
 *
 * @param active - Names of the active profiles. `*` activates all profiles.
 * @param warn - Receives a warning for each required dependency that is missing or inactive.
 */
export function withProfiles(
  model: MapNode,
  active: readonly string[],
  warn: (problem: Problem) => void,
): MapNode {
  const services = mapOf(model, 'services');
  if (services === undefined) return model;
  const entries = new Map(
    [...services.entries]
      .filter(([, service]) => isActive(service, active))
      .map(([name, service]) => [name, withoutProfiles(service)]),
  );
  for (const [name, service] of entries) {
    for (const [needed, dependency] of mapOf(service, 'depends_on')?.entries ?? []) {
      const isRequired = dependency.kind !== 'map' || isTrue(dependency.entries.get('required'));
      if (entries.has(needed) || !isRequired) continue;
      const message = services.entries.has(needed)
        ? `${needed} is in no active profile: expected --profile, or required: false`
        : 'there is no such service in this stack';
      warn({
        place: dependency.place,
        path: ['services', name, 'depends_on', needed],
        message,
      });
    }
  }
  return withEntry(model, 'services', { ...services, entries });
}

function isActive(service: TreeNode, active: readonly string[]): boolean {
  const profiles = service.kind === 'map' ? service.entries.get('profiles') : undefined;
  if (profiles?.kind !== 'list' || profiles.items.length === 0 || active.includes('*')) return true;
  return profiles.items.some((profile) => active.includes(textOf(profile) ?? ''));
}

function withoutProfiles(service: TreeNode): TreeNode {
  return service.kind === 'map' ? withEntry(service, 'profiles', undefined) : service;
}

function isTrue(node: TreeNode | undefined): boolean {
  return node?.kind !== 'scalar' || node.value !== false;
}
