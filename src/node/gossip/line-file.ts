import type { Disk } from '../../io/disk.ts';

/** Approximate size of one write of a large file. Other work can run between two writes. */
const CHUNK_CHARS = 65_536;

/** Omits an unterminated last line, which an interrupted write leaves. Undefined for a missing file. */
export async function readLines(disk: Disk, path: string): Promise<string[] | undefined> {
  return (await disk.read(path))?.split('\n').slice(0, -1);
}

/**
 * Appends lines to an existing file, and returns the number of characters. An interrupted call may
 * leave a truncated line.
 */
export function appendLines(disk: Disk, path: string, lines: readonly string[]): number {
  const text = lines.map((line) => `${line}\n`).join('');
  disk.append(path, text);
  return text.length;
}

/**
 * Replaces a file atomically, and returns the number of characters. Only the owner can read it.
 * `lines` is consumed in chunks, between which other work may change the remaining lines.
 */
export async function replaceLines(
  disk: Disk,
  path: string,
  lines: Iterable<string>,
): Promise<number> {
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
  await disk.replace(path, chunks(), { durability: 'none' });
  return written;
}
