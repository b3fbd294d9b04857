import { ByteWriter, utf8Text } from './bytes.ts';
import { lzwCompress, lzwDecompress } from './lzw.ts';
import { MESSAGE_TYPE } from './messages.ts';
import { decodeMsgpack, writeMsgpack } from './msgpack.ts';

/** ID of LZW, memberlist's only compression algorithm (net.go `lzwAlgo`). */
const ALGORITHM_LZW = 0;
/** Minimum overhead of `compress`: type byte, map header, `Algo`, and `Buf`'s name and length. */
const ENVELOPE_BYTES_MIN = 13;
/** Maximum number of fields in the `compress` struct, which has two and may gain more. */
const FIELDS_MAX = 4;
/** Maximum encoded size of a field of the `compress` struct, except for the data (`Buf`). */
const FIELD_BYTES_MAX = 64;

export type CompressionDrop = 'bad-compression' | 'unsupported-compression' | 'too-large';

/**
 * Wraps a message in memberlist's `compress` message (util.go `compressPayload`). With
 * `onlySmaller`, as for UDP, returns undefined unless it shrinks. TCP is always compressed.
 */
export function compress(bytes: Uint8Array, onlySmaller: true): Uint8Array | undefined;
export function compress(bytes: Uint8Array, onlySmaller: false): Uint8Array;
export function compress(bytes: Uint8Array, onlySmaller: boolean): Uint8Array | undefined {
  const limit = onlySmaller ? bytes.length - ENVELOPE_BYTES_MIN - 1 : Number.POSITIVE_INFINITY;
  const buffer = limit < 0 ? undefined : lzwCompress(bytes, limit);
  if (buffer === undefined) return undefined;
  const writer = new ByteWriter().uint8(MESSAGE_TYPE.compress);
  writeMsgpack(writer, { Algo: ALGORITHM_LZW, Buf: buffer });
  const message = writer.finish();
  return onlySmaller && message.length >= bytes.length ? undefined : message;
}

/**
 * Decompresses memberlist's `compress` message at the start of `bytes`, beginning with its type
 * byte.
 *
 * @param limits - Maximum compressed (`inMax`) and decompressed (`outMax`) size in bytes. Both are
 *   checked before memory is allocated.
 * @returns the contents (at least one byte), a drop reason, or 'truncated' if more input is needed
 */
export function decompress(
  bytes: Uint8Array,
  limits: { readonly inMax: number; readonly outMax: number },
): Uint8Array | CompressionDrop | 'truncated' {
  const fields = readFields(bytes, limits.inMax);
  if (typeof fields === 'string') return fields;
  if (fields.algorithm !== ALGORITHM_LZW) return 'unsupported-compression';
  const output = lzwDecompress(fields.buffer, limits.outMax);
  if (output === 'too-large') return output;
  return typeof output === 'string' || output.length === 0 ? 'bad-compression' : output;
}

/**
 * Parses memberlist's `compress` struct without the generic MessagePack decoder. On TCP, the length
 * of the compressed data (`Buf`) must be checked before the data arrives. Parsing restarts with
 * each received chunk, so its cost must not grow with the data.
 */
function readFields(
  bytes: Uint8Array,
  inMax: number,
): { algorithm: number; buffer: Uint8Array } | CompressionDrop | 'truncated' {
  const type = bytes[1];
  if (type === undefined) return 'truncated';
  if (type < 0x80 || type > 0x80 + FIELDS_MAX) return 'bad-compression';
  const fields = { algorithm: ALGORITHM_LZW, buffer: new Uint8Array() };
  let offset = 2;
  for (let index = 0; index < type - 0x80; index++) {
    const key = readField(bytes, offset);
    if (typeof key === 'string') return key;
    const name = key.value instanceof Uint8Array ? utf8Text(key.value) : undefined;
    if (name === 'Buf') {
      const raw = rawAt(bytes, key.end);
      if (typeof raw === 'string') return raw;
      if (raw.end - raw.start > inMax) return 'too-large';
      if (raw.end > bytes.length) return 'truncated';
      fields.buffer = bytes.subarray(raw.start, raw.end) as Uint8Array<ArrayBuffer>;
      offset = raw.end;
    } else {
      const value = readField(bytes, key.end);
      if (typeof value === 'string') return value;
      if (name === 'Algo') fields.algorithm = typeof value.value === 'number' ? value.value : -1;
      offset = value.end;
    }
  }
  return fields;
}

function readField(bytes: Uint8Array, offset: number) {
  const end = Math.min(bytes.length, offset + FIELD_BYTES_MAX);
  const result = decodeMsgpack(bytes.subarray(0, end), offset);
  if (result.ok) return result;
  return result.fault === 'truncated' && end === bytes.length ? 'truncated' : 'bad-compression';
}

/** Locates a MessagePack byte string by its header, even if its contents have not arrived. */
function rawAt(
  bytes: Uint8Array,
  offset: number,
): { start: number; end: number } | 'truncated' | 'bad-compression' {
  const type = bytes[offset];
  if (type === undefined) return 'truncated';
  if (type >= 0xa0 && type <= 0xbf) return { start: offset + 1, end: offset + 1 + (type & 31) };
  if (type !== 0xda && type !== 0xdb) return 'bad-compression';
  const start = offset + (type === 0xda ? 3 : 5);
  if (bytes.length < start) return 'truncated';
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const length = type === 0xda ? view.getUint16(offset + 1) : view.getUint32(offset + 1);
  return { start, end: start + length };
}
