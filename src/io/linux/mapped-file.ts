import {
  addressOf,
  check,
  close,
  ftruncate,
  madvise,
  mapAt,
  mapShared,
  open,
  posixFallocate,
  SyscallError,
} from './ffi.ts';

// Constants from asm-generic/fcntl.h and asm-generic/mman-common.h.
const O_RDWR = 0x2;
const O_CREAT = 0x40;
const O_CLOEXEC = 0x8_0000;
const PROT_READ_WRITE = 3;
const MAP_SHARED = 1;
const MAP_PRIVATE_FIXED_ANONYMOUS = 0x32;
const MADV_REMOVE = 9;

/**
 * Maps a file into memory for the life of the process. Writes reach the file immediately and
 * survive a SIGKILL. Creates or resizes the file as needed; new bytes are zero.
 *
 * @param path - Path of the file. A tmpfs such as /run avoids disk writes.
 * @param length - Bytes to map. A write to an unallocated page on a full filesystem kills the
 *   process with SIGBUS.
 * @param reserved - Bytes to preallocate at the start of the file.
 * @throws {SyscallError} if the file cannot be created, mapped or preallocated
 */
export function mapFile(path: string, length: number, reserved = 0): Uint8Array {
  const fd = check(open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600), 'open', `open ${path}`);
  try {
    check(ftruncate(fd, length), 'ftruncate', `resize ${path} to ${length} bytes`);
    const error = reserved > 0 ? posixFallocate(fd, 0, reserved) : 0;
    if (error !== 0) throw new SyscallError('posix_fallocate', `make room for ${path}`, error);
    return mapDescriptor(fd, length);
  } finally {
    close(fd);
  }
}

/**
 * Maps an open file or BPF array into memory. The mapping outlives the descriptor.
 *
 * @throws {SyscallError} if the kernel refuses
 */
export function mapDescriptor(fd: number, length: number): Uint8Array {
  return mapShared(length, PROT_READ_WRITE, MAP_SHARED, fd);
}

/**
 * Releases the file or BPF array behind a mapping. Zero pages replace the mapping, so that a late
 * reader does not crash the process.
 */
export function releaseMapping(mapping: Uint8Array): void {
  mapAt(addressOf(mapping), mapping.length, PROT_READ_WRITE, MAP_PRIVATE_FIXED_ANONYMOUS, -1);
}

/**
 * Punches a hole in a mapped file, which frees its memory and disk blocks. The range then reads as
 * zeros. Does nothing on filesystems without hole support; tmpfs, ext4, XFS and Btrfs have it.
 *
 * @param file - Mapping returned by {@link mapFile}.
 * @param offset - Start of the hole. `offset` and `length` must be multiples of the page size, or
 *   the call has no effect.
 */
export function releaseMapped(file: Uint8Array, offset: number, length: number): void {
  madvise(addressOf(file) + offset, length, MADV_REMOVE);
}
