const LENGTH_BYTES = 2;
/** Initial buffer size. It grows as bytes arrive, so a large length prefix costs no memory. */
const FIRST_BYTES = 512;
const NOTHING = new Uint8Array();

/**
 * Decoder for length-prefixed DNS messages on a TCP stream (RFC 1035 section 4.2.2). Memory use is
 * BOUNDED by one message plus the latest chunk of received bytes.
 */
export class StreamFrames {
  #input: Uint8Array = NOTHING;
  /** First byte of the length prefix, while the second has not arrived. */
  #high: number | undefined;
  /** Length of the message being read. Undefined between messages. */
  #length: number | undefined;
  #message: Uint8Array = NOTHING;
  #filled = 0;

  /** Adds bytes. Call only after {@link StreamFrames.next} has returned undefined. */
  push(chunk: Uint8Array): void {
    this.#input = chunk;
  }

  /** Returns the next message in a buffer of its own, or undefined if more bytes are needed. */
  next(): Uint8Array | undefined {
    while (this.#length === undefined) {
      const byte = this.#input[0];
      if (byte === undefined) return undefined;
      this.#input = this.#input.subarray(1);
      if (this.#high === undefined) this.#high = byte;
      else this.#begin((this.#high << 8) | byte);
    }
    const part = this.#input.subarray(0, this.#length - this.#filled);
    this.#grow(this.#filled + part.length);
    this.#message.set(part, this.#filled);
    this.#filled += part.length;
    this.#input = this.#input.subarray(part.length);
    if (this.#filled < this.#length) return undefined;
    const message = this.#message.subarray(0, this.#length);
    this.#length = undefined;
    return message;
  }

  #begin(length: number): void {
    this.#high = undefined;
    this.#length = length;
    this.#message = new Uint8Array(Math.min(length, FIRST_BYTES));
    this.#filled = 0;
  }

  #grow(bytes: number): void {
    if (bytes <= this.#message.length) return;
    const wider = new Uint8Array(Math.min(this.#length ?? 0, Math.max(bytes, 2 * this.#filled)));
    wider.set(this.#message.subarray(0, this.#filled));
    this.#message = wider;
  }
}

/** Prepends the two-byte length prefix that a DNS message needs on TCP. */
export function streamFrame(message: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(LENGTH_BYTES + message.length);
  new DataView(bytes.buffer).setUint16(0, message.length);
  bytes.set(message, LENGTH_BYTES);
  return bytes;
}
