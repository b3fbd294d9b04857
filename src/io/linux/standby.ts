import { mkdirSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { listenerPid } from '../docker/engine-process.ts';
import {
  check,
  close,
  EAGAIN,
  errno,
  fcntlBuffer,
  onceReadable,
  pidfdOpen,
  SyscallError,
} from './ffi.ts';

/** Name of the empty file in the run directory that an agent with `--standby` locks. */
const LOCK_NAME = 'agent.lock';

// Constants from asm-generic/fcntl.h and asm-generic/errno-base.h.
const F_GETLK = 5;
const F_SETLK = 6;
const F_WRLCK = 1;
const F_UNLCK = 2;
const FLOCK_BYTES = 32;
const FLOCK_PID_AT = 24;
const ESRCH = 3;

/** Paths that an agent shares with its predecessor. */
export interface AgentPaths {
  readonly runDirectory: string;
  readonly socketPath: string;
}

/**
 * Waits until no other agent uses the run directory or the socket. The wait does not keep the
 * process alive.
 *
 * The caller then holds a lock until it exits, so only one of several waiting agents takes over. An
 * agent without `--standby` holds no lock, and is found through its socket.
 *
 * @param onWait - Called before each wait, with the PID of the other agent.
 * @param signal - Ends the wait early.
 * @throws {Error} if the other agent runs in a PID namespace that this process cannot see
 */
export async function waitForTurn(
  { runDirectory, socketPath }: AgentPaths,
  onWait: (pid: number) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  mkdirSync(runDirectory, { recursive: true, mode: 0o755 });
  const lock = openSync(join(runDirectory, LOCK_NAME), 'a', 0o600);
  while (!signal.aborted) {
    const holder = tryLock(lock);
    const pid = holder ?? findListener(socketPath);
    if (pid !== undefined) await waitForExit(pid, onWait, signal);
    if (holder === undefined) return;
  }
}

/** Locks a whole file with fcntl(2). Returns the holder's PID if another process has the lock. */
function tryLock(fd: number): number | undefined {
  const lock = new Uint8Array(FLOCK_BYTES);
  const view = new DataView(lock.buffer);
  do {
    view.setInt16(0, F_WRLCK, true);
    if (fcntlBuffer(fd, F_SETLK, lock) === 0) return undefined;
    if (errno() !== EAGAIN) throw new SyscallError('fcntl', `lock ${LOCK_NAME}`, errno());
    check(fcntlBuffer(fd, F_GETLK, lock), 'fcntl', `find the holder of ${LOCK_NAME}`);
  } while (view.getInt16(0, true) === F_UNLCK); // The holder has exited between the two calls.
  return view.getInt32(FLOCK_PID_AT, true);
}

function findListener(socketPath: string): number | undefined {
  try {
    return listenerPid(socketPath);
  } catch {
    return undefined; // No agent serves the socket.
  }
}

/** Waits on a pidfd, which becomes readable after the process has closed all its ports. */
async function waitForExit(
  pid: number,
  onWait: (pid: number) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  if (pid === 0) {
    throw new Error(
      "Cannot stand by: the running agent is in another PID namespace, expected both agents in the host's (--pid host, or hostPID: true)",
    );
  }
  const pidfd = pidfdOpen(pid);
  if (pidfd < 0 && errno() === ESRCH) return;
  check(pidfd, 'pidfd_open', 'wait for the running agent');
  const ended = Promise.withResolvers<void>();
  const end = (): void => ended.resolve();
  const cancel = onceReadable(pidfd, end);
  signal.addEventListener('abort', end);
  try {
    await onWait(pid);
    await ended.promise;
  } finally {
    signal.removeEventListener('abort', end);
    cancel();
    close(pidfd);
  }
}
