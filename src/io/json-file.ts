import { readFile, rm } from 'node:fs/promises';
import { parseExactJson } from '../core/int64.ts';
import { FileError, ignoreMissing } from './file-error.ts';
import { replaceFile } from './replace-file.ts';

/** Returns undefined for a missing file. Invalid JSON throws FILE_DAMAGED with `advice`. */
export async function readJsonFile(path: string, advice?: string): Promise<unknown> {
  const text = await readFile(path, 'utf8').catch(ignoreMissing);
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
  await replaceFile(path, `${JSON.stringify(value, null, 2)}\n`, { durability: 'oldOrNew' });
}

export async function removeFile(path: string): Promise<void> {
  await rm(path, { force: true });
}
