import { byteLines } from '../../io/byte-lines.ts';
import { FrameSplitter, frameText, STDERR, SYSTEM } from '../../protocol/docker/docker-frames.ts';
import type { LogRecord } from '../task-runtime.ts';
import { LogReplay } from './log-replay.ts';

/** Maximum length of a terminal's line. Docker splits lines at 16 KiB, but some log drivers do not. */
const LINE_BYTES_MAX = 1_048_576;
/** Start of an entry: its time in RFC 3339, and its attributes, which may be empty. */
const HEAD = /^(\S+) (\S*) /;

/**
 * Parses a container's log stream into timestamped lines.
 *
 * @param bytes - Log stream from the Docker Engine, with timestamps and details. It consists of
 *   frames unless the container has a TTY (Docker API, `ContainerAttach`: stream format).
 * @param mayReplay - True if the engine can send entries twice, which are then dropped.
 * @throws {Error} if the framing is invalid, or if the engine sends an error frame
 */
export async function* logRecords(
  bytes: AsyncIterable<Uint8Array>,
  { tty }: { readonly tty: boolean },
  mayReplay = false,
): AsyncGenerator<LogRecord, void, undefined> {
  const pieces = tty ? lines(bytes) : frames(bytes);
  const replays = { stdout: new LogReplay(), stderr: new LogReplay() };
  // Nanoseconds since 1970 do not fit into a number.
  let originMs: number | undefined;
  for await (const { stream, text } of pieces) {
    const record = recordOf(stream, text, tty ? '\r\n' : '\n');
    if (record === undefined) continue;
    if (mayReplay) {
      originMs ??= record.timestampMs;
      const restNs = Number(/^[^ .]+\.\d{3}(\d{6})/.exec(text)?.[1] ?? 0);
      const stampNs = (record.timestampMs - originMs) * 1e6 + restNs;
      if (replays[stream].repeats(stampNs, record.line, record.partial)) continue;
    }
    yield record;
  }
}

interface Piece {
  readonly stream: LogRecord['stream'];
  readonly text: string;
}

/** Ignores an incomplete last frame, as after an abort. */
async function* frames(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Piece> {
  const splitter = new FrameSplitter();
  for await (const chunk of bytes) {
    for (const frame of splitter.take(chunk)) {
      const text = frameText(frame);
      if (frame.type === SYSTEM) throw new Error(text.trim());
      yield { stream: frame.type === STDERR ? 'stderr' : 'stdout', text };
    }
  }
}

/** Without frames, only their common head separates the pieces of a long line. */
async function* lines(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<Piece> {
  for await (const line of byteLines(bytes, LINE_BYTES_MAX)) {
    const text = line.toString();
    const head = HEAD.exec(text)?.[0];
    if (head === undefined) continue;
    for (const piece of text.split(head).slice(1)) yield { stream: 'stdout', text: head + piece };
  }
}

/**
 * Parses a Docker log entry after its {@link HEAD}. Text without a line ending
 * continues in the next entry.
 *
 * @param end - Line ending to strip. A TTY adds a carriage return.
 */
function recordOf(stream: LogRecord['stream'], text: string, end: string): LogRecord | undefined {
  const [head = '', time = '', attributes] = HEAD.exec(text) ?? [];
  const timestampMs = Date.parse(time);
  if (Number.isNaN(timestampMs)) return undefined;
  const partial = !text.endsWith('\n');
  const line = text.slice(head.length, text.endsWith(end) ? -end.length : partial ? undefined : -1);
  return { timestampMs, stream, line, partial, ...(attributes && { attributes }) };
}
