import { EngineError } from '../engine.ts';
import { check, close, connect, getsockopt, socket } from '../linux/ffi.ts';

const AF_UNIX = 1;
const SOCK_STREAM = 1;
const SOCK_CLOEXEC = 0x8_0000;
const SOL_SOCKET = 1;
const SO_PEERCRED = 17;
/** Size of `struct ucred`, which holds pid, uid and gid (unix(7)). */
const UCRED_BYTES = 12;

/**
 * Returns the PID of the process that listens on a unix socket, in this process's PID namespace.
 *
 * @throws {SyscallError} if no process listens on the socket
 */
export function listenerPid(socketPath: string): number {
  const fd = check(
    socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0),
    'socket',
    'find the listening process',
  );
  try {
    const path = new TextEncoder().encode(socketPath);
    const address = new Uint8Array(2 + path.length + 1);
    new DataView(address.buffer).setUint16(0, AF_UNIX, true);
    address.set(path, 2);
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

/**
 * Returns the engine's PID. The result is not cached, because the engine may restart.
 *
 * @param socketPath - Path of the engine's API socket, or undefined if the agent uses no engine.
 * @throws {EngineError} if no process listens on the socket
 */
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

/**
 * Translates a path in the Docker Engine's mount namespace to a path that this process can open.
 * The engine may have its own mounts, for example when installed as a snap.
 *
 * @param pid - PID from {@link enginePid}.
 */
export function pathInEngine(pid: number, path: string): string {
  // Replace /var/run by /run. /var/run is an absolute symlink, which would resolve against this
  // process's root instead of /proc/PID/root.
  return `/proc/${pid}/root${path.replace(/^\/var\/run\//, '/run/')}`;
}
