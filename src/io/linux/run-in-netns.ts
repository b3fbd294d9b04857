import { isMainThread } from 'node:worker_threads';
import { invariant } from '../../core/invariant.ts';
import { check, close, open, setns, setsockopt, socket } from './ffi.ts';
import {
  AF_INET,
  AF_INET6,
  CLONE_NEWNET,
  O_CLOEXEC,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_STREAM,
  SOL_SOCKET,
} from './kernel-constants.ts';
import { openTap, type TapOffloads } from './tap.ts';
import { option } from './udp-socket.ts';

// Constants from asm-generic/fcntl.h and socket.h.
const O_RDONLY = 0;
const SO_MARK = 36;

export interface WantedSocket {
  readonly kind: 'socket';
  readonly domain: number;
  readonly type: number;
  readonly protocol: number;
  /** Number of sockets. The default is one. */
  readonly count?: number;
}

interface WantedFile {
  readonly kind: 'file';
  /** Path below /proc/thread-self/net. */
  readonly path: string;
  readonly flags: number;
}

/** Description of something that belongs to the network namespace in which it is opened. */
export type Wanted =
  | WantedSocket
  | WantedFile
  | { readonly kind: 'tap'; readonly device: string; readonly queues: number };

export interface Opened {
  /** Descriptors, which are valid on every thread and outlive the one that opened them. */
  readonly fds: readonly number[];
  /** Offloads of a TAP. */
  readonly offloads?: TapOffloads;
}

/**
 * Runs the synchronous `work` in a namespace such as `/proc/123/ns/net`, and switches back, so no
 * other code runs there. Throws a `SyscallError` if the namespace no longer exists.
 *
 * The main thread must not call it: `/proc/self` follows that thread, so all other threads and
 * processes would see the agent in a task's namespace. That thread uses `openIn` instead.
 */
export function runInNetns<Result>(netnsPath: string, work: () => Result): Result {
  invariant(!isMainThread, 'the main thread stays in its network namespace');
  const original = openNamespace('/proc/thread-self/ns/net');
  try {
    const target = openNamespace(netnsPath);
    try {
      check(setns(target, CLONE_NEWNET), 'setns', `enter the network namespace ${netnsPath}`);
    } finally {
      close(target);
    }
    try {
      return work();
    } finally {
      returnTo(original);
    }
  } finally {
    close(original);
  }
}

/** Crashes the thread on failure, because later code would run in the wrong namespace. */
function returnTo(original: number): void {
  try {
    check(setns(original, CLONE_NEWNET), 'setns', 'return to the own network namespace');
  } catch (error) {
    process.nextTick(() => {
      throw error;
    });
    throw error;
  }
}

function openNamespace(path: string): number {
  return check(open(path, O_RDONLY | O_CLOEXEC), 'open', `open the network namespace ${path}`);
}

/** Opens descriptors in the calling thread's namespace, or throws a `SyscallError`. */
export function openWanted(wanted: Wanted): Opened {
  if (wanted.kind === 'tap') return openTap(wanted.device, wanted.queues);
  if (wanted.kind === 'file') {
    const fd = open(wanted.path, wanted.flags | O_CLOEXEC);
    return { fds: [check(fd, 'open', `open ${wanted.path}`)] };
  }
  const { domain, type, protocol, count = 1 } = wanted;
  const fds: number[] = [];
  try {
    while (fds.length < count) {
      fds.push(check(socket(domain, type | SOCK_CLOEXEC, protocol), 'socket', 'open a socket'));
    }
    return { fds };
  } catch (error) {
    for (const fd of fds) close(fd);
    throw error;
  }
}

/**
 * Opens a non-blocking IPv4 socket in another namespace, neither bound nor connected. Rules there
 * can match `mark` (`SO_MARK`). Throws a `SyscallError` if the namespace is gone. Not for the main
 * thread.
 */
export function openSocketIn(netnsPath: string, kind: SocketKind): number {
  return runInNetns(netnsPath, () => openMarked(kind));
}

export interface SocketKind {
  readonly transport: 'udp' | 'tcp';
  readonly isIpv6: boolean;
  readonly mark: number;
}

function openMarked({ transport, isIpv6, mark }: SocketKind): number {
  const type = (transport === 'udp' ? SOCK_DGRAM : SOCK_STREAM) | SOCK_NONBLOCK | SOCK_CLOEXEC;
  const fd = check(
    socket(isIpv6 ? AF_INET6 : AF_INET, type, 0),
    'socket',
    'open a socket in a network namespace',
  );
  try {
    check(setsockopt(fd, SOL_SOCKET, SO_MARK, option(mark), 4), 'setsockopt', 'mark a socket');
    return fd;
  } catch (error) {
    close(fd);
    throw error;
  }
}
