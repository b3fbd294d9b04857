import { Arena, IOVEC_BYTES } from './arena.ts';
import { check, close, recvmsg, sendmsg, setsockopt, socketpair } from './ffi.ts';
import {
  AF_UNIX,
  MSG_CONTROL,
  MSG_CONTROL_LENGTH,
  MSG_IOV,
  MSG_IOV_COUNT,
  MSGHDR_BYTES,
  SO_SNDBUFFORCE,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOL_SOCKET,
} from './kernel-constants.ts';

// Constants from asm-generic/socket.h and linux/socket.h.
const SOCK_SEQPACKET = 5;
const SCM_RIGHTS = 1;
const MSG_CMSG_CLOEXEC = 0x4000_0000;
// Layout of `struct cmsghdr` on 64-bit systems.
const CMSG_BYTES = 20;
const CMSG_SPACE_BYTES = 24;
const CMSG_DATA = 16;

/** Each queued descriptor uses at most a kilobyte, so thousands fit. */
const SEND_BUFFER_BYTES = 8 * 1024 * 1024;
/** Maximum length of the name under which a file descriptor is queued, in bytes. */
export const FD_NAME_BYTES_MAX = 255;

export interface NamedFd {
  readonly name: string;
  readonly fd: number;
}

/**
 * Queue of file descriptors in a Unix socket pair (unix(7), `SCM_RIGHTS`). The socket keeps queued
 * descriptors open, although no process owns them. Any process with the socket can receive them.
 */
export class FdQueue {
  /** Ends of the socket pair. Descriptors are sent to `inlet` and received from `outlet`. */
  readonly inlet: number;
  readonly outlet: number;
  readonly #arena = new Arena(1);
  readonly #name: number;
  readonly #vector: number;
  readonly #control: number;
  readonly #message: number;
  #isClosed = false;

  /** Takes ownership of both ends of the socket pair, which {@link FdQueue.close} closes. */
  constructor(inlet: number, outlet: number) {
    this.inlet = inlet;
    this.outlet = outlet;
    const arena = this.#arena;
    this.#name = arena.allocate(FD_NAME_BYTES_MAX);
    this.#vector = arena.allocate(IOVEC_BYTES);
    this.#control = arena.allocate(CMSG_SPACE_BYTES);
    this.#message = arena.allocate(MSGHDR_BYTES);
    arena.setPointer(this.#message + MSG_IOV, this.#vector);
    arena.setSize(this.#message + MSG_IOV_COUNT, 1);
    arena.setPointer(this.#message + MSG_CONTROL, this.#control);
  }

  static create(): FdQueue {
    const [inlet, outlet] = socketPair();
    const size = new Uint8Array(4);
    new DataView(size.buffer).setInt32(0, SEND_BUFFER_BYTES, true);
    setsockopt(inlet, SOL_SOCKET, SO_SNDBUFFORCE, size, 4);
    return new FdQueue(inlet, outlet);
  }

  /**
   * Enqueues a duplicate of `fd`. Returns false if the queue is full. Throws a RangeError if the
   * name is empty or longer than {@link FD_NAME_BYTES_MAX}.
   */
  send({ name, fd }: NamedFd): boolean {
    const text = new TextEncoder().encode(name);
    if (text.length === 0 || text.length > FD_NAME_BYTES_MAX) {
      throw new RangeError(
        `Cannot name a descriptor ${JSON.stringify(name)}: expected 1 to ${FD_NAME_BYTES_MAX} bytes`,
      );
    }
    if (this.#isClosed) return false;
    const arena = this.#arena;
    arena.bytes.set(text, this.#name);
    arena.setIovec(this.#vector, this.#name, text.length);
    arena.setSize(this.#control, CMSG_BYTES);
    arena.view.setInt32(this.#control + 8, SOL_SOCKET, true);
    arena.view.setInt32(this.#control + 12, SCM_RIGHTS, true);
    arena.view.setInt32(this.#control + CMSG_DATA, fd, true);
    arena.setSize(this.#message + MSG_CONTROL_LENGTH, CMSG_SPACE_BYTES);
    return sendmsg(this.inlet, arena.base + this.#message, 0) >= 0;
  }

  /** Dequeues the oldest file descriptor. Returns undefined if the queue is empty. */
  receive(): NamedFd | undefined {
    if (this.#isClosed) return undefined;
    const arena = this.#arena;
    arena.setIovec(this.#vector, this.#name, FD_NAME_BYTES_MAX);
    arena.setSize(this.#message + MSG_CONTROL_LENGTH, CMSG_SPACE_BYTES);
    const length = recvmsg(this.outlet, arena.base + this.#message, MSG_CMSG_CLOEXEC);
    if (length <= 0) return undefined;
    const name = new TextDecoder().decode(arena.bytes.slice(this.#name, this.#name + length));
    return { name, fd: arena.view.getInt32(this.#control + CMSG_DATA, true) };
  }

  receiveAll(): readonly NamedFd[] {
    const all: NamedFd[] = [];
    for (let one = this.receive(); one !== undefined; one = this.receive()) all.push(one);
    return all;
  }

  /** Closes this process's ends. Queued descriptors stay open while another one holds them. */
  close(): void {
    if (this.#isClosed) return; // Other files may have these numbers by now.
    this.#isClosed = true;
    close(this.inlet);
    close(this.outlet);
    this.#arena.close();
  }
}

/** Creates a pair of connected, non-blocking `SOCK_SEQPACKET` Unix sockets. */
export function socketPair(): readonly [number, number] {
  const pair = new Uint8Array(8);
  const type = SOCK_SEQPACKET | SOCK_NONBLOCK | SOCK_CLOEXEC;
  check(socketpair(AF_UNIX, type, 0, pair), 'socketpair', 'make a pair of sockets');
  const view = new DataView(pair.buffer);
  return [view.getInt32(0, true), view.getInt32(4, true)];
}
