const UTF8_ENCODER = new TextEncoder();
const UTF8_DECODER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Maximum length at which a plain loop converts ASCII faster than the built-in codecs. */
const SHORT_BYTES = 48;

export function utf8Bytes(text: string): Uint8Array {
  return UTF8_ENCODER.encode(text);
}

/** Checks whether copying the text's code units is the fastest way to encode it as UTF-8. */
export function isShortAscii(text: string): boolean {
  if (text.length > SHORT_BYTES) return false;
  for (let index = 0; index < text.length; index++) if (text.charCodeAt(index) > 0x7f) return false;
  return true;
}

/** Decodes UTF-8 that is likely to recur, with a cache. Returns undefined if it is invalid. */
export function utf8Text(bytes: Uint8Array, start = 0, end = bytes.length): string | undefined {
  if (end - start > SHORT_BYTES) return newUtf8Text(bytes.subarray(start, end));
  const place = hashOf(bytes, start, end) % RECENT_TEXTS;
  const recent = RECENT[place];
  if (recent?.length === end - start && isAsciiAt(recent, bytes, start)) return recent;
  const text = newUtf8Text(bytes.subarray(start, end));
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

function hashOf(bytes: Uint8Array, start: number, end: number): number {
  let hash = 0x811c_9dc5 | 0;
  for (let index = start; index < end; index++) {
    hash = Math.imul(hash ^ (bytes[index] ?? 0), 0x0100_0193);
  }
  return (hash ^ (hash >>> 15)) >>> 0;
}

/** Checks whether `text` is pure ASCII and equals the bytes from `start` on. */
function isAsciiAt(text: string, bytes: Uint8Array, start: number): boolean {
  for (let index = 0; index < text.length; index++) {
    const code = text.charCodeAt(index);
    if (code !== bytes[start + index] || code > 0x7f) return false;
  }
  return true;
}

export function bytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, index) => byte === b[index]);
}

/** Largest array that V8 keeps in its heap. Larger ones, and any with a view, cost a `malloc`. */
const IN_HEAP_BYTES = 64;
/** Least size of a grown buffer. Any gossip packet fits. */
const GROWN_BYTES = 1_536;

/** Append-only byte buffer that grows as needed. Numbers are written big-endian. */
export class ByteWriter {
  #bytes = new Uint8Array(IN_HEAP_BYTES);
  #length = 0;

  uint8(value: number): this {
    const offset = this.#reserve(1);
    this.#bytes[offset] = value;
    return this;
  }

  uint16(value: number): this {
    return this.uint8(value >>> 8).uint8(value);
  }

  uint32(value: number): this {
    return this.uint16(value >>> 16).uint16(value);
  }

  /** Writes a 64-bit integer in two's complement. */
  int64(value: bigint): this {
    const word = (bits: bigint): number => Number(BigInt.asUintN(32, bits));
    return this.uint32(word(value >> 32n)).uint32(word(value));
  }

  float64(value: number): this {
    const offset = this.#reserve(8);
    new DataView(this.#bytes.buffer).setFloat64(offset, value);
    return this;
  }

  bytes(value: Uint8Array): this {
    const offset = this.#reserve(value.length);
    this.#bytes.set(value, offset);
    return this;
  }

  /** Writes a text for which {@link isShortAscii} holds. */
  ascii(text: string): this {
    const offset = this.#reserve(text.length);
    for (let index = 0; index < text.length; index++) {
      this.#bytes[offset + index] = text.charCodeAt(index);
    }
    return this;
  }

  /** Returns a copy of the bytes written so far. */
  finish(): Uint8Array {
    return this.#bytes.slice(0, this.#length);
  }

  /** Returns the offset of `size` new bytes. May replace `#bytes`, so call it first. */
  #reserve(size: number): number {
    const offset = this.#length;
    this.#length += size;
    if (this.#length > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(this.#length, this.#bytes.length * 2, GROWN_BYTES));
      grown.set(this.#bytes);
      this.#bytes = grown;
    }
    return offset;
  }
}
