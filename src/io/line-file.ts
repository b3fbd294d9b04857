import { closeSync, constants, openSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { replaceFile } from './replace-file.ts';

/**
 * Approximate number of characters per write when a large file is rewritten. The event loop can run
 * other work between two writes.
 */
const CHUNK_CHARS = 65_536;

/**
 * Reads the lines of a file. Omits an unterminated last line, which comes from an interrupted
 * write.
 *
 * @throws {Error} if the file is missing or unreadable
 */
export async function readLines(path: string): Promise<string[]> {
  const lines = (await readFile(path, 'utf8')).split('\n');
  return lines.slice(0, -1);
}

/**
 * Appends lines to an existing file synchronously. An interrupted call may leave a truncated last
 * line. The file should be on a tmpfs, where a write costs less than a trip through the thread
 * pool.
 *
 * @returns the number of characters appended
 */
export function appendLines(path: string, lines: readonly string[]): number {
  const text = lines.map((line) => `${line}\n`).join('');
  const file = openSync(path, constants.O_WRONLY | constants.O_APPEND);
  try {
    writeFileSync(file, text);
  } finally {
    closeSync(file);
  }
  return text.length;
}

/**
 * Replaces a file of lines atomically, so that a crash leaves either the old or the new lines. Only
 * the owner can read the file.
 *
 * @param lines - Lines to write, consumed in chunks. Other work runs between chunks and may change
 *   the remaining lines.
 * @returns the number of characters written
 */
export async function replaceLines(path: string, lines: Iterable<string>): Promise<number> {
  let written = 0;
  function* chunks(): Generator<string> {
    let chunk = '';
    for (const line of lines) {
      chunk += `${line}\n`;
      written += line.length + 1;
      if (chunk.length < CHUNK_CHARS) continue;
      yield chunk;
      chunk = '';
    }
    yield chunk;
  }
  await replaceFile(path, chunks(), { durability: 'none' });
  return written;
}
