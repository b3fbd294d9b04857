import { check, socket } from './ffi.ts';
import { AF_UNIX, SOCK_CLOEXEC, SOCK_STREAM } from './kernel-constants.ts';

/** Opens a unix stream socket. `action` completes "Cannot …" in an error. */
export function unixSocket(action: string): number {
  return check(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0), 'socket', action);
}

/** Returns a `struct sockaddr_un`. The kernel refuses one whose path is too long. */
export function unixAddress(path: string): Uint8Array {
  const bytes = new TextEncoder().encode(path);
  const address = new Uint8Array(2 + bytes.length + 1);
  new DataView(address.buffer).setUint16(0, AF_UNIX, true);
  address.set(bytes, 2);
  return address;
}
