import { closeSync, constants, open as openCallback, writeFile } from 'node:fs';
import { readFile, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { promisify } from 'node:util';
import { FileError, toFileError } from './file-error.ts';
import { makeDirectory, unfinishedPath } from './replace-file.ts';

/** Flags of a new file whose writes return once the data is on the disk (open(2)). */
const DURABLE = constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC | constants.O_SYNC;

const open = promisify(openCallback);
const write = promisify(writeFile);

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
    const fd = await open(temporary, DURABLE, 0o600).catch(async () => {
      await makeDirectory(dirname(path));
      return await open(temporary, DURABLE, 0o600);
    });
    try {
      await write(fd, `${JSON.stringify(value, null, 2)}\n`);
    } finally {
      closeSync(fd); // no data is left to write, so the call needs no turn of the thread pool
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
