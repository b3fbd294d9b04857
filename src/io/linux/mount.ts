import { constants } from 'node:fs';
import { check, close, EINVAL, errno, mount, open, SyscallError, umount2 } from './ffi.ts';
import { O_CLOEXEC } from './kernel-constants.ts';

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
const O_PATH = 0o10_000_000;

export interface TmpfsSize {
  readonly bytes: number;
  readonly files: number;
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

/** Mounts an empty tmpfs. On Linux 6.4 and later, its contents are never swapped out. */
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
 */
export function hideMounts(): void {
  require(call(null, '/', { flags: MS_REC | MS_SLAVE }), 'make mounts private');
}

/** Binds recursively. Follows no link at `source`, whose owner could so reach other files. */
export function bindMount(source: string, target: string): void {
  withPath(source, (pinned) => {
    require(call(pinned, target, { flags: MS_BIND | MS_REC }), `mount ${source} at ${target}`);
  });
}

/** Binds a file or directory. `name` must resolve to the new mount, for the read-only remount. */
export function bindReadOnly(source: string, target: string, name: string = target): void {
  require(call(source, target, { flags: MS_BIND }), `mount ${source} at ${name}`);
  const flags = MS_BIND | MS_REMOUNT | MS_RDONLY | MS_NOSUID | MS_NODEV;
  require(call(null, name, { flags }), `make ${name} read-only`);
}

/**
 * Binds `source` read-only over `target`. It covers a symbolic link itself, so changes to the
 * link's destination do not affect the mount.
 */
export function coverReadOnly(source: string, target: string): void {
  withPath(target, (pinned) => bindReadOnly(source, pinned, target));
}

/**
 * Calls `action` with a path in /proc that keeps referring to the file at `path` (`O_PATH`),
 * despite concurrent renames. Does not follow a symbolic link. Throws if the file is missing.
 */
export function withPath<Result>(path: string, action: (pinned: string) => Result): Result {
  const fd = check(open(path, O_PATH | O_NOFOLLOW | O_CLOEXEC), 'open', `find ${path}`);
  try {
    return action(`/proc/thread-self/fd/${fd}`);
  } finally {
    close(fd);
  }
}

/** Moves the mount at `source` on top of `target`. */
export function moveMount(source: string, target: string): void {
  require(call(source, target, { flags: MS_MOVE }), `move the mount ${source} to ${target}`);
}

/** Lazily unmounts the topmost mount, even a busy one. Returns true if one was detached. */
export function detachMount(target: string): boolean {
  return umount2(target, MNT_DETACH) === 0;
}
