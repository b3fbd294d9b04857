/** Network namespaces that other programs own, and that weft knows only by a path. */
import { closeSync, constants, openSync, statfsSync, statSync } from 'node:fs';
import { pathInEngine } from '../docker/engine-process.ts';
import { close, getsockopt } from './ffi.ts';
import { SOL_SOCKET } from './kernel-constants.ts';
import { openSocketIn } from './run-in-netns.ts';

// Constants from linux/magic.h and asm-generic/socket.h.
const NSFS_MAGIC = 0x6e73_6673;
const SO_NETNS_COOKIE = 71;
/** Error codes of a path that leads to no network namespace. `setns` returns EINVAL for other kinds. */
const ABSENT: ReadonlySet<string> = new Set([
  'ENOENT',
  'ENOTDIR',
  'ESRCH',
  'EINVAL',
  'EACCES',
  'ELOOP',
  'ENAMETOOLONG',
]);

/** Network namespace that a descriptor holds open. */
export interface OpenNetns {
  /** Path that leads to this namespace until {@link close}, even if the original path changes. */
  readonly path: string;
  /** Identity that distinguishes the namespace from a later one at the same path. */
  readonly id: string;
  readonly close: () => void;
}

/**
 * Opens the namespace at a path, if there is one and it has the identity `id`. Also looks in the
 * mounts of PID 1, because an agent in a container does not see all of the host's paths.
 */
export function openNetns(path: string, id?: string): OpenNetns | undefined {
  for (const candidate of [path, pathInEngine(1, path)]) {
    const netns = tryOpen(candidate);
    if (netns !== undefined && (id === undefined || netns.id === id)) return netns;
    netns?.close();
  }
  return undefined;
}

/** Returns the identity of the network namespace at a path. See {@link OpenNetns.id}. */
export function netnsIdOf(path: string): string {
  const fd = openSocketIn(path, 'udp', 0);
  const cookie = Buffer.alloc(8);
  const result = getsockopt(fd, SOL_SOCKET, SO_NETNS_COOKIE, cookie, Uint8Array.of(8, 0, 0, 0));
  close(fd);
  // The kernel reuses inode numbers, but never cookies. Linux before 5.14 has no cookies.
  return result < 0 ? `inode ${statSync(path).ino}` : `cookie ${cookie.readBigUInt64LE()}`;
}

function tryOpen(candidate: string): OpenNetns | undefined {
  let fd: number | undefined;
  try {
    // Opening any other kind of file could block or have effects.
    if (statfsSync(candidate).type !== NSFS_MAGIC) return undefined;
    const held = openSync(candidate, constants.O_RDONLY | constants.O_NONBLOCK);
    fd = held;
    const path = `/proc/${process.pid}/fd/${held}`;
    return { path, id: netnsIdOf(path), close: () => closeSync(held) };
  } catch (error) {
    if (fd !== undefined) closeSync(fd);
    if (ABSENT.has((error as NodeJS.ErrnoException).code ?? '')) return undefined;
    throw error;
  }
}
