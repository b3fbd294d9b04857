import { addressOf, errno, mapAt, mapShared, SyscallError } from './ffi.ts';
import { MAP_FIXED, MAP_SHARED, PROT_READ_WRITE } from './kernel-constants.ts';

// Constant from asm-generic/mman-common.h.
const MAP_PRIVATE_ANONYMOUS_NORESERVE = 0x4022;

/** Maps an open file or BPF array into memory. The mapping outlives the descriptor. */
export function mapDescriptor(fd: number, length: number): Uint8Array {
  return mapShared(length, PROT_READ_WRITE, MAP_SHARED, fd);
}

/** Returns zero pages that take no memory, for {@link replaceMapping} to fill. */
export function reserveMapping(length: number): Uint8Array {
  return mapShared(length, PROT_READ_WRITE, MAP_PRIVATE_ANONYMOUS_NORESERVE, -1);
}

/** Releases what is mapped. Zero pages replace it, so that a late reader does not crash. */
export function releaseMapping(mapping: Uint8Array): void {
  mapAt(
    addressOf(mapping),
    mapping.length,
    PROT_READ_WRITE,
    MAP_PRIVATE_ANONYMOUS_NORESERVE | MAP_FIXED,
    -1,
  );
}

/** Puts another file behind a mapping, atomically for all threads. */
export function replaceMapping(mapping: Uint8Array, fd: number): void {
  if (mapAt(addressOf(mapping), mapping.length, PROT_READ_WRITE, MAP_SHARED | MAP_FIXED, fd))
    return;
  throw new SyscallError('mmap', 'replace a mapping', errno());
}
