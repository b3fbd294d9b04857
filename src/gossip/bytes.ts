const UTF8_ENCODER = new TextEncoder();
const UTF8_DECODER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Maximum length at which a plain loop converts ASCII faster than the built-in codecs. */
const SHORT_BYTES = 48;

export function utf8Bytes(text: string): Uint8Array {
  return shortAscii(text) ?? UTF8_ENCODER.encode(text);
}

function shortAscii(text: string): Uint8Array | undefined {
  if (text.length > SHORT_BYTES) return undefined;
  const bytes = new Uint8Array(text.length);
  for (let index = 0; index < text.length; index++) {
    const code = text.charCodeAt(index);
    if (code > 0x7f) return undefined;
    bytes[index] = code;
  }
  return bytes;
}

/** Decodes UTF-8 that is likely to recur, with a cache. Returns undefined if it is invalid. */
export function utf8Text(bytes: Uint8Array): string | undefined {
  if (bytes.length > SHORT_BYTES) return newUtf8Text(bytes);
  const place = hashOf(bytes) % RECENT_TEXTS;
  const recent = RECENT[place];
  if (recent !== undefined && isAsciiOf(recent, bytes)) return recent;
  const text = newUtf8Text(bytes);
  if (text !== undefined) RECENT[place] = text;
  return text;
}

/**
 * Number of entries in the cache of decoded UTF-8 strings. Field names and node names recur often,
 * and a cache hit is five times faster than decoding. The cache is BOUNDED to this many strings of
 * at most {@link SHORT_BYTES}.
 */
const RECENT_TEXTS = 16_384;
const RECENT: (string | undefined)[] = new Array<string | undefined>(RECENT_TEXTS).fill(undefined);

/** Decodes UTF-8 that rarely recurs, without the cache. Returns undefined if it is invalid. */
export function newUtf8Text(bytes: Uint8Array): string | undefined {
  try {
    return UTF8_DECODER.decode(bytes);
  } catch {
    return undefined;
  }
}

function hashOf(bytes: Uint8Array): number {
  let hash = 0x811c_9dc5;
  for (let index = 0; index < bytes.length; index++) {
    hash = Math.imul(hash ^ (bytes[index] ?? 0), 0x0100_0193);
  }
  return (hash ^ (hash >>> 15)) >>> 0;
}

/** Checks whether `text` is pure ASCII and equals `bytes`. */
function isAsciiOf(text: string, bytes: Uint8Array): boolean {
  if (text.length !== bytes.length) return false;
  for (let index = 0; index < bytes.length; index++) {
    const code = text.charCodeAt(index);
    if (code !== bytes[index] || code > 0x7f) return false;
  }
  return true;
}

export function bytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, index) => byte === b[index]);
}

/** Append-only byte buffer that grows as needed. Numbers are written big-endian. */
export class ByteWriter {
  #bytes = new Uint8Array(256);
  #view = new DataView(this.#bytes.buffer);
  #length = 0;

  uint8(value: number): this {
    const offset = this.#reserve(1);
    this.#view.setUint8(offset, value);
    return this;
  }

  uint16(value: number): this {
    const offset = this.#reserve(2);
    this.#view.setUint16(offset, value);
    return this;
  }

  uint32(value: number): this {
    const offset = this.#reserve(4);
    this.#view.setUint32(offset, value);
    return this;
  }

  /** Writes a 64-bit integer in two's complement. */
  int64(value: bigint): this {
    const offset = this.#reserve(8);
    this.#view.setBigInt64(offset, value);
    return this;
  }

  float64(value: number): this {
    const offset = this.#reserve(8);
    this.#view.setFloat64(offset, value);
    return this;
  }

  bytes(value: Uint8Array): this {
    const offset = this.#reserve(value.length);
    this.#bytes.set(value, offset);
    return this;
  }

  /** Returns a copy of the bytes written so far. */
  finish(): Uint8Array {
    return this.#bytes.slice(0, this.#length);
  }

  /** Returns the offset of `size` new bytes. May replace `#bytes` and `#view`, so call it first. */
  #reserve(size: number): number {
    const offset = this.#length;
    this.#length += size;
    if (this.#length > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(this.#length, this.#bytes.length * 2));
      grown.set(this.#bytes.subarray(0, offset));
      this.#bytes = grown;
      this.#view = new DataView(grown.buffer);
    }
    return offset;
  }
}
