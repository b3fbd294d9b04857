// Docker's multiplexed stream (Engine API, "attach"), which carries logs and the output of commands.
// A frame has a type, three zero bytes, the big-endian length of the payload, and the payload.
import { concatBytes, viewOf } from '../../core/byte-arrays.ts';

export const STDIN = 0;
export const STDOUT = 1;
export const STDERR = 2;
/** Type of the sender's own message, such as the engine's error (moby `pkg/stdcopy`: Systemerr). */
export const SYSTEM = 3;
export type OutputStream = typeof STDOUT | typeof STDERR;

const DECODER = new TextDecoder('utf-8', { ignoreBOM: true });
const HEADER_BYTES = 8;
/** Docker splits lines at 16 KiB, but some log drivers do not. Far more indicates another format. */
const PAYLOAD_BYTES_MAX = 4 * 1024 * 1024;

export interface Frame {
  readonly type: number;
  readonly payload: Uint8Array;
}

export class FrameError extends Error {
  override readonly name = 'FrameError';
  readonly detail: { readonly code: 'BAD_FRAME' } = { code: 'BAD_FRAME' };
}

/** Encodes a text as UTF-8. */
export function encodeFrame(type: number, content: Uint8Array | string): Uint8Array {
  const payload = typeof content === 'string' ? new TextEncoder().encode(content) : content;
  const header = Uint8Array.of(type, 0, 0, 0, 0, 0, 0, 0);
  viewOf(header).setUint32(4, payload.length);
  return concatBytes(header, payload);
}

export function frameText({ payload }: Frame): string {
  return DECODER.decode(payload);
}

/** Splits a stream into frames, regardless of chunk boundaries. */
export class FrameSplitter {
  /** Incomplete last frame. The buffer is BOUNDED by one frame plus one chunk. */
  #pending: Uint8Array = new Uint8Array();

  /** Yields the frames that `chunk` completes. An invalid header throws a {@link FrameError}. */
  *take(chunk: Uint8Array): Generator<Frame, void> {
    this.#pending = this.#pending.length === 0 ? chunk : concatBytes(this.#pending, chunk);
    while (this.#pending.length >= HEADER_BYTES) {
      const header = viewOf(this.#pending);
      const [type, length] = [header.getUint8(0), header.getUint32(4)];
      if (type > SYSTEM || length > PAYLOAD_BYTES_MAX) {
        throw new FrameError(
          `Cannot read a frame of stream ${type} and ${length} bytes: expected stream 0 to ${SYSTEM}, and up to ${PAYLOAD_BYTES_MAX} bytes`,
        );
      }
      const end = HEADER_BYTES + length;
      if (this.#pending.length < end) return;
      const payload = this.#pending.subarray(HEADER_BYTES, end);
      this.#pending = this.#pending.subarray(end);
      yield { type, payload };
    }
  }

  /** @throws {FrameError} if the stream has ended within a frame */
  end(): void {
    if (this.#pending.length === 0) return;
    throw new FrameError('Cannot read the output: it ended in the middle of a frame');
  }
}

/** @throws {FrameError} if a header is invalid, or the stream ends within a frame */
export async function* readFrames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Frame, void> {
  const frames = new FrameSplitter();
  for await (const chunk of chunks) yield* frames.take(chunk);
  frames.end();
}
