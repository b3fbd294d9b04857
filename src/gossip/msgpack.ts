import { ByteWriter, isShortAscii, utf8Bytes, utf8Text } from './bytes.ts';

/**
 * Decoded value in memberlist's MessagePack dialect (hashicorp/go-msgpack with `WriteExt` off). The
 * dialect follows the old specification: text and bytes share the type "raw", and str8, bin and ext
 * do not exist.
 */
export type MsgpackValue =
  | null
  | boolean
  | number
  | Uint8Array
  | readonly MsgpackValue[]
  | ReadonlyMap<string, MsgpackValue>;

/**
 * Value that {@link encodeMsgpack} accepts. Strings become MessagePack raw values, and objects
 * become maps. JavaScript reorders integer-like object keys, so use a `Map` to preserve the order
 * of such keys.
 */
export type MsgpackInput =
  | null
  | boolean
  | number
  | string
  | Uint8Array
  | readonly MsgpackInput[]
  | ReadonlyMap<string, MsgpackInput>
  | { readonly [key: string]: MsgpackInput };

/**
 * Reason why MessagePack decoding failed. Only 'truncated' can be resolved by more input.
 * 'unsafe-integer' means an integer above 2^53 - 1, which no protocol field needs.
 */
export type MsgpackFault =
  | 'truncated'
  | 'too-deep'
  | 'too-many-values'
  | 'unsupported-type'
  | 'unsafe-integer'
  | 'bad-map-key';

export type MsgpackResult =
  | { readonly ok: true; readonly value: MsgpackValue; readonly end: number }
  | { readonly ok: false; readonly fault: MsgpackFault };

/** Maximum nesting depth of MessagePack arrays and maps. Gossip messages need 4 levels. */
export const MSGPACK_DEPTH_MAX = 8;

/**
 * Maximum number of values in one decoded MessagePack message. An empty map takes one input byte
 * but hundreds of bytes of memory. serf's push/pull state for 65,536 members has 200,000 values.
 * Specific to weft.
 */
export const MSGPACK_VALUES_MAX = 262_144;

/** Uses the shortest form for integers and lengths. */
export function writeMsgpack(writer: ByteWriter, value: MsgpackInput): void {
  if (value === null) writer.uint8(0xc0);
  else if (typeof value === 'boolean') writer.uint8(value ? 0xc3 : 0xc2);
  else if (typeof value === 'number') writeNumber(writer, value);
  else if (typeof value === 'string') writeText(writer, value);
  else if (value instanceof Uint8Array) writeRaw(writer, value);
  else if (isArray(value)) {
    writeLength(writer, value.length, { fixed: 0x90, fixedMax: 15, wide: 0xdc });
    for (const item of value) writeMsgpack(writer, item);
  } else {
    const entries = value instanceof Map ? [...value] : Object.entries(value);
    writeLength(writer, entries.length, { fixed: 0x80, fixedMax: 15, wide: 0xde });
    for (const [key, item] of entries) {
      writeText(writer, key);
      writeMsgpack(writer, item);
    }
  }
}

export function encodeMsgpack(value: MsgpackInput): Uint8Array {
  const writer = new ByteWriter();
  writeMsgpack(writer, value);
  return writer.finish();
}

// Checks whether `value` is an array. `Array.isArray` does not narrow readonly arrays.
function isArray(value: object): value is readonly MsgpackInput[] {
  return Array.isArray(value);
}

const RAW_TYPES = { fixed: 0xa0, fixedMax: 31, wide: 0xda } as const;

function writeText(writer: ByteWriter, text: string): void {
  if (isShortAscii(text)) {
    writeLength(writer, text.length, RAW_TYPES);
    writer.ascii(text);
  } else writeRaw(writer, utf8Bytes(text));
}

function writeRaw(writer: ByteWriter, bytes: Uint8Array): void {
  writeLength(writer, bytes.length, RAW_TYPES);
  writer.bytes(bytes);
}

/**
 * Writes the MessagePack header of a string, array or map in the shortest form. `wide` is the type
 * byte for a 16-bit length, and `wide + 1` is the type byte for a 32-bit length.
 */
function writeLength(
  writer: ByteWriter,
  length: number,
  types: { readonly fixed: number; readonly fixedMax: number; readonly wide: number },
): void {
  if (length <= types.fixedMax) writer.uint8(types.fixed | length);
  else if (length <= 0xffff) writer.uint8(types.wide).uint16(length);
  else writer.uint8(types.wide + 1).uint32(length);
}

function writeNumber(writer: ByteWriter, value: number): void {
  if (!Number.isSafeInteger(value) || Object.is(value, -0)) writer.uint8(0xcb).float64(value);
  else if (value >= 0) {
    if (value <= 0x7f) writer.uint8(value);
    else if (value <= 0xff) writer.uint8(0xcc).uint8(value);
    else if (value <= 0xffff) writer.uint8(0xcd).uint16(value);
    else if (value <= 0xffff_ffff) writer.uint8(0xce).uint32(value);
    else writer.uint8(0xcf).int64(BigInt(value));
  } else if (value >= -0x20) writer.uint8(value & 0xff);
  else if (value >= -0x80) writer.uint8(0xd0).uint8(value & 0xff);
  else if (value >= -0x8000) writer.uint8(0xd1).uint16(value & 0xffff);
  else if (value >= -0x8000_0000) writer.uint8(0xd2).uint32(value >>> 0);
  else writer.uint8(0xd3).int64(BigInt(value));
}

/**
 * Decodes the MessagePack value at `offset` and ignores any bytes after it. Decoded byte strings
 * are views into `bytes`. Time and memory are bounded by the length of `bytes`.
 *
 * @returns the value and its end offset, or the reason for failure; never throws
 */
export function decodeMsgpack(bytes: Uint8Array, offset = 0): MsgpackResult {
  const reader = new Reader(bytes, offset);
  const value = reader.value(0);
  return reader.fault === undefined
    ? { ok: true, value, end: reader.offset }
    : { ok: false, fault: reader.fault };
}

/** Decoder that remembers its first error. After an error, every read returns null or 0. */
class Reader {
  fault: MsgpackFault | undefined;
  offset: number;
  readonly #bytes: Uint8Array;
  #valuesLeft = MSGPACK_VALUES_MAX;

  constructor(bytes: Uint8Array, offset: number) {
    this.#bytes = bytes;
    this.offset = offset;
  }

  value(depth: number): MsgpackValue {
    if (this.#valuesLeft-- <= 0) return this.#fail('too-many-values');
    const type = this.#unsigned(1);
    if (type <= 0x7f) return type;
    if (type <= 0x8f) return this.#map(type & 15, depth);
    if (type <= 0x9f) return this.#array(type & 15, depth);
    if (type <= 0xbf) return this.#raw(type & 31);
    if (type >= 0xe0) return type - 0x100;
    switch (type) {
      case 0xc0:
        return null;
      case 0xc2:
        return false;
      case 0xc3:
        return true;
      case 0xda:
        return this.#raw(this.#unsigned(2));
      case 0xdb:
        return this.#raw(this.#unsigned(4));
      case 0xdc:
        return this.#array(this.#unsigned(2), depth);
      case 0xdd:
        return this.#array(this.#unsigned(4), depth);
      case 0xde:
        return this.#map(this.#unsigned(2), depth);
      case 0xdf:
        return this.#map(this.#unsigned(4), depth);
      default:
        return this.#number(type);
    }
  }

  #number(type: number): MsgpackValue {
    switch (type) {
      case 0xca:
        return this.#at(4, (view) => view.getFloat32(0));
      case 0xcb:
        return this.#at(8, (view) => view.getFloat64(0));
      case 0xcc:
        return this.#unsigned(1);
      case 0xcd:
        return this.#unsigned(2);
      case 0xce:
        return this.#unsigned(4);
      case 0xcf:
        return this.#safe(this.#at(8, (view) => Number(view.getBigUint64(0))));
      case 0xd0:
        return this.#at(1, (view) => view.getInt8(0));
      case 0xd1:
        return this.#at(2, (view) => view.getInt16(0));
      case 0xd2:
        return this.#at(4, (view) => view.getInt32(0));
      case 0xd3:
        return this.#safe(this.#at(8, (view) => Number(view.getBigInt64(0))));
      default:
        return this.#fail('unsupported-type');
    }
  }

  #raw(length: number): MsgpackValue {
    const start = this.offset;
    if (!this.#has(length)) return this.#fail('truncated');
    this.offset += length;
    return this.#bytes.subarray(start, this.offset);
  }

  #array(length: number, depth: number): MsgpackValue {
    if (depth >= MSGPACK_DEPTH_MAX) return this.#fail('too-deep');
    if (!this.#has(length)) return this.#fail('truncated'); // Each array item needs a byte or more.
    const items: MsgpackValue[] = [];
    for (let index = 0; index < length && this.fault === undefined; index++) {
      items.push(this.value(depth + 1));
    }
    return items;
  }

  #map(length: number, depth: number): MsgpackValue {
    if (depth >= MSGPACK_DEPTH_MAX) return this.#fail('too-deep');
    if (!this.#has(length * 2)) return this.#fail('truncated');
    const map = new Map<string, MsgpackValue>();
    for (let index = 0; index < length && this.fault === undefined; index++) {
      const text = this.#key(depth + 1);
      if (text === undefined) return this.#fail('bad-map-key');
      map.set(text, this.value(depth + 1));
    }
    return map;
  }

  /** Reads a map's key. A short one needs no view of its bytes, which would cost an allocation. */
  #key(depth: number): string | undefined {
    const length = (this.#bytes[this.offset] ?? 0) - RAW_TYPES.fixed;
    if (
      length >= 0 &&
      length <= RAW_TYPES.fixedMax &&
      this.#valuesLeft > 0 &&
      this.#has(1 + length)
    ) {
      this.#valuesLeft--;
      this.offset += 1 + length;
      return utf8Text(this.#bytes, this.offset - length, this.offset);
    }
    const key = this.value(depth);
    return key instanceof Uint8Array ? utf8Text(key) : undefined;
  }

  #unsigned(size: 1 | 2 | 4): number {
    if (!this.#has(size)) return this.#fail('truncated') ?? 0;
    let value = 0;
    for (let left: number = size; left > 0; left--)
      value = value * 256 + (this.#bytes[this.offset++] ?? 0);
    return value;
  }

  #at(size: number, read: (view: DataView) => number): number {
    if (!this.#has(size)) return this.#fail('truncated') ?? 0;
    const view = new DataView(this.#bytes.buffer, this.#bytes.byteOffset + this.offset, size);
    this.offset += size;
    return read(view);
  }

  #safe(value: number): MsgpackValue {
    return Number.isSafeInteger(value) ? value : this.#fail('unsafe-integer');
  }

  #has(size: number): boolean {
    return this.fault === undefined && this.#bytes.length - this.offset >= size;
  }

  #fail(fault: MsgpackFault): null {
    this.fault ??= fault;
    return null;
  }
}
