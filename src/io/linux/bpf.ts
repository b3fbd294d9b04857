import { operationFailed } from '../../core/coded-error.ts';
import { addressOf, bpf, bpfInBackground, check, EAGAIN, errno, SyscallError } from './ffi.ts';

// Constants from linux/bpf.h.
const BPF_MAP_CREATE = 0;
const BPF_MAP_UPDATE_ELEM = 2;
const BPF_MAP_DELETE_ELEM = 3;
const BPF_MAP_GET_NEXT_KEY = 4;
const BPF_PROG_LOAD = 5;
const BPF_OBJ_GET_INFO_BY_FD = 15;
const BPF_PROG_TYPE_SCHED_CLS = 3;
const BPF_PSEUDO_MAP_FD = 1;
const MAP_TYPES = { hash: 1, array: 2, 'per-cpu-array': 6, 'array-of-maps': 12 } as const;
const NAME_BYTES_MAX = 15;
const INSTRUCTION_BYTES = 8;

/** Flag of a hash map that allocates its elements on demand. */
export const BPF_F_NO_PREALLOC = 1;
/** Flag of an array that a process can map into its memory. */
export const BPF_F_MMAPABLE: number = 1 << 10;

/** Size of the part of `union bpf_attr` that weft uses. */
const ATTRIBUTES_BYTES = 128;
/** Maximum size of the verifier's log for a rejected program. */
const LOG_BYTES = 1 << 20;
/** Maximum attempts at a call. The verifier gives up with EAGAIN whenever a signal is pending. */
const ATTEMPTS_MAX = 100;

export interface MapDefinition {
  /** Name that `bpftool` shows. */
  readonly name: string;
  readonly type: keyof typeof MAP_TYPES;
  readonly keyBytes: number;
  readonly valueBytes: number;
  readonly elements: number;
  readonly flags?: number;
  /** Descriptor of a map like those that an array of maps will hold. */
  readonly inner?: number;
}

/** Instructions of a tc program, and the maps that the instructions refer to. */
export interface ProgramDefinition {
  /** Name that `tc` and `bpftool` show. */
  readonly name: string;
  readonly code: Uint8Array;
  readonly license: string;
  /** Byte offset of each instruction that loads a map, with that map's descriptor. */
  readonly maps: readonly (readonly [offset: number, fd: number])[];
}

/** System call and its error number. Tests replace both. */
interface BpfCalls {
  readonly bpf: typeof bpf;
  readonly errno: typeof errno;
}

/** Argument of bpf(2), a `union bpf_attr`. */
export class BpfAttributes {
  /** Bytes of the union. They reference the targets of their pointers, which so outlive a call. */
  readonly #bytes = Object.assign(Buffer.alloc(ATTRIBUTES_BYTES), { targets: [] as Uint8Array[] });
  readonly #calls: BpfCalls;

  constructor(calls: BpfCalls = { bpf, errno }) {
    this.#calls = calls;
  }

  /** Sets consecutive 32-bit fields. */
  numbers(offset: number, ...values: readonly number[]): this {
    for (const [index, value] of values.entries()) {
      this.#bytes.writeUInt32LE(value, offset + 4 * index);
    }
    return this;
  }

  /** Sets a 64-bit field to the address of a buffer. */
  pointer(offset: number, buffer: Uint8Array): this {
    this.#bytes.targets.push(buffer);
    this.#bytes.writeBigUInt64LE(BigInt(addressOf(buffer)), offset);
    return this;
  }

  name(offset: number, name: string): this {
    this.#bytes.write(name, offset, NAME_BYTES_MAX, 'latin1');
    return this;
  }

  /** Returns a 32-bit field that the kernel has set. */
  read(offset: number): number {
    return this.#bytes.readUInt32LE(offset);
  }

  /** Calls bpf(2), and repeats an interrupted call. Returns a negative number on failure. */
  call(command: number): number {
    for (let attempt = 1; ; attempt++) {
      const result = this.#calls.bpf(command, this.#bytes);
      if (result >= 0 || this.#calls.errno() !== EAGAIN || attempt === ATTEMPTS_MAX) return result;
    }
  }

  callInBackground(command: number): Promise<boolean> {
    return bpfInBackground(command, this.#bytes);
  }
}

/** Returns the descriptor of the new map. */
export function createMap(map: MapDefinition): number {
  const { name, type, keyBytes, valueBytes, elements, flags = 0, inner = 0 } = map;
  const attributes = new BpfAttributes()
    .numbers(0, MAP_TYPES[type], keyBytes, valueBytes, elements, flags, inner)
    .name(28, name);
  return check(attributes.call(BPF_MAP_CREATE), 'bpf', `create the BPF map ${name}`);
}

/** Returns the kernel's ID of a map, which no other map has while this one exists. */
export function idOfMap(map: number): number {
  const info = Buffer.alloc(8); // `struct bpf_map_info` begins with the type and the ID.
  const attributes = new BpfAttributes().numbers(0, map, info.length).pointer(8, info);
  check(attributes.call(BPF_OBJ_GET_INFO_BY_FD), 'bpf', 'identify a BPF map');
  return info.readUInt32LE(4);
}

/** Sets an element of a map with 32-bit keys. Throws a `SyscallError` if the map is full. */
export function setElement(map: number, key: number, value: Uint8Array): void {
  const attributes = elementOf(map, key).pointer(16, value);
  check(attributes.call(BPF_MAP_UPDATE_ELEM), 'bpf', 'update a BPF map');
}

/** Sets or deletes an element of an array of maps. The kernel first waits for all running programs. */
export async function setInnerMap(map: number, key: number, inner?: number): Promise<void> {
  const attributes = elementOf(map, key);
  if (inner === undefined) await attributes.callInBackground(BPF_MAP_DELETE_ELEM);
  else if (!(await attributes.pointer(16, word(inner)).callInBackground(BPF_MAP_UPDATE_ELEM))) {
    throw operationFailed('Cannot update an array of BPF maps');
  }
}

/** Deletes an element of a hash map with 32-bit keys. Does nothing if the element is missing. */
export function deleteElement(map: number, key: number): void {
  elementOf(map, key).call(BPF_MAP_DELETE_ELEM);
}

/** Returns the keys of a hash map with 32-bit keys. */
export function keysOf(map: number): number[] {
  const keys: number[] = [];
  const key = Buffer.alloc(4);
  const attributes = new BpfAttributes().numbers(0, map).pointer(16, key);
  while (attributes.call(BPF_MAP_GET_NEXT_KEY) >= 0) {
    keys.push(key.readUInt32LE());
    if (keys.length === 1) attributes.pointer(8, key); // No key selects the first element.
  }
  return keys;
}

/** Encodes a 32-bit key or value of a map. */
export function word(value: number): Uint8Array {
  return new Uint8Array(Uint32Array.of(value).buffer);
}

/** Loads a tc program and returns its descriptor. An error includes the verifier's reason. */
export function loadProgram({ name, code, license, maps }: ProgramDefinition): number {
  const linked = Buffer.from(code);
  for (const [offset, fd] of maps) {
    linked.writeUInt8(linked.readUInt8(offset + 1) | (BPF_PSEUDO_MAP_FD << 4), offset + 1);
    linked.writeInt32LE(fd, offset + 4);
  }
  const attributes = new BpfAttributes()
    .numbers(0, BPF_PROG_TYPE_SCHED_CLS, linked.length / INSTRUCTION_BYTES)
    .pointer(8, linked)
    .pointer(16, Buffer.from(`${license}\0`))
    .name(48, name);
  const fd = attributes.call(BPF_PROG_LOAD);
  if (fd >= 0) return fd;
  const error = errno();
  throw new SyscallError('bpf', `load the BPF program ${name}${rejection(attributes)}`, error);
}

/** Repeats a failed load with the verifier's log. Returns the reason in parentheses, or ''. */
function rejection(attributes: BpfAttributes): string {
  const log = Buffer.alloc(LOG_BYTES);
  attributes.numbers(24, 1, LOG_BYTES).pointer(32, log).call(BPF_PROG_LOAD);
  const lines = log.toString('latin1', 0, log.indexOf(0)).split('\n');
  const reason = lines.findLast((line) => line !== '' && !line.startsWith('processed '));
  return reason === undefined ? '' : ` (${reason})`;
}

function elementOf(map: number, key: number): BpfAttributes {
  return new BpfAttributes().numbers(0, map).pointer(8, word(key));
}
