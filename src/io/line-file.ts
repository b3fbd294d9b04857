import { closeSync, constants, openSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { replaceFile } from './replace-file.ts';

/** Approximate size of one write of a large file. Other work can run between two writes. */
const CHUNK_CHARS = 65_536;

/** Omits an unterminated last line, which an interrupted write leaves. The file must exist. */
export async function readLines(path: string): Promise<string[]> {
  const lines = (await readFile(path, 'utf8')).split('\n');
  return lines.slice(0, -1);
}

/**
 * Appends lines to an existing file, and returns the number of characters. An interrupted call may
 * leave a truncated line. On a tmpfs, a synchronous write costs less than the thread pool.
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
 * Replaces a file atomically, and returns the number of characters. Only the owner can read it.
 * `lines` is consumed in chunks, between which other work may change the remaining lines.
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
