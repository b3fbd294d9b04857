import { byteLines } from '../io/byte-lines.ts';
import type { LogRecord } from './task-runtime.ts';

/** Size of a frame header: stream type, three zero bytes and big-endian payload length. */
const HEADER_BYTES = 8;
/** Maximum payload of a frame. Docker splits lines at 16 KiB, but some log drivers do not. */
const FRAME_BYTES_MAX = 1_048_576;
const STDERR = 2;
/** Stream type of an error message (moby `pkg/stdcopy`: Systemerr). */
const SYSTEM_ERROR = 3;

/**
 * Parses a container's log stream into timestamped lines.
 *
 * @param bytes - Log stream from the Docker Engine, with timestamps. The stream consists of frames
 *   unless the container has a TTY (Docker API, `ContainerAttach`: stream format).
 * @throws {Error} if the framing is invalid, or if the engine sends an error frame
 */
export async function* logRecords(
  bytes: AsyncIterable<Uint8Array>,
  { tty }: { readonly tty: boolean },
): AsyncGenerator<LogRecord, void, undefined> {
  const pieces = tty ? lines(bytes) : frames(bytes);
  for await (const { stream, payload } of pieces) {
    const record = recordOf(stream, payload.toString('utf8'), tty ? '\r\n' : '\n');
    if (record !== undefined) yield record;
  }
}

interface Piece {
  readonly stream: LogRecord['stream'];
  readonly payload: Buffer;
}

async function* frames(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Piece> {
  let pending = Buffer.alloc(0); // The buffer of unparsed container log data is BOUNDED by one log frame plus one network read.
  for await (const chunk of bytes) {
    pending = pending.length === 0 ? Buffer.from(chunk) : Buffer.concat([pending, chunk]);
    let at = 0;
    while (pending.length - at >= HEADER_BYTES) {
      const length = pending.readUInt32BE(at + 4);
      if (length > FRAME_BYTES_MAX) throw new Error('The log of the container is not in frames');
      if (pending.length - at - HEADER_BYTES < length) break;
      const kind = pending[at] ?? 0;
      const payload = pending.subarray(at + HEADER_BYTES, at + HEADER_BYTES + length);
      if (kind === SYSTEM_ERROR) throw new Error(payload.toString('utf8').trim());
      yield { stream: kind === STDERR ? 'stderr' : 'stdout', payload };
      at += HEADER_BYTES + length;
    }
    pending = pending.subarray(at);
  }
}

async function* lines(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Piece> {
  for await (const payload of byteLines(bytes, FRAME_BYTES_MAX))
    yield { stream: 'stdout', payload };
}

/**
 * Parses a Docker log entry of the form `<RFC 3339 time> <text>`. Text without a line ending
 * continues in the next entry.
 *
 * @param end - Line ending to strip. A TTY adds a carriage return.
 */
function recordOf(stream: LogRecord['stream'], text: string, end: string): LogRecord | undefined {
  const space = text.indexOf(' ');
  const timestampMs = Date.parse(text.slice(0, space));
  if (space < 0 || Number.isNaN(timestampMs)) return undefined;
  const partial = !text.endsWith('\n');
  const line = text.slice(space + 1, text.endsWith(end) ? -end.length : partial ? undefined : -1);
  return { timestampMs, stream, line, partial };
}
