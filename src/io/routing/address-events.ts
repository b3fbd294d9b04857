import { readSync } from 'node:fs';
import { bind, check, close, onceReadable, socket } from '../linux/ffi.ts';
import { NETLINK_ROUTE, netlinkAddress } from './netlink.ts';

// Constants from linux/netlink.h, linux/rtnetlink.h and sys/socket.h.
const AF_NETLINK = 16;
const SOCK_RAW_CLOEXEC_NONBLOCK = 0x8_0803;
const RTMGRP_IPV4_IFADDR = 0x10;
const RTMGRP_IPV6_IFADDR = 0x100;
const MESSAGE_HEADER_BYTES = 16;
/** Offset of `ifa_scope` from the end of the netlink header. */
const SCOPE_OFFSET = 3;
const RT_SCOPE_LINK = 253;

const BUFFER_BYTES = 32 * 1024;

/**
 * Subscription to IP address changes in this network namespace, through rtnetlink(7). The kernel
 * queues the messages until the caller reads them.
 */
export class AddressEvents {
  readonly #buffer = new Uint8Array(BUFFER_BYTES);
  #fd: number;
  #cancelWait: (() => void) | undefined;

  private constructor(fd: number) {
    this.#fd = fd;
  }

  /**
   * Subscribes to IP address changes through rtnetlink.
   *
   * @throws {SyscallError} if the kernel refuses
   */
  static open(): AddressEvents {
    const family = NETLINK_ROUTE;
    const fd = check(
      socket(AF_NETLINK, SOCK_RAW_CLOEXEC_NONBLOCK, family),
      'socket',
      'open netlink',
    );
    const address = netlinkAddress(0, RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR);
    try {
      check(bind(fd, address, address.length), 'bind', 'subscribe to address changes');
    } catch (error) {
      close(fd);
      throw error;
    }
    return new AddressEvents(fd);
  }

  /**
   * Reads all queued rtnetlink messages. Returns true if an IP address was added or removed,
   * ignoring link-local addresses.
   */
  take(): boolean {
    let hasChanged = false;
    while (this.#fd >= 0) {
      try {
        const length = readSync(this.#fd, this.#buffer);
        if (hasOtherThanLinkLocal(this.#buffer.subarray(0, length))) hasChanged = true;
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException;
        if (code === 'EAGAIN') break;
        hasChanged = true;
        if (code !== 'ENOBUFS') throw error; // ENOBUFS: the kernel dropped messages.
      }
    }
    return hasChanged;
  }

  /**
   * Calls `onMessage` once, when an rtnetlink message is ready to read with
   * {@link AddressEvents.take}. Replaces any earlier callback.
   */
  wait(onMessage: () => void): void {
    this.#cancelWait?.();
    this.#cancelWait = onceReadable(this.#fd, onMessage);
  }

  close(): void {
    this.#cancelWait?.();
    if (this.#fd >= 0) close(this.#fd);
    this.#fd = -1;
  }
}

function hasOtherThanLinkLocal(bytes: Uint8Array): boolean {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (let at = 0; at + MESSAGE_HEADER_BYTES + SCOPE_OFFSET < bytes.length; ) {
    if (bytes[at + MESSAGE_HEADER_BYTES + SCOPE_OFFSET] !== RT_SCOPE_LINK) return true;
    at += Math.max(MESSAGE_HEADER_BYTES, (view.getUint32(at, true) + 3) & ~3);
  }
  return false;
}
