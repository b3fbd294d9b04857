import { utf8Text } from './bytes.ts';
import type { MsgpackValue } from './msgpack.ts';
import { addressText } from './peer-address.ts';

/** Maximum size of a node name in UTF-8. memberlist has no such limit. */
export const NODE_NAME_BYTES_MAX = 255;

/**
 * Reads the fields of a decoded MessagePack struct. As in Go, a missing or nil field reads as its
 * zero value. A field of the wrong type, size or range sets `failed` and also reads as zero.
 */
export class FieldReader {
  failed = false;
  readonly #fields: ReadonlyMap<string, MsgpackValue>;

  constructor(fields: ReadonlyMap<string, MsgpackValue>) {
    this.#fields = fields;
  }

  /** Returns undefined if the value is not a map. */
  static of(value: MsgpackValue | undefined): FieldReader | undefined {
    return value instanceof Map ? new FieldReader(value) : undefined;
  }

  /** Checks whether a message field exists and is not nil, 0 or empty (Go's `omitempty`). */
  present(name: string): boolean {
    const value = this.#fields.get(name) ?? 0;
    return value !== 0 && !(value instanceof Uint8Array && value.length === 0);
  }

  integer(name: string, max: number): number {
    const value = this.#fields.get(name) ?? 0;
    if (typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= max) {
      return value;
    }
    return this.#fail(0);
  }

  uint32(name: string): number {
    return this.integer(name, 0xffff_ffff);
  }

  /** Reads a missing or zero port as `defaultPort`. Without a default, that is malformed. */
  port(name: string, defaultPort = 0): number {
    const port = this.integer(name, 0xffff) || defaultPort;
    return port === 0 ? this.#fail(0) : port;
  }

  flag(name: string): boolean {
    const value = this.#fields.get(name) ?? false;
    return typeof value === 'boolean' ? value : this.#fail(false);
  }

  /** Returns a copy of a byte string field of at most `max` bytes. */
  bytes(name: string, max: number): Uint8Array {
    const value = this.#raw(name, max);
    return value.slice();
  }

  text(name: string, max: number): string {
    return utf8Text(this.#raw(name, max)) ?? this.#fail('');
  }

  nodeName(name: string): string {
    return this.text(name, NODE_NAME_BYTES_MAX) || this.#fail('');
  }

  /** Reads an IP address of 4 or 16 bytes and returns it as text. */
  address(name: string): string {
    return addressText(this.#raw(name, 16)) ?? this.#fail('');
  }

  /** Returns a message field's value without a type check, or null if the field is missing. */
  value(name: string): MsgpackValue {
    return this.#fields.get(name) ?? null;
  }

  array(name: string): readonly MsgpackValue[] {
    const value = this.#fields.get(name) ?? [];
    return isArray(value) ? value : this.#fail([]);
  }

  /** Reads a message field as a MessagePack map and preserves the order of its entries. */
  map(name: string): ReadonlyMap<string, MsgpackValue> {
    const value = this.#fields.get(name) ?? new Map();
    return value instanceof Map ? value : this.#fail(new Map());
  }

  #raw(name: string, max: number): Uint8Array {
    const value = this.#fields.get(name) ?? new Uint8Array();
    const valid = value instanceof Uint8Array && value.length <= max;
    return valid ? value : this.#fail(new Uint8Array());
  }

  #fail<T>(zero: T): T {
    this.failed = true;
    return zero;
  }
}

// Checks whether `value` is an array. `Array.isArray` does not narrow readonly arrays.
function isArray(value: MsgpackValue): value is readonly MsgpackValue[] {
  return Array.isArray(value);
}
