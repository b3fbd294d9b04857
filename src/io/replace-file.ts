import { constants } from 'node:fs';
import { type FileHandle, mkdir, open, rename, rm, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { toFileError } from './file-error.ts';

const { O_CREAT, O_EXCL, O_SYNC, O_TRUNC, O_WRONLY } = constants;

type Chunk = string | Uint8Array;
export type FileContent = Chunk | Iterable<Chunk> | AsyncIterable<Chunk>;

/** State after a power failure: the new file, either file, or anything, which suits a tmpfs. */
type Durability = 'new' | 'oldOrNew' | 'none';

export interface AtomicWrite {
  readonly durability: Durability;
  readonly makesDirectory?: boolean;
  /** True to never reuse a leftover temporary file, which somebody else may have placed. */
  readonly isExclusive?: boolean;
  /** Path of the unfinished file. Without a unique one, calls for one path must not overlap. */
  readonly temporary?: string;
  /** Sets the owner or the mode of the written file. */
  readonly prepare?: (file: FileHandle) => Promise<void>;
  readonly beforeRename?: () => Promise<void>;
}

/**
 * Writes a temporary file that only its owner can read, and renames it to `path`. If that fails, or
 * `content` throws, the old file remains.
 */
export async function writeAtomically(
  path: string,
  content: FileContent,
  options: AtomicWrite,
): Promise<void> {
  const { durability, isExclusive, temporary = unfinishedPath(path), prepare } = options;
  const isWhole = typeof content === 'string' || content instanceof Uint8Array;
  // A single write with O_SYNC needs only one turn of the thread pool.
  const isSingle = isWhole && prepare === undefined;
  const syncsWrite = isSingle && durability !== 'none';
  const flags = O_WRONLY | O_CREAT | (isExclusive ? O_EXCL : O_TRUNC) | (syncsWrite ? O_SYNC : 0);
  const create = async <Result>(attempt: () => Promise<Result>): Promise<Result> =>
    await attempt().catch(async () => {
      if (options.makesDirectory) await makeDirectory(dirname(path));
      if (isExclusive) await rm(temporary, { force: true });
      return await attempt();
    });
  try {
    if (isSingle) await create(() => writeFile(temporary, content, { flag: flags, mode: 0o600 }));
    else {
      const file = await create(() => open(temporary, flags, 0o600));
      try {
        await file.writeFile(content);
        await prepare?.(file);
        if (durability !== 'none') await file.sync();
      } finally {
        await file.close();
      }
    }
    await options.beforeRename?.();
    await rename(temporary, path);
  } catch (error) {
    await rm(temporary, { force: true }).catch(() => {}); // The disk may be full.
    throw error;
  }
  if (durability === 'new') await syncToDisk(dirname(path));
}

/** Also creates missing directories. Throws DISK_REFUSES if the disk is full or read-only. */
export async function replaceFile(
  path: string,
  content: FileContent,
  options: AtomicWrite = { durability: 'new', isExclusive: true },
): Promise<void> {
  await writeAtomically(path, content, { ...options, makesDirectory: true }).catch(
    (error: unknown) => {
      throw toFileError(path, error);
    },
  );
}

/** Creates a path with mode 0700. Reports EROFS where Node.js reports a misleading ENOENT. */
export async function makeDirectory(path: string): Promise<void> {
  try {
    await mkdir(path, { recursive: true, mode: 0o700 });
  } catch (error) {
    const isMissing = error instanceof Error && 'code' in error && error.code === 'ENOENT';
    if (!isMissing || dirname(path) === path) throw error;
    await makeDirectory(dirname(path));
    await mkdir(path, { mode: 0o700 });
  }
}

/** Removes the temporary file that an interrupted {@link replaceFile} of `path` left behind. */
export async function removeUnfinished(path: string): Promise<void> {
  await rm(unfinishedPath(path), { force: true });
}

/** Returns the path of the temporary file that is written and then renamed to `path`. */
export function unfinishedPath(path: string): string {
  return `${path}.new`;
}

/** Flushes a file, or the entries of a directory. */
export async function syncToDisk(path: string): Promise<void> {
  const file = await open(path, 'r');
  await file.sync().finally(() => file.close());
}
