import {
  addressOf,
  bind,
  check,
  close,
  EAGAIN,
  errno,
  onceReadable,
  readAt,
  socket,
} from '../linux/ffi.ts';
import { NETLINK_ROUTE, netlinkAddress } from './netlink.ts';

// Constants from linux/netlink.h, rtnetlink.h and sys/socket.h.
const AF_NETLINK = 16;
const SOCK_RAW_CLOEXEC_NONBLOCK = 0x8_0803;
const RTMGRP_LINK = 0x1;
const RTMGRP_TC = 0x8;
const RTMGRP_IPV6_IFADDR = 0x100;
/** Offset of the interface index in an event. `ifinfomsg`, `tcmsg` and `ifaddrmsg` agree on it. */
const INDEX_OFFSET = 20;
/** Maximum number of events to read before other work gets a turn. */
const READS_MAX = 1_024;

/**
 * Calls `onChanged` for each event about an interface of this network namespace: its settings, its
 * tc filters, its IPv6 addresses or its deletion. Needs no thread, and does not keep the process
 * alive.
 *
 * @param onChanged - Receives the interface's index, or undefined if the kernel dropped events.
 * @returns a function that ends the watch
 * @throws {SyscallError} if the kernel refuses
 */
export function watchInterfaces(onChanged: (index: number | undefined) => void): () => void {
  const fd = check(
    socket(AF_NETLINK, SOCK_RAW_CLOEXEC_NONBLOCK, NETLINK_ROUTE),
    'socket',
    'open netlink',
  );
  try {
    const address = netlinkAddress(0, RTMGRP_LINK | RTMGRP_TC | RTMGRP_IPV6_IFADDR);
    check(bind(fd, address, address.length), 'bind', 'subscribe to interface changes');
  } catch (error) {
    close(fd);
    throw error;
  }
  const head = Buffer.alloc(INDEX_OFFSET + 4); // Each read truncates one event to this length.
  const readEvents = (): void => {
    for (let reads = 0; reads < READS_MAX; reads++) {
      const bytes = readAt(fd, addressOf(head), head.length);
      if (bytes < 0 && errno() === EAGAIN) break;
      onChanged(bytes === head.length ? head.readInt32LE(INDEX_OFFSET) : undefined);
    }
    cancel = onceReadable(fd, readEvents);
  };
  let cancel = onceReadable(fd, readEvents);
  return () => {
    cancel();
    close(fd);
  };
}
