// Docker's multiplexed stream (Engine API, "attach"). A frame has a type, three zero bytes, the
// big-endian length of the payload, and the payload.

export const STDIN = 0;
export const STDOUT = 1;
export const STDERR = 2;
export type OutputStream = typeof STDOUT | typeof STDERR;

const HEADER_BYTES = 8;
/** Maximum payload. The largest one is a command with its variables. */
const PAYLOAD_BYTES_MAX = 2 * 1024 * 1024;

export interface Frame {
  readonly type: number;
  readonly payload: Buffer;
}

export function encodeFrame(type: number, payload: Uint8Array): Buffer {
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt8(type);
  header.writeUInt32BE(payload.length, 4);
  return Buffer.concat([header, payload]);
}

/** @throws {RangeError} if a frame is too large, or the stream ends within one */
export async function* readFrames(chunks: AsyncIterable<Buffer>): AsyncGenerator<Frame> {
  let pending: Buffer = Buffer.alloc(0); // The buffer is BOUNDED by one frame plus one chunk.
  for await (const chunk of chunks) {
    pending = pending.length === 0 ? chunk : Buffer.concat([pending, chunk]);
    while (pending.length >= HEADER_BYTES) {
      const length = pending.readUInt32BE(4);
      if (length > PAYLOAD_BYTES_MAX) {
        throw new RangeError(`a frame has ${length} bytes, expected ${PAYLOAD_BYTES_MAX} at most`);
      }
      const end = HEADER_BYTES + length;
      if (pending.length < end) break;
      yield { type: pending.readUInt8(0), payload: pending.subarray(HEADER_BYTES, end) };
      pending = pending.subarray(end);
    }
  }
  if (pending.length > 0) throw new RangeError('the connection was closed within a frame');
}
