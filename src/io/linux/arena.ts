import { invariant } from '../../core/invariant.ts';
import {
  addressOf,
  check,
  close,
  errno,
  ftruncate,
  mapAt,
  memfdCreate,
  munmap,
  SyscallError,
} from './ffi.ts';
import { MAP_FIXED, MAP_SHARED, MFD_CLOEXEC, PROT_READ_WRITE } from './kernel-constants.ts';

const PAGE_BYTES = 65_536;
const ALIGNMENT_BYTES = 64;
// Constant from asm-generic/mman-common.h.
const MAP_FIXED_NOREPLACE = 0x10_0000;
/** Address range of the arenas. V8 handles addresses below 2^31 without a heap allocation. */
const LOW_START = 0x4000_0000;
const LOW_END = 0x8000_0000;

/**
 * Fixed memory region (arena) for frames, headers, iovecs and msghdrs. The kernel and the
 * WebAssembly checksum routine access the region without a copy.
 *
 * V8 places WebAssembly memory at high addresses. Passing such an address to a system call
 * allocates 16 bytes on the JavaScript heap. To avoid that allocation, the region is a memfd with a
 * second mapping below 2 GiB, at `base`. Add `base` to an arena offset to get an address.
 */
export class Arena {
  readonly memory: WebAssembly.Memory;
  readonly bytes: Uint8Array;
  /** Accessors default to network byte order. Pass `true` for the kernel's structures. */
  readonly view: DataView;
  /** Address of the first byte. All addresses are below 2^31, and so small integers for V8. */
  readonly base: number;
  #next = ALIGNMENT_BYTES; // Arena offset 0 is reserved to mean "no buffer".

  /** Rounds up to WebAssembly pages. Throws without memory or a free range below 2 GiB. */
  constructor(capacityBytes: number) {
    const pages = Math.ceil(capacityBytes / PAGE_BYTES);
    this.memory = new WebAssembly.Memory({ initial: pages, maximum: pages });
    this.bytes = new Uint8Array(this.memory.buffer);
    this.view = new DataView(this.memory.buffer);
    this.base = mapLow(addressOf(this.bytes), this.bytes.length);
  }

  /** Reserves `length` zeroed bytes permanently. Returns their offset, aligned to 64 bytes. */
  allocate(length: number): number {
    const start = this.#next;
    this.#next = Math.ceil((start + length) / ALIGNMENT_BYTES) * ALIGNMENT_BYTES;
    invariant(this.#next <= this.bytes.length, 'the arena was made large enough for its tenants');
    return start;
  }

  /** Writes a 64-bit pointer to the arena offset `target` at `offset`. */
  setPointer(offset: number, target: number): void {
    this.setSize(offset, this.base + target);
  }

  /** Writes a `size_t` value below 2^32 into the memory arena at `offset`. */
  setSize(offset: number, value: number): void {
    this.view.setUint32(offset, value, true);
    this.view.setUint32(offset + 4, 0, true);
  }

  /** Writes one `struct iovec` (16 bytes) into the memory arena at `offset`. */
  setIovec(offset: number, target: number, length: number): void {
    this.setPointer(offset, target);
    this.setSize(offset + 8, length);
  }

  /**
   * Removes the mapping at `base`, which would outlive this object and its thread. Call it once,
   * after the last system call: another arena may get the addresses.
   */
  close(): void {
    munmap(this.base, this.bytes.length);
  }
}

export const IOVEC_BYTES = 16;

/** Maps a new, zeroed memfd over `address`, and again below 2 GiB. Returns the low address. */
function mapLow(address: number, length: number): number {
  const fd = check(memfdCreate('weft-arena', MFD_CLOEXEC), 'memfd_create', 'make an arena');
  try {
    check(ftruncate(fd, length), 'ftruncate', 'make an arena');
    const low = findLow(length, fd);
    const inPlace = MAP_SHARED | MAP_FIXED;
    if (mapAt(address, length, PROT_READ_WRITE, inPlace, fd)) return low;
    throw new SyscallError('mmap', 'share the pages of an arena', errno());
  } finally {
    close(fd);
  }
}

/** Tries every range: V8 allocates mmap's result, and a garbage collection can overwrite errno. */
function findLow(length: number, fd: number): number {
  for (let at = LOW_START; at + length <= LOW_END; at += length) {
    if (mapAt(at, length, PROT_READ_WRITE, MAP_SHARED | MAP_FIXED_NOREPLACE, fd)) return at;
  }
  throw new SyscallError('mmap', 'map an arena below 2 GiB', errno());
}
