/** Network namespaces that other programs own, and that weft knows only by a path. */
import { closeSync, constants, openSync, statfsSync, statSync } from 'node:fs';
import { pathInEngine } from '../docker/engine-process.ts';
import { getsockopt, ioctlNumber } from './ffi.ts';
import { AF_INET, CLONE_NEWNET, SOCK_DGRAM, SOL_SOCKET } from './kernel-constants.ts';
import { type Lend, lendOnce } from './netns-descriptors.ts';

// Constants from linux/magic.h, linux/nsfs.h and asm-generic/socket.h.
const NSFS_MAGIC = 0x6e73_6673;
const NS_GET_NSTYPE = 0xb703;
const SO_NETNS_COOKIE = 71;
/** Error codes of a path that leads to no network namespace. */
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
export interface HeldNetns {
  /** Path that leads to this namespace until {@link close}, even if the original path changes. */
  readonly path: string;
  readonly close: () => void;
}

export interface OpenNetns extends HeldNetns {
  /** Identity that distinguishes the namespace from a later one at the same path. */
  readonly id: string;
}

/** Holds the namespace at a path, if there is one. */
export function holdNetns(path: string): HeldNetns | undefined {
  const [first] = candidatesAt(path);
  return first;
}

/** Opens the namespace at a path, if there is one and it has the identity `id`. */
export async function openNetns(
  path: string,
  id?: string,
  lend?: Lend,
): Promise<OpenNetns | undefined> {
  for (const netns of candidatesAt(path)) {
    const found = await netnsIdOf(netns.path, lend).catch((error: unknown) => {
      netns.close();
      throw error;
    });
    if (id === undefined || found === id) return { ...netns, id: found };
    netns.close();
  }
  return undefined;
}

/** Returns the identity of a network namespace, by default the agent's. See {@link OpenNetns.id}. */
export async function netnsIdOf(path?: string, lend: Lend = lendOnce): Promise<string> {
  const cookie = Buffer.alloc(8);
  const result = await lend(
    path,
    { kind: 'socket', domain: AF_INET, type: SOCK_DGRAM, protocol: 0 },
    (fd) => getsockopt(fd, SOL_SOCKET, SO_NETNS_COOKIE, cookie, Uint8Array.of(8, 0, 0, 0)),
  );
  // The kernel reuses inode numbers, but never cookies. Linux before 5.14 has no cookies.
  if (result < 0) return `inode ${statSync(path ?? '/proc/self/ns/net').ino}`;
  return `cookie ${cookie.readBigUInt64LE()}`;
}

/** Also looks in the mounts of PID 1, because an agent in a container lacks some of the host's paths. */
function* candidatesAt(path: string): Generator<HeldNetns> {
  for (const candidate of [path, pathInEngine(1, path)]) {
    const fd = tryOpen(candidate);
    if (fd !== undefined)
      yield { path: `/proc/${process.pid}/fd/${fd}`, close: () => closeSync(fd) };
  }
}

function tryOpen(candidate: string): number | undefined {
  try {
    // Opening any other kind of file could block or have effects.
    if (statfsSync(candidate).type !== NSFS_MAGIC) return undefined;
    const fd = openSync(candidate, constants.O_RDONLY | constants.O_NONBLOCK);
    if (ioctlNumber(fd, NS_GET_NSTYPE, 0) === CLONE_NEWNET) return fd;
    closeSync(fd);
    return undefined;
  } catch (error) {
    if (ABSENT.has((error as NodeJS.ErrnoException).code ?? '')) return undefined;
    throw error;
  }
}
