import type { Log } from '../../core/capabilities.ts';
import { check, setsockopt } from '../linux/ffi.ts';
import { SOL_SOCKET } from '../linux/kernel-constants.ts';
import { option } from '../linux/udp-socket.ts';
import { NETLINK_NETFILTER, NETLINK_ROUTE, OWN_CHANGES_PORT_ID } from './netlink.ts';
import { NetlinkSubscription, ROUTE_GROUPS } from './netlink-subscription.ts';

// Constants from linux/netlink.h, netfilter/nfnetlink.h and sys/socket.h.
const SO_RCVBUF = 8;
const ROUTING = Object.values(ROUTE_GROUPS).reduce((all, bit) => all | bit, 0) & ~ROUTE_GROUPS.tc;
const NFNLGRP_NFTABLES = 7;
/** Offset of the port id in `nlmsghdr`. */
const PORT_ID_OFFSET = 12;
/** A small buffer suffices, because weft only needs to know that an event occurred. */
const RECEIVE_BYTES = 4_096;
/** Maximum number of reads per socket in one {@link KernelChanges.take}. */
const READS_MAX = 256;

/** Source of netlink events. `route` covers interfaces, addresses, routes and routing rules. */
export type KernelSubsystem = 'route' | 'nftables';

/** Netlink socket that receives the events of one kernel subsystem: routing or nftables. */
interface EventSocket {
  readonly subsystem: KernelSubsystem;
  readonly events: NetlinkSubscription;
}

/**
 * Detector of changes to interfaces, addresses, routes and nftables in the calling thread's network
 * namespace. It polls netlink sockets, so it needs no thread or child process.
 */
export class KernelChanges {
  readonly #sockets: readonly EventSocket[];

  private constructor(sockets: readonly EventSocket[]) {
    this.#sockets = sockets;
  }

  /** If the kernel refuses a subscription, changes of that subsystem go undetected. */
  static open(log: Log): KernelChanges {
    const groups = [
      ['route', NETLINK_ROUTE, ROUTING],
      ['nftables', NETLINK_NETFILTER, 1 << (NFNLGRP_NFTABLES - 1)],
    ] as const;
    return new KernelChanges(
      groups.flatMap(([subsystem, family, group]) => {
        try {
          const options = { what: 'subscribe to network changes', family, configure: limitBuffer };
          return [{ subsystem, events: new NetlinkSubscription(group, options) }];
        } catch (error) {
          log.warn({ error: String(error) }, 'the kernel does not report changes of the network');
          return [];
        }
      }),
    );
  }

  /** Returns what has changed since the last call, apart from this process's set elements. */
  take(): ReadonlySet<KernelSubsystem> {
    const changed = new Set<KernelSubsystem>();
    for (const { subsystem, events } of this.#sockets) {
      events.take((event) => {
        if (event?.readUInt32LE(PORT_ID_OFFSET) !== OWN_CHANGES_PORT_ID) changed.add(subsystem);
      }, READS_MAX);
    }
    return changed;
  }

  close(): void {
    for (const { events } of this.#sockets) events.close();
  }
}

function limitBuffer(fd: number): void {
  check(
    setsockopt(fd, SOL_SOCKET, SO_RCVBUF, option(RECEIVE_BYTES), 4),
    'setsockopt',
    'limit a buffer',
  );
}
