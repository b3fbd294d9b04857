import { refused, usageError } from '../../../cli/common/cli-error.ts';
import { type Parsed, repeatable } from '../../../cli/common/flags.ts';
import type { Terminal } from '../../../cli/common/terminal.ts';
import { nonEmpty } from '../../../cli/common/values.ts';
import { resolvePath } from '../compose/file-path.ts';
import { type Project, type ProjectOptions, readProject } from '../compose/project.ts';
import { formatProblem, type Problem } from '../compose/stack-error.ts';

export const FILE_FLAGS = [
  repeatable(
    '-c, --compose-file <file>',
    'Path to a Compose file, or "-" for standard input (default: compose.yaml and compose.override.yaml)',
    nonEmpty,
  ),
  repeatable('--env-file <file>', 'Read variables from this file instead of .env', nonEmpty),
  repeatable(
    '--profile <name>',
    'Compose profile to enable (default: $COMPOSE_PROFILES)',
    nonEmpty,
  ),
];
export type FileFlags = Parsed<typeof FILE_FLAGS> &
  Pick<ProjectOptions, 'skipInterpolation' | 'onVariable'>;

/** Maximum size of each file that a stack reads, including the files of secrets and configs. */
const FILE_BYTES_MAX = 4 * 1024 * 1024;
/** Default Compose file names in order of preference (Compose specification, 03-compose-file). */
const NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yaml', 'docker-compose.yml'];
const OVERRIDE_NAMES = [
  ...['compose.override.yaml', 'compose.override.yml'],
  ...['docker-compose.override.yaml', 'docker-compose.override.yml'],
];

/**
 * Reads the Compose files that `flags` name, or else the default files in the working directory.
 *
 * @param stack - Name of the stack. Undefined to use the name from the files.
 * @throws {CliError} if no Compose file is found
 * @throws {StackError} if a file is invalid
 */
export function readStackFiles(
  terminal: Terminal,
  flags: FileFlags,
  stack: string | undefined,
): Promise<Project> {
  return new StackFiles(terminal).read(flags, stack);
}

class StackFiles {
  readonly #terminal: Terminal;
  /**
   * Cache of file contents by path. Standard input is readable only once, and files could change
   * between reads. The cache is BOUNDED by the stack's input files.
   */
  readonly #contents = new Map<string, Promise<Uint8Array | undefined>>();
  /** Path that stands for standard input: the working directory plus `/-`. */
  readonly #inputPath: string;

  constructor(terminal: Terminal) {
    this.#terminal = terminal;
    this.#inputPath = `${terminal.directory}/-`;
  }

  async read(flags: FileFlags, stack: string | undefined): Promise<Project> {
    const { directory, env } = this.#terminal;
    const absolute = (path: string) => resolvePath(directory, path);
    if (flags.composeFile.filter((path) => path === '-').length > 1) {
      throw usageError('Cannot use --compose-file - twice: expected standard input once');
    }
    const found = flags.composeFile.length > 0 ? flags.composeFile : await this.#find();
    return readProject({
      paths: found.map(absolute),
      workingDirectory: directory,
      envFiles: flags.envFile.map(absolute),
      profiles: flags.profile,
      environment: env,
      name: stack,
      skipInterpolation: flags.skipInterpolation,
      onVariable: flags.onVariable,
      readFile: (path) => this.#readFile(path),
    });
  }

  async #find(): Promise<string[]> {
    const first = await this.#firstOf(NAMES);
    if (first === undefined) {
      throw refused(
        `Cannot find a Compose file in ${this.#terminal.directory}: ` +
          `expected --compose-file, or one of ${NAMES.join(', ')}`,
      );
    }
    const override = await this.#firstOf(OVERRIDE_NAMES);
    return override === undefined ? [first] : [first, override];
  }

  async #firstOf(names: readonly string[]): Promise<string | undefined> {
    for (const name of names) {
      const path = resolvePath(this.#terminal.directory, name);
      // An unreadable Compose file counts as present, so that loading it later reports the error.
      const isThere = await this.#readFile(path).then(
        (content) => content !== undefined,
        () => true,
      );
      if (isThere) return name;
    }
    return undefined;
  }

  #readFile(path: string): Promise<Uint8Array | undefined> {
    const known = this.#contents.get(path);
    if (known !== undefined) return known;
    const source = path === this.#inputPath ? '-' : path;
    const reading = this.#terminal.readFile(source, FILE_BYTES_MAX);
    this.#contents.set(path, reading);
    return reading;
  }
}

export function showWarnings(terminal: Terminal, warnings: readonly Problem[]): void {
  for (const warning of warnings) terminal.writeError(`Warning: ${formatProblem(warning)}\n`);
}
