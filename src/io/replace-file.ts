import { mkdir, open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { toFileError } from './file-error.ts';

/** File content, as a string or as a stream of chunks. */
export type FileContent = string | AsyncIterable<string | Uint8Array>;

/**
 * Replaces a file atomically, so that a power failure leaves either the old or the new file. The
 * new file is durable when the call resolves, and only its owner can read it. Creates missing
 * directories. Calls for one path must not overlap.
 *
 * @throws {FileError} DISK_REFUSES if the disk is full or read-only. The old file then remains.
 * @throws {Error} if another system error occurs or the `content` stream throws. The old file then
 *   remains too.
 */
export async function replaceFile(path: string, content: FileContent): Promise<void> {
  const directory = dirname(path);
  const temporary = unfinishedPath(path);
  try {
    await makeDirectory(directory);
    await removeUnfinished(path);
    const file = await open(temporary, 'wx', 0o600);
    try {
      await file.writeFile(content);
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(temporary, path);
  } catch (error) {
    await removeUnfinished(path).catch(() => {});
    throw toFileError(path, error);
  }
  await syncDirectory(directory);
}

/**
 * Creates a directory and its missing parents with mode 0700. On a read-only file system, reports
 * EROFS instead of the misleading ENOENT of Node.js.
 *
 * @throws {Error} if the directory cannot be created
 */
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

/** Flushes a directory's entries to the disk. */
async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r');
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}
