import { parseExactJson } from '../core/int64.ts';
import { type Disk, SYSTEM_DISK } from './disk.ts';
import { FileError } from './file-error.ts';

/** Returns undefined for a missing file. Invalid JSON throws FILE_DAMAGED with `advice`. */
export async function readJsonFile(
  path: string,
  advice?: string,
  disk: Disk = SYSTEM_DISK,
): Promise<unknown> {
  const text = await disk.read(path);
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
export async function writeJsonFile(
  path: string,
  value: unknown,
  disk: Disk = SYSTEM_DISK,
  isCompact = false,
): Promise<void> {
  const text = isCompact ? JSON.stringify(value) : JSON.stringify(value, null, 2);
  await disk.replace(path, `${text}\n`, { durability: 'oldOrNew' });
}

export async function removeFile(path: string): Promise<void> {
  await SYSTEM_DISK.remove(path);
}
