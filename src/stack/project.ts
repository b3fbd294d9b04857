import { schemaProblems } from './compose-schema.ts';
import { resolveEnvironment } from './environment.ts';
import { directoryOf, resolvePath } from './file-path.ts';
import { interpolate, type Lookup } from './interpolation.ts';
import { loadModel } from './load.ts';
import { type Asker, type ReadFile, SourceFiles } from './source-files.ts';
import { type Problem, StackError } from './stack-error.ts';
import { type MapNode, mapOf, NOWHERE, type TreeNode, textOf, withEntry } from './tree.ts';

/** What to read, and with what in mind. */
export interface ProjectOptions {
  /** Compose files, absolute, at least one: later ones are laid on earlier ones. */
  readonly paths: readonly string[];
  /** Absolute: names of files are shown as seen from it. */
  readonly workingDirectory: string;
  /** Absolute; that of the first file if it is undefined. */
  readonly projectDirectory?: string | undefined;
  /** In place of the `.env` of the project's directory; absolute. */
  readonly envFiles: readonly string[];
  /** In place of those of COMPOSE_PROFILES. */
  readonly profiles: readonly string[];
  /** Environment variables: they come before those of files. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** The value of COMPOSE_PROJECT_NAME; the `name` of the files if it is undefined. */
  readonly name?: string | undefined;
  readonly readFile: ReadFile;
}

/** Compose files, read: one tree in which everything is in its long form. */
export interface Project {
  readonly model: MapNode;
  readonly files: SourceFiles;
  readonly lookup: Lookup;
}

/** Who asks for the files that no file asks for. */
const COMMAND_LINE: Asker = { place: NOWHERE, path: [] };

/**
 * Reads the files of a project: interpolated, joined, extended, without the services of profiles that
 * are not active, and with the variables of its environment files.
 *
 * @throws {StackError} if a file cannot be read, or something in it is wrong
 */
export async function readProject(options: ProjectOptions): Promise<Project> {
  const { paths, workingDirectory, environment } = options;
  const files = new SourceFiles(options.readFile, workingDirectory);
  const projectDirectory = options.projectDirectory ?? directoryOf(paths[0] ?? workingDirectory);
  const variables = await readVariables(files, projectDirectory, options);
  const base: Lookup = (name) => environment[name] ?? variables.get(name);
  const name = options.name ?? (await readName(paths, files, base));
  const lookup: Lookup = (variable) =>
    variable === 'COMPOSE_PROJECT_NAME' ? (name ?? base(variable)) : base(variable);
  const scope = { files, projectDirectory, home: environment.HOME, lookup, including: [] };
  const loaded = await loadModel(paths, COMMAND_LINE, scope);
  const problems: Problem[] = schemaProblems(loaded, 'whole');
  if (problems.length > 0) throw new StackError(problems);
  const profiles =
    options.profiles.length > 0 ? options.profiles : (lookup('COMPOSE_PROFILES') ?? '').split(',');
  const active = withProfiles(
    loaded,
    profiles.map((profile) => profile.trim()),
    (problem) => problems.push(problem),
  );
  if (problems.length > 0) throw new StackError(problems);
  return { model: await resolveEnvironment(active, files, lookup), files, lookup };
}

async function readVariables(
  files: SourceFiles,
  projectDirectory: string,
  { envFiles, environment }: ProjectOptions,
): Promise<Map<string, string>> {
  const variables = new Map<string, string>(); // BOUNDED by the files
  const lookup: Lookup = (name) => environment[name] ?? variables.get(name);
  const paths = envFiles.length > 0 ? envFiles : [resolvePath(projectDirectory, '.env')];
  for (const path of paths) {
    const bytes =
      envFiles.length > 0
        ? await files.bytes(path, COMMAND_LINE)
        : await files.bytesIfThere(path, COMMAND_LINE);
    if (bytes === undefined) continue;
    for (const [name, value] of files.parseVariables(bytes, path, lookup)) {
      variables.set(name, value);
    }
  }
  return variables;
}

/** The last `name` of the files, which may use variables: it is one itself. */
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
    return found === undefined ? undefined : interpolate(found, lookup, () => {});
  } catch {
    return undefined; // said again, with its place, when the file is read for good
  }
}

/**
 * The model with the services that the active profiles have: those of none are always in it (compose
 * specification, 15-profiles).
 *
 * @param active - Names; `*` is all of them.
 * @param report - Told of a service that needs one which is left out.
 */
export function withProfiles(
  model: MapNode,
  active: readonly string[],
  report: (problem: Problem) => void,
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
        : 'there is no such service';
      report({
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
