import { check, close, open, setns, setsockopt, socket } from './ffi.ts';
import {
  AF_INET,
  O_CLOEXEC,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_STREAM,
  SOL_SOCKET,
} from './kernel-constants.ts';
import { option } from './udp-socket.ts';

// Constants from asm-generic/fcntl.h and linux/sched.h.
const O_RDONLY = 0;
const CLONE_NEWNET = 0x4000_0000;

// Constants from asm-generic/socket.h.
const SO_MARK = 36;

/**
 * Runs the synchronous `work` in a namespace such as `/proc/123/ns/net`, and switches back, so no
 * other code runs there. Throws a `SyscallError` if the namespace no longer exists.
 *
 * Meanwhile `/proc/self` and `/proc/net` show that namespace to all threads, including the thread
 * pool, because they follow the main thread. Only `/proc/thread-self` reliably shows the host's.
 */
export function runInNetns<Result>(netnsPath: string, work: () => Result): Result {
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

/**
 * Opens a non-blocking IPv4 socket in another namespace, neither bound nor connected. Rules there
 * can match `mark` (`SO_MARK`). Throws a `SyscallError` if the namespace is gone.
 */
export function openSocketIn(netnsPath: string, transport: 'udp' | 'tcp', mark: number): number {
  return runInNetns(netnsPath, () => openMarked(transport, mark));
}

function openMarked(transport: 'udp' | 'tcp', mark: number): number {
  const type = (transport === 'udp' ? SOCK_DGRAM : SOCK_STREAM) | SOCK_NONBLOCK | SOCK_CLOEXEC;
  const fd = check(socket(AF_INET, type, 0), 'socket', 'open a socket in a network namespace');
  try {
    check(setsockopt(fd, SOL_SOCKET, SO_MARK, option(mark), 4), 'setsockopt', 'mark a socket');
    return fd;
  } catch (error) {
    close(fd);
    throw error;
  }
}
