import type { Arena } from './arena.ts';
import {
  check,
  close,
  epollCreate,
  epollCtl,
  epollWait,
  eventfd,
  readAt,
  writeBuffer,
} from './ffi.ts';

// Constants from sys/epoll.h and sys/eventfd.h.
const EPOLL_CLOEXEC = 0x8_0000;
const EPOLL_CTL_ADD = 1;
const EPOLL_CTL_DEL = 2;
const EPOLLIN = 1;
const EFD_NONBLOCK = 0x800;
const EFD_CLOEXEC = 0x8_0000;
/** Size of `struct epoll_event` (u32 events, u64 data), which is packed on x86-64. */
const EVENT_BYTES = process.arch === 'x64' ? 12 : 16;
const EVENT_DATA_OFFSET = EVENT_BYTES - 8;
const EVENTS_MAX = 64;

/** Level-triggered epoll(7) instance for readable descriptors, each identified by a token. */
export class Epoll {
  readonly #arena: Arena;
  readonly #fd: number;
  readonly #events: number;

  constructor(arena: Arena) {
    this.#arena = arena;
    this.#fd = check(epollCreate(EPOLL_CLOEXEC), 'epoll_create1', 'wait for packets');
    this.#events = arena.allocate(EVENT_BYTES * EVENTS_MAX);
  }

  /** @param token - Integer from 0 to 2^32 - 1, which {@link Epoll.token} returns. */
  add(fd: number, token: number): void {
    const event = new Uint8Array(EVENT_BYTES);
    const view = new DataView(event.buffer);
    view.setUint32(0, EPOLLIN, true);
    view.setUint32(EVENT_DATA_OFFSET, token, true);
    check(epollCtl(this.#fd, EPOLL_CTL_ADD, fd, event), 'epoll_ctl', `watch descriptor ${fd}`);
  }

  /** Removes `fd` from the epoll instance. Returns false if it was not watched, or is closed. */
  remove(fd: number): boolean {
    return epollCtl(this.#fd, EPOLL_CTL_DEL, fd, null) === 0;
  }

  /**
   * Blocks for `timeoutMs`, or indefinitely for -1. Returns the number of readable descriptors,
   * which is 0 after the timeout or a signal.
   */
  wait(timeoutMs: number): number {
    const events = this.#arena.base + this.#events;
    const ready = epollWait(this.#fd, events, EVENTS_MAX, timeoutMs);
    if (ready >= 0) return ready;
    // `errno` cannot tell a signal from a failure reliably. No signal fails a call without a wait.
    return check(epollWait(this.#fd, events, EVENTS_MAX, 0), 'epoll_wait', 'wait for packets');
  }

  /** Returns the token of the `index`th descriptor that the last {@link wait} reported. */
  token(index: number): number {
    return this.#arena.view.getUint32(this.#events + index * EVENT_BYTES + EVENT_DATA_OFFSET, true);
  }

  close(): void {
    close(this.#fd);
  }
}

const ONE = new Uint8Array(new BigUint64Array([1n]).buffer);

/** An eventfd(2) with which one thread wakes another from {@link Epoll.wait}. */
export class WakeUp {
  /** Number of the eventfd descriptor, to pass to the waiting thread. */
  readonly fd: number;

  constructor() {
    this.fd = check(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC), 'eventfd', 'make a wake-up descriptor');
  }

  /** Makes the eventfd readable, which wakes the waiting thread. */
  signal(): void {
    writeBuffer(this.fd, ONE, ONE.length);
  }

  close(): void {
    close(this.fd);
  }
}

/** Resets the eventfd of a {@link WakeUp}. Call it on the waiting thread after a wake-up. */
export function clearWakeUp(arena: Arena, fd: number, scratch: number): void {
  readAt(fd, arena.base + scratch, 8);
}
