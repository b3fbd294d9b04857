import { addressOf, errno, mapAt, mapShared, SyscallError } from './ffi.ts';

// Constants from asm-generic/mman-common.h.
const PROT_READ_WRITE = 3;
const MAP_SHARED = 1;
const MAP_SHARED_FIXED = 0x11;
const MAP_PRIVATE_FIXED_ANONYMOUS = 0x32;

/** Maps an open file or BPF array into memory. The mapping outlives the descriptor. */
export function mapDescriptor(fd: number, length: number): Uint8Array {
  return mapShared(length, PROT_READ_WRITE, MAP_SHARED, fd);
}

/** Releases what is mapped. Zero pages replace it, so that a late reader does not crash. */
export function releaseMapping(mapping: Uint8Array): void {
  mapAt(addressOf(mapping), mapping.length, PROT_READ_WRITE, MAP_PRIVATE_FIXED_ANONYMOUS, -1);
}

/** Puts another file behind a mapping, atomically for all threads. */
export function replaceMapping(mapping: Uint8Array, fd: number): void {
  if (mapAt(addressOf(mapping), mapping.length, PROT_READ_WRITE, MAP_SHARED_FIXED, fd)) return;
  throw new SyscallError('mmap', 'replace a mapping', errno());
}
