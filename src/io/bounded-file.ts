import { createReadStream } from 'node:fs';
import { operationFailed } from '../core/coded-error.ts';

const REASONS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied',
  EISDIR: 'it is a directory',
  ELOOP: 'too many symbolic links',
};

/**
 * Reads a file or a pipe to its end. Returns undefined if it does not exist. Throws an error with
 * the path if it is unreadable or larger than `bytesMax`.
 */
export async function readBoundedFile(
  path: string,
  bytesMax: number,
): Promise<Uint8Array | undefined> {
  try {
    return await readBounded(createReadStream(path, { end: bytesMax }), bytesMax, path);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT' || code === 'ENOTDIR') return undefined;
    if (code === undefined) throw error;
    const reason = REASONS[code] ?? code;
    throw operationFailed(`Cannot read ${path}: ${reason}`, { cause: error });
  }
}

/** Reads a stream to its end. Throws an error that names `what` if it exceeds `bytesMax`. */
export async function readBounded(
  stream: AsyncIterable<Uint8Array>,
  bytesMax: number,
  what: string,
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []; // The data read from the stream is BOUNDED by `bytesMax`.
  let length = 0;
  for await (const chunk of stream) {
    length += chunk.length;
    if (length > bytesMax) {
      throw operationFailed(`Cannot read ${what}: expected no more than ${bytesMax} bytes`);
    }
    chunks.push(chunk);
  }
  return new Uint8Array(Buffer.concat(chunks));
}
