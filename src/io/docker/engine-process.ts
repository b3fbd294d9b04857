import { check, close, connect, getsockopt } from '../linux/ffi.ts';
import { SOL_SOCKET } from '../linux/kernel-constants.ts';
import { unixAddress, unixSocket } from '../linux/unix-socket.ts';
import { EngineError } from './engine.ts';

const SO_PEERCRED = 17;
/** Size of `struct ucred`, which holds pid, uid and gid (unix(7)). */
const UCRED_BYTES = 12;

/** Returns the PID in this process's namespace. Throws a `SyscallError` if nobody listens. */
export function listenerPid(socketPath: string): number {
  const fd = unixSocket('find the listening process');
  try {
    const address = unixAddress(socketPath);
    check(connect(fd, address, address.length), 'connect', `connect to ${socketPath}`);
    const credentials = new Uint8Array(UCRED_BYTES);
    const length = new Uint8Array(4);
    new DataView(length.buffer).setUint32(0, UCRED_BYTES, true);
    const got = getsockopt(fd, SOL_SOCKET, SO_PEERCRED, credentials, length);
    check(got, 'getsockopt', `find the process behind ${socketPath}`);
    return new DataView(credentials.buffer).getInt32(0, true);
  } finally {
    close(fd);
  }
}

/** Throws an `EngineError` if no engine listens. The PID is not cached: the engine may restart. */
export function enginePid(socketPath: string | undefined): number {
  try {
    return listenerPid(socketPath ?? '');
  } catch (error) {
    throw away(socketPath, error);
  }
}

function away(socketPath: string | undefined, cause: unknown): EngineError {
  return new EngineError({ code: 'ENGINE_AWAY' }, `nothing serves ${socketPath}`, { cause });
}

/** Returns a path at which this process finds a file of the engine, whose mounts may differ. */
export function pathInEngine(pid: number, path: string): string {
  // /var/run is an absolute symlink to /run, and would resolve against this process's root.
  return `/proc/${pid}/root${path.replace(/^\/var\/run\//, '/run/')}`;
}
