import type { z } from 'zod';
import { errorText } from '../core/coded-error.ts';
import { latestVersion, type Migration, migrate, NewerFormatError } from '../core/migration.ts';
import { Serial } from '../core/serial.ts';
import { type Disk, SYSTEM_DISK } from './disk.ts';
import { FileError } from './file-error.ts';
import { readJsonFile, writeJsonFile } from './json-file.ts';
import type { PendingWrites } from './pending-writes.ts';

const VERSION_FIELD = 'version';

export interface FileFormat<Value> {
  /** Schema of the file's content in the latest format version. */
  readonly schema: z.ZodType<Value>;
  /** Step `n`, counted from 1, converts version `n` to version `n + 1`. */
  readonly migrations: readonly Migration[];
  /** Returns the oldest version that can hold a value. The default is the latest. */
  versionFor?(value: Value): number;
  /** Advice to show the user if the file is damaged, such as the command that replaces the file. */
  readonly advice?: string;
  /** True to omit the indentation, which makes a large file several times slower to write. */
  readonly isCompact?: boolean;
}

/** JSON file whose older formats are migrated on read. Only the owner can read it. */
export class VersionedFile<Value extends object> {
  readonly path: string;
  readonly #format: FileFormat<Value>;
  readonly #pending: PendingWrites | undefined;
  readonly #disk: Disk;
  readonly #serial = new Serial();
  /** Number of successful writes and removals. A change cancels the retry of a failed write. */
  #changes = 0;

  /** @param pending - Retries the writes of {@link keep}. Without it, a disk error throws. */
  constructor(
    path: string,
    format: FileFormat<Value>,
    pending?: PendingWrites,
    disk: Disk = SYSTEM_DISK,
  ) {
    this.path = path;
    this.#format = format;
    this.#pending = pending;
    this.#disk = disk;
  }

  /** Error message of the write that {@link keep} still retries. Undefined if there is none. */
  get problem(): string | undefined {
    return this.#pending?.has(this.path) === true ? this.#pending.problem : undefined;
  }

  /**
   * Reads and validates the file, and rewrites an older format. Returns undefined if it is missing.
   * Throws FILE_DAMAGED or FILE_NEWER, and then leaves it unchanged.
   */
  async read(): Promise<Value | undefined> {
    const content = await readJsonFile(this.path, this.#format.advice, this.#disk);
    if (content === undefined) return undefined;
    const { value, found } = migrateFile(this.path, content, this.#format.migrations);
    const parsed = parseFile(this.path, value, this.#format);
    if (found < this.#versionFor(parsed)) await this.keep(parsed);
    return parsed;
  }

  /** Throws DISK_REFUSES if the disk is full or read-only. The old file then remains. */
  async write(value: Value): Promise<void> {
    await this.#serial.run(async () => {
      await this.#put(value);
      this.#changes += 1;
      this.#pending?.settle(this.path);
    });
  }

  /** Writes the file now, or retries later if the disk is full or read-only. */
  async keep(value: Value): Promise<void> {
    try {
      await this.write(value);
    } catch (error) {
      if (this.#pending === undefined) throw error;
      const changes = this.#changes;
      this.#pending.add(this.path, error, () =>
        this.#serial.run(async () => {
          if (changes === this.#changes) await this.#put(value);
        }),
      );
    }
  }

  async remove(): Promise<void> {
    await this.#serial.run(async () => {
      this.#pending?.settle(this.path);
      await this.#disk.remove(this.path);
      this.#changes += 1;
    });
  }

  async #put(value: Value): Promise<void> {
    await writeJsonFile(
      this.path,
      { [VERSION_FIELD]: this.#versionFor(value), ...value },
      this.#disk,
      this.#format.isCompact,
    );
  }

  #versionFor(value: Value): number {
    return this.#format.versionFor?.(value) ?? latestVersion(this.#format.migrations);
  }
}

type FileSchema<Value> = Pick<FileFormat<Value>, 'schema' | 'advice'>;

function parseFile<Value>(
  path: string,
  value: unknown,
  { schema, advice }: FileSchema<Value>,
): Value {
  const parsed = schema.safeParse(value);
  if (parsed.success) return parsed.data;
  const [issue] = parsed.error.issues;
  const reason = `${issue?.path.join('.')}: ${issue?.message}`;
  throw new FileError({ code: 'FILE_DAMAGED', path, reason }, { advice });
}

/** Throws FILE_NEWER if the format is too new, or FILE_DAMAGED if a migration step fails. */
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
    const reason = `it cannot be migrated: ${errorText(error)}`;
    throw new FileError({ code: 'FILE_DAMAGED', path, reason }, { cause: error });
  }
}

function withoutVersion(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || !(VERSION_FIELD in value)) return value;
  const { [VERSION_FIELD]: _, ...rest } = value;
  return rest;
}

/** Adds the latest format version to a value, producing the content of its JSON file. */
export function withVersion(value: object, migrations: readonly Migration[] = []): object {
  return { [VERSION_FIELD]: latestVersion(migrations), ...value };
}

/** Value in a JSON file of version 1. All saves during a write share one further write. */
export class SavedValue<Value> {
  readonly #path: string;
  readonly #disk: Disk;
  readonly #writes = new Serial();
  #next: Promise<void> | undefined;
  readonly #value: () => Value;

  /** @param value - Returns the current value. Each write calls it at its start. */
  constructor(path: string, value: () => Value, disk: Disk = SYSTEM_DISK) {
    this.#path = path;
    this.#value = value;
    this.#disk = disk;
  }

  /** Returns undefined if the file does not exist. Throws FILE_DAMAGED or FILE_NEWER. */
  async read(advice?: string): Promise<unknown> {
    return migrateFile(this.#path, await readJsonFile(this.#path, advice, this.#disk), []).value;
  }

  /** Like {@link read}, but also throws FILE_DAMAGED for a value that does not fit the schema. */
  async readAs<Saved>(format: FileSchema<Saved>): Promise<Saved | undefined> {
    const value = await this.read(format.advice);
    return value === undefined ? undefined : parseFile(this.#path, value, format);
  }

  /** Resolves when the current value is on the disk. */
  save(): Promise<void> {
    this.#next ??= this.#writes.run(async () => {
      this.#next = undefined;
      await writeJsonFile(this.#path, versioned(this.#value()), this.#disk);
    });
    return this.#next;
  }

  /** Removes the file after any pending write has finished. */
  async remove(): Promise<void> {
    await this.#writes.idle;
    await this.#disk.remove(this.#path);
  }
}

/** Adds the format version. An array cannot hold one, and always counts as version 1. */
function versioned(value: unknown): unknown {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
    ? withVersion(value)
    : value;
}
