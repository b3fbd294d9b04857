import { check, pipe2 } from './ffi.ts';
import { O_CLOEXEC } from './kernel-constants.ts';

/** Descriptors of a pipe: `outlet` is the read end, and `inlet` is the write end. */
export interface Pipe {
  readonly outlet: number;
  readonly inlet: number;
}

/** Creates a real pipe. Node's are sockets, which a program cannot reopen as /dev/stdout. */
export function makePipe(): Pipe {
  const pair = new Uint8Array(8);
  check(pipe2(pair, O_CLOEXEC), 'pipe2', 'make a pipe');
  const view = new DataView(pair.buffer);
  return { outlet: view.getInt32(0, true), inlet: view.getInt32(4, true) };
}
