import { errorText } from '../../../core/coded-error.ts';
import { DotenvError, type DotenvOptions, readDotenv } from './dotenv.ts';
import { shownPath } from './file-path.ts';
import type { Lookup } from './interpolation.ts';
import { decodeText } from './source-text.ts';
import { type Problem, StackError, stackError } from './stack-error.ts';
import type { MapNode, Place, TreePath } from './tree.ts';
import { readYaml } from './yaml-reader.ts';

/** Reads an absolute path. Returns undefined for a missing file, and throws for other failures. */
export type ReadFile = (path: string) => Promise<Uint8Array | undefined>;

/** Place in a Compose file that names another file. Errors about reading that file cite it. */
export interface Referrer {
  readonly place: Place;
  readonly path: TreePath;
}

/** Reader for the Compose, env and secret files of a stack. Collects their warnings. */
export class SourceFiles {
  readonly #readFile: ReadFile;
  readonly #workingDirectory: string;
  /** Warnings in order of discovery. BOUNDED by one per value in the files. */
  readonly warnings: Problem[] = [];
  /** Warnings about characters that only look like YAML syntax. The list is BOUNDED like the warnings. */
  readonly #suspects: Problem[] = [];

  /** @param workingDirectory - Absolute path. Messages show files below it with relative paths. */
  constructor(readFile: ReadFile, workingDirectory: string) {
    this.#readFile = readFile;
    this.#workingDirectory = workingDirectory;
  }

  warn(problem: Problem): void {
    this.warnings.push(problem);
  }

  /**
   * Creates the error for invalid files. Adds the warnings that may name the cause: those about
   * the same value, and those about misleading characters in the same file.
   */
  failure(problems: readonly Problem[], options?: ErrorOptions): StackError {
    const files = new Set(problems.map(({ place }) => place.file));
    const keyOf = ({ place, path }: Problem) => JSON.stringify([place, path]);
    const values = new Set(problems.map(keyOf));
    const causes = [
      ...this.#suspects.filter(({ place }) => files.has(place.file)),
      ...this.warnings.filter((warning) => values.has(keyOf(warning))),
    ];
    return new StackError([...causes, ...problems], options);
  }

  /** Formats a path for messages, relative to the working directory if it is below that. */
  shown(path: string): string {
    return shownPath(this.#workingDirectory, path);
  }

  /** @throws {StackError} citing the referrer, if the file is missing or unreadable */
  async bytes(path: string, referrer: Referrer): Promise<Uint8Array> {
    const bytes = await this.optionalBytes(path, referrer);
    if (bytes !== undefined) return bytes;
    throw stackError(referrer.place, referrer.path, `there is no file ${this.shown(path)}`);
  }

  /** Reads an optional file. Returns undefined if the file does not exist. */
  async optionalBytes(path: string, referrer: Referrer): Promise<Uint8Array | undefined> {
    try {
      return await this.#readFile(path);
    } catch (error) {
      const message = errorText(error);
      throw stackError(referrer.place, referrer.path, message, { cause: error });
    }
  }

  async yaml(path: string, referrer: Referrer): Promise<MapNode[]> {
    const bytes = await this.bytes(path, referrer);
    return readYaml(this.text(bytes, path), this.shown(path), (problem) => {
      this.#suspects.push(problem);
      this.warn(problem);
    });
  }

  /** Reads an env file of `NAME=value` lines. `lookup` has the variables for interpolation. */
  async variables(path: string, referrer: Referrer, lookup: Lookup): Promise<Map<string, string>> {
    const bytes = await this.bytes(path, referrer);
    return this.parseVariables(bytes, path, lookup);
  }

  parseVariables(
    bytes: Uint8Array,
    path: string,
    lookup: Lookup,
    use: DotenvOptions['use'] = 'interpolation',
  ): Map<string, string> {
    const file = this.shown(path);
    const warn = (line: number, message: string) =>
      this.warn({ place: { file, line }, path: [], message });
    try {
      return readDotenv(this.text(bytes, path), lookup, { use, warn });
    } catch (error) {
      if (!(error instanceof DotenvError)) throw error;
      throw stackError({ file, line: error.line }, [], error.message, { cause: error });
    }
  }

  /** @throws {StackError} if the file is not text in UTF-8 or UTF-16 */
  text(bytes: Uint8Array, path: string): string {
    return decodeText(bytes, this.shown(path));
  }
}
