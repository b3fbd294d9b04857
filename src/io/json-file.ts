import { closeSync, constants, open as openCallback, writeFile } from 'node:fs';
import { readFile, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { promisify } from 'node:util';
import { parseExactJson } from '../core/int64.ts';
import { FileError, toFileError } from './file-error.ts';
import { makeDirectory, unfinishedPath } from './replace-file.ts';

/** Flags that create a file whose writes return only after the data is on the disk (open(2)). */
const DURABLE = constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC | constants.O_SYNC;

const open = promisify(openCallback);
const write = promisify(writeFile);

/**
 * Reads a JSON file.
 *
 * @param advice - Recovery step for the error message if the file is damaged.
 * @returns `undefined` if the file does not exist
 * @throws {FileError} FILE_DAMAGED if the file contains no valid JSON
 */
export async function readJsonFile(path: string, advice?: string): Promise<unknown> {
  const text = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return undefined;
    throw error;
  });
  if (text === undefined) return undefined;
  try {
    return parseExactJson(text);
  } catch (error) {
    const reason = text === '' ? 'it is empty' : 'it holds no valid JSON';
    throw new FileError({ code: 'FILE_DAMAGED', path, reason }, { cause: error, advice });
  }
}

/**
 * Writes a JSON file atomically, so that a crash leaves either the old or the new value. Only the
 * owner can read the file. Calls for one path must not overlap, which `SavedValue` and
 * `VersionedFile` ensure.
 *
 * @throws {FileError} DISK_REFUSES if the disk is full or read-only. The old value then remains.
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
      closeSync(fd); // The data is already on the disk, so a synchronous close is fast.
    }
    await rename(temporary, path);
  } catch (error) {
    // Remove the partly written temporary file to free space, because the disk may be full.
    await rm(temporary, { force: true }).catch(() => {});
    throw toFileError(path, error);
  }
}

/** Removes a file if the file exists. */
export async function removeFile(path: string): Promise<void> {
  await rm(path, { force: true });
}
