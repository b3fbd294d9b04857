import { constants } from 'node:fs';
import { check, close, EINVAL, errno, mount, open, SyscallError, umount2 } from './ffi.ts';

// Constants from linux/mount.h.
const MS_RDONLY = 1;
const MS_NOSUID = 2;
const MS_NODEV = 4;
const MS_REMOUNT = 32;
const MS_BIND = 4_096;
const MS_MOVE = 8_192;
const MS_REC = 16_384;
const MS_SLAVE = 1 << 19;
const MNT_DETACH = 2;
// Constants from fcntl.h. The value of O_NOFOLLOW differs between x86-64 and arm64.
const { O_NOFOLLOW } = constants;
const O_CLOEXEC = 0o2_000_000;
const O_PATH = 0o10_000_000;

/** Limits and permissions of a tmpfs. */
export interface TmpfsSize {
  readonly bytes: number;
  readonly files: number;
  /** Permission bits of the tmpfs's root directory. */
  readonly mode: number;
}

function call(
  source: string | null,
  target: string,
  options: { readonly type?: string; readonly flags: number; readonly data?: string },
): number {
  const { type = null, flags, data = null } = options;
  return mount(source, target, type, flags, data) < 0 ? errno() : 0;
}

function require(error: number, detail: string): void {
  if (error !== 0) throw new SyscallError('mount', detail, error);
}

/**
 * Mounts an empty tmpfs. On Linux 6.4 and later, its contents are never swapped out.
 *
 * @throws {SyscallError} if the kernel refuses
 */
export function mountTmpfs(target: string, size: TmpfsSize): void {
  const flags = MS_NOSUID | MS_NODEV;
  const data = `mode=${size.mode.toString(8)},size=${size.bytes},nr_inodes=${size.files}`;
  const mountWith = (text: string) => call('weft', target, { type: 'tmpfs', flags, data: text });
  const refused = mountWith(`${data},noswap`);
  require(refused === EINVAL ? mountWith(data) : refused, `mount a tmpfs at ${target}`);
}

/**
 * Stops mount events in this namespace from propagating to the host (`MS_SLAVE`). The host's events
 * still propagate here, so this namespace does not keep unmounted filesystems busy.
 *
 * @throws {SyscallError} if the kernel refuses
 */
export function hideMounts(): void {
  require(call(null, '/', { flags: MS_REC | MS_SLAVE }), 'make mounts private');
}

/**
 * Bind-mounts `source` recursively at `target`. Does not follow a symbolic link at `source`,
 * because the link's owner could use it to reach other files.
 *
 * @throws {SyscallError} if the kernel refuses
 */
export function bindMount(source: string, target: string): void {
  withPath(source, (pinned) => {
    require(call(pinned, target, { flags: MS_BIND | MS_REC }), `mount ${source} at ${target}`);
  });
}

/**
 * Bind-mounts a file or directory read-only at `target`.
 *
 * @param name - Path that resolves to the new mount, for the read-only remount.
 * @throws {SyscallError} if the kernel refuses
 */
export function bindReadOnly(source: string, target: string, name: string = target): void {
  require(call(source, target, { flags: MS_BIND }), `mount ${source} at ${name}`);
  const flags = MS_BIND | MS_REMOUNT | MS_RDONLY | MS_NOSUID | MS_NODEV;
  require(call(null, name, { flags }), `make ${name} read-only`);
}

/**
 * Bind-mounts `source` read-only over `target` without following a symbolic link at `target`. The
 * mount covers the link itself, so changes to the link's destination do not affect the mount.
 *
 * @throws {SyscallError} if the kernel refuses
 */
export function coverReadOnly(source: string, target: string): void {
  withPath(target, (pinned) => bindReadOnly(source, pinned, target));
}

/**
 * Opens `path` with `O_PATH` and calls `action` with the descriptor's path in /proc. That path
 * refers to the same file despite concurrent renames or replacements. Does not follow a symbolic
 * link at `path`.
 *
 * @throws {SyscallError} if `path` does not exist
 */
export function withPath<Result>(path: string, action: (pinned: string) => Result): Result {
  const fd = check(open(path, O_PATH | O_NOFOLLOW | O_CLOEXEC), 'open', `find ${path}`);
  try {
    return action(`/proc/thread-self/fd/${fd}`);
  } finally {
    close(fd);
  }
}

/**
 * Moves the mount at `source` on top of `target`.
 *
 * @throws {SyscallError} if the kernel refuses
 */
export function moveMount(source: string, target: string): void {
  require(call(source, target, { flags: MS_MOVE }), `move the mount ${source} to ${target}`);
}

/**
 * Lazily unmounts the topmost mount at `target`, even if it is busy. Returns true if a mount was
 * detached.
 */
export function detachMount(target: string): boolean {
  return umount2(target, MNT_DETACH) === 0;
}
