import type { Log } from '../../core/capabilities.ts';
import {
  addressOf,
  bind,
  check,
  close,
  EAGAIN,
  errno,
  readAt,
  setsockopt,
  socket,
} from '../linux/ffi.ts';
import {
  NETLINK_NETFILTER,
  NETLINK_ROUTE,
  netlinkAddress,
  OWN_CHANGES_PORT_ID,
} from './netlink.ts';

// Constants from linux/netlink.h, rtnetlink.h, netfilter/nfnetlink.h and sys/socket.h.
const AF_NETLINK = 16;
const SOCK_RAW_CLOEXEC_NONBLOCK = 0x8_0803;
const SOL_SOCKET = 1;
const SO_RCVBUF = 8;
/**
 * Bit mask of the rtnetlink multicast groups for links, and for IPv4 and IPv6 addresses, routes and
 * rules. The rule groups are 8 and 19, and the other bits are RTMGRP_* values.
 */
const ROUTE_GROUPS = 0x1 | 0x10 | 0x40 | 0x80 | 0x100 | 0x400 | 0x4_0000;
const NFNLGRP_NFTABLES = 7;
/** Size of `nlmsghdr`, and offset of its port id. */
const HEADER_BYTES = 16;
const PORT_ID_OFFSET = 12;
/**
 * Size of the netlink socket's receive buffer. A small buffer suffices, because weft only needs to
 * know that an event occurred.
 */
const RECEIVE_BYTES = 4_096;
/**
 * Maximum number of reads per netlink socket in one check for kernel changes
 * ({@link KernelChanges.take}).
 */
const READS_MAX = 256;

/**
 * Kernel subsystem that sends netlink events. `route` covers interfaces, addresses, routes and
 * routing rules.
 */
export type KernelSubsystem = 'route' | 'nftables';

/** Netlink socket that receives the events of one kernel subsystem: routing or nftables. */
interface EventSocket {
  readonly subsystem: KernelSubsystem;
  readonly fd: number;
}

/**
 * Detector of changes to interfaces, addresses, routes and nftables in the calling thread's network
 * namespace. It polls netlink sockets, so it needs no thread or child process.
 */
export class KernelChanges {
  readonly #sockets: readonly EventSocket[];
  readonly #header = Buffer.alloc(HEADER_BYTES);

  private constructor(sockets: readonly EventSocket[]) {
    this.#sockets = sockets;
  }

  /**
   * Subscribes to netlink events for routing and nftables. If the kernel refuses a subscription,
   * changes of that subsystem go undetected.
   */
  static open(log: Log): KernelChanges {
    const groups = [
      ['route', NETLINK_ROUTE, ROUTE_GROUPS],
      ['nftables', NETLINK_NETFILTER, 1 << (NFNLGRP_NFTABLES - 1)],
    ] as const;
    return new KernelChanges(
      groups.flatMap(([subsystem, family, group]) => {
        try {
          return [{ subsystem, fd: listenTo(family, group) }];
        } catch (error) {
          log.warn({ error: String(error) }, 'the kernel does not report changes of the network');
          return [];
        }
      }),
    );
  }

  /**
   * Returns the kernel subsystems (routing, nftables) that have changed since the last call.
   * Ignores this process's own changes to nftables set elements.
   */
  take(): ReadonlySet<KernelSubsystem> {
    const changed = new Set<KernelSubsystem>();
    for (const { subsystem, fd } of this.#sockets) {
      for (let reads = 0; reads < READS_MAX; reads++) {
        // The read truncates each netlink message to its header. ENOBUFS means that the kernel
        // dropped messages, which counts as a change.
        const bytes = readAt(fd, addressOf(this.#header), HEADER_BYTES);
        if (bytes < 0 && errno() === EAGAIN) break;
        const isOwn =
          bytes > 0 && this.#header.readUInt32LE(PORT_ID_OFFSET) === OWN_CHANGES_PORT_ID;
        if (!isOwn) changed.add(subsystem);
      }
    }
    return changed;
  }

  close(): void {
    for (const { fd } of this.#sockets) close(fd);
  }
}

function listenTo(family: number, groups: number): number {
  const fd = check(socket(AF_NETLINK, SOCK_RAW_CLOEXEC_NONBLOCK, family), 'socket', 'open netlink');
  try {
    const size = new Uint8Array(4);
    new DataView(size.buffer).setInt32(0, RECEIVE_BYTES, true);
    check(setsockopt(fd, SOL_SOCKET, SO_RCVBUF, size, 4), 'setsockopt', 'limit a buffer');
    const address = netlinkAddress(0, groups);
    check(bind(fd, address, address.length), 'bind', 'subscribe to network changes');
    return fd;
  } catch (error) {
    close(fd);
    throw error;
  }
}
