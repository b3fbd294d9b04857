import type { z } from 'zod';
import { latestVersion, type Migration, migrate, NewerFormatError } from '../core/migration.ts';
import { FileError } from './file-error.ts';
import { readJsonFile, removeFile, writeJsonFile } from './json-file.ts';
import type { PendingWrites } from './pending-writes.ts';

/** Property of a JSON file that holds the version of its format. */
const VERSION_FIELD = 'version';

/** Format of a {@link VersionedFile}. */
export interface FileFormat<Value> {
  /** Reads the latest version. */
  readonly schema: z.ZodType<Value>;
  /** Step `n`, counted from 1, turns version `n` into the next one. */
  readonly migrations: readonly Migration[];
  /** Advice for a damaged file, such as the command that replaces it. */
  readonly advice?: string;
}

/** A JSON file of the state directory, in any version of its format. Only its owner may read it. */
export class VersionedFile<Value extends object> {
  readonly path: string;
  readonly #format: FileFormat<Value>;
  readonly #pending: PendingWrites | undefined;
  /** Settles when the last write has. */
  #work: Promise<unknown> = Promise.resolve();
  /** Number of writes and removals that succeeded. Each makes earlier values that wait for the disk outdated. */
  #changes = 0;

  /** @param pending - Takes the writes of {@link keep} that the disk refuses; without it they fail. */
  constructor(path: string, format: FileFormat<Value>, pending?: PendingWrites) {
    this.path = path;
    this.#format = format;
    this.#pending = pending;
  }

  /**
   * Reads the file. One of an older format is written anew once all of it was understood.
   *
   * @returns undefined if there is no such file
   * @throws {FileError} FILE_DAMAGED, or FILE_NEWER; the file stays as it is then
   */
  async read(): Promise<Value | undefined> {
    const content = await readJsonFile(this.path, this.#format.advice);
    if (content === undefined) return undefined;
    const { value, found } = migrateFile(this.path, content, this.#format.migrations);
    const parsed = this.#format.schema.safeParse(value);
    if (!parsed.success) {
      const [issue] = parsed.error.issues;
      const reason = `${issue?.path.join('.')}: ${issue?.message}`;
      const { advice } = this.#format;
      throw new FileError({ code: 'FILE_DAMAGED', path: this.path, reason }, { advice });
    }
    if (found < latestVersion(this.#format.migrations)) await this.keep(parsed.data);
    return parsed.data;
  }

  /** Writes the file. @throws {FileError} DISK_REFUSES; the old file stays then */
  async write(value: Value): Promise<void> {
    await this.#inTurn(async () => {
      await this.#put(value);
      this.#changes += 1;
      this.#pending?.settle(this.path);
    });
  }

  /** Writes the file now, or when a disk that is full or read-only takes data again. */
  async keep(value: Value): Promise<void> {
    try {
      await this.write(value);
    } catch (error) {
      if (this.#pending === undefined) throw error;
      const changes = this.#changes;
      this.#pending.add(this.path, error, () =>
        this.#inTurn(async () => {
          if (changes === this.#changes) await this.#put(value);
        }),
      );
    }
  }

  /** Removes the file, if it is there. */
  async remove(): Promise<void> {
    await this.#inTurn(async () => {
      this.#pending?.settle(this.path);
      await removeFile(this.path);
      this.#changes += 1;
    });
  }

  async #put(value: Value): Promise<void> {
    await writeJsonFile(this.path, withVersion(value, this.#format.migrations));
  }

  async #inTurn(step: () => Promise<void>): Promise<void> {
    const done = this.#work.then(step);
    this.#work = done.catch(() => {});
    await done;
  }
}

/**
 * Brings the content of a JSON file to the latest version of its format.
 *
 * @throws {FileError} FILE_NEWER, or FILE_DAMAGED if a step cannot read it
 */
export function migrateFile(
  path: string,
  content: unknown,
  migrations: readonly Migration[],
): { readonly value: unknown; readonly found: number } {
  try {
    const { value, found } = migrate(content, VERSION_FIELD, migrations);
    return { value: withoutVersion(value), found };
  } catch (error) {
    if (error instanceof NewerFormatError) {
      const { found, supported } = error;
      throw new FileError({ code: 'FILE_NEWER', path, found, supported }, { cause: error });
    }
    const reason = `it cannot be migrated: ${error instanceof Error ? error.message : error}`;
    throw new FileError({ code: 'FILE_DAMAGED', path, reason }, { cause: error });
  }
}

function withoutVersion(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || !(VERSION_FIELD in value)) return value;
  const { [VERSION_FIELD]: _, ...rest } = value;
  return rest;
}

/** Content of a JSON file: a value, and the version of its format. */
export function withVersion(value: object, migrations: readonly Migration[] = []): object {
  return { [VERSION_FIELD]: latestVersion(migrations), ...value };
}

/**
 * A value that is kept in a JSON file. Changes that come while it is written share the next write: each waits
 * for one that holds it, and none for more than two. The format of the file has version 1.
 */
export class SavedValue<Value> {
  readonly #path: string;
  #writing: Promise<void> = Promise.resolve();
  #next: Promise<void> | undefined;
  readonly #value: () => Value;

  /** @param value - What is to be kept, when it is written. */
  constructor(path: string, value: () => Value) {
    this.#path = path;
    this.#value = value;
  }

  /** Reads the value that was saved last; undefined if there is none. @throws {FileError} FILE_DAMAGED or FILE_NEWER */
  async read(): Promise<unknown> {
    return migrateFile(this.#path, await readJsonFile(this.#path), []).value;
  }

  /** Resolves when the value as it is now is on the disk. @throws {Error} if it cannot be written */
  save(): Promise<void> {
    this.#next ??= this.#writing
      .catch(() => {}) // whoever waited for it has been told
      .then(async () => {
        this.#next = undefined;
        await writeJsonFile(this.#path, versioned(this.#value()));
      });
    this.#writing = this.#next;
    return this.#next;
  }

  /** Removes the file, after what is being written. */
  async remove(): Promise<void> {
    await this.#writing.catch(() => {});
    await removeFile(this.#path);
  }
}

/** A list has no room for a version: version 1 is what has none. */
function versioned(value: unknown): unknown {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
    ? withVersion(value)
    : value;
}
