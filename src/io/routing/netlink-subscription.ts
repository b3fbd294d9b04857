import { addressOf, close, EAGAIN, errno, onceReadable, readAt } from '../linux/ffi.ts';
import { NETLINK_ROUTE, openNetlink } from './netlink.ts';

/** Bits of the multicast groups of rtnetlink (linux/rtnetlink.h). */
export const ROUTE_GROUPS = {
  links: 0x1,
  tc: 0x8,
  addresses4: 0x10,
  routes4: 0x40,
  rules4: 0x80,
  addresses6: 0x100,
  routes6: 0x400,
  rules6: 0x4_0000,
} as const;

/** Maximum number of events to read before other work gets a turn. */
const READS_MAX = 1_024;
/** Buffer of all subscriptions. An event about an interface takes about 1.5 KiB. */
const buffer = Buffer.alloc(32 * 1024);

/** Receives an event, which is valid during the call, or undefined if the kernel dropped events. */
export type EventListener = (event: Buffer | undefined) => void;

export interface SubscriptionOptions {
  /** Completes the error message "Cannot …". */
  readonly what: string;
  readonly family?: number;
  readonly configure?: (fd: number) => void;
}

/**
 * Events of netlink(7) multicast groups, which the kernel queues until they are taken. Needs no
 * thread, and does not keep the process alive.
 */
export class NetlinkSubscription {
  #fd: number;
  #cancelWait: (() => void) | undefined;

  /** @throws {SyscallError} if the kernel refuses */
  constructor(groups: number, { what, family = NETLINK_ROUTE, configure }: SubscriptionOptions) {
    this.#fd = openNetlink(family, { groups, what }, configure);
  }

  /** Passes the queued events to `listener`, which may close the subscription. */
  take(listener: EventListener, readsMax = READS_MAX): void {
    for (let reads = 0; reads < readsMax && this.#fd >= 0; reads++) {
      const bytes = readAt(this.#fd, addressOf(buffer), buffer.length);
      if (bytes < 0 && errno() === EAGAIN) return;
      listener(bytes > 0 ? buffer.subarray(0, bytes) : undefined);
    }
  }

  /** Calls `onQueued` once, when an event can be taken. Replaces an earlier callback. */
  wait(onQueued: () => void): void {
    this.#cancelWait?.();
    this.#cancelWait = this.#fd < 0 ? undefined : onceReadable(this.#fd, onQueued);
  }

  /** Passes each event to `listener`, at most `delayMs` after its arrival. */
  follow(listener: EventListener, delayMs = 0): void {
    const pass = (): void => {
      this.take(listener);
      this.follow(listener, delayMs);
    };
    this.wait(delayMs === 0 ? pass : () => setTimeout(pass, delayMs).unref());
  }

  close(): void {
    this.#cancelWait?.();
    this.#cancelWait = undefined;
    if (this.#fd >= 0) close(this.#fd);
    this.#fd = -1;
  }
}
