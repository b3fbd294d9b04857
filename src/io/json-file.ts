import { open, readFile, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { FileError, toFileError } from './file-error.ts';
import { makeDirectory, unfinishedPath } from './replace-file.ts';

/**
 * Reads a JSON file.
 *
 * @param advice - Step that helps if the file is damaged.
 * @returns `undefined` if there is no such file
 * @throws {FileError} FILE_DAMAGED if it holds no JSON
 */
export async function readJsonFile(path: string, advice?: string): Promise<unknown> {
  const text = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return undefined;
    throw error;
  });
  if (text === undefined) return undefined;
  try {
    return JSON.parse(text);
  } catch (error) {
    const reason = text === '' ? 'it is empty' : 'it holds no valid JSON';
    throw new FileError({ code: 'FILE_DAMAGED', path, reason }, { cause: error, advice });
  }
}

/**
 * Writes a JSON file so that after a crash it holds either the old or the new value, whole. Only
 * the owner may read it. Calls for one path must not overlap: `SavedValue` and `VersionedFile` see to that.
 *
 * @throws {FileError} DISK_REFUSES if the disk is full or read-only; the old value stays then
 */
export async function writeJsonFile(path: string, value: unknown): Promise<void> {
  const temporary = unfinishedPath(path);
  try {
    const file = await open(temporary, 'w', 0o600).catch(async () => {
      await makeDirectory(dirname(path));
      return await open(temporary, 'w', 0o600);
    });
    try {
      await file.writeFile(`${JSON.stringify(value, null, 2)}\n`);
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(temporary, path);
  } catch (error) {
    // Half a file takes room that a full disk does not have.
    await rm(temporary, { force: true }).catch(() => {});
    throw toFileError(path, error);
  }
}

/** Removes a file, if it is there. */
export async function removeFile(path: string): Promise<void> {
  await rm(path, { force: true });
}
