import type { Log } from '../../../core/capabilities.ts';
import { check, setsockopt } from '../../../io/linux/ffi.ts';
import {
  IFF_UP,
  IFLA_ADDRESS,
  IFLA_IFNAME,
  LINK_HEADER_BYTES,
  RTM_NEWLINK,
} from '../../../io/linux/kernel-constants.ts';
import { ON } from '../../../io/linux/udp-socket.ts';
import {
  attributesOf,
  macIn,
  parseMessages,
  SOL_NETLINK,
  textOf,
} from '../../../io/routing/netlink.ts';
import { NetlinkSubscription, ROUTE_GROUPS } from '../../../io/routing/netlink-subscription.ts';

// Constant from linux/netlink.h.
const NETLINK_LISTEN_ALL_NSID = 8;

/** State of a network interface after a change, as rtnetlink reports it. */
export interface LinkChange {
  readonly name: string;
  /** MAC address as `aa:bb:cc:dd:ee:ff`. */
  readonly mac: string;
  readonly isUp: boolean;
}

interface Waiting {
  readonly matches: (link: LinkChange) => boolean;
  readonly resolve: (isSeen: boolean) => void;
}

/**
 * Watcher of interface changes through rtnetlink(7). It covers this network namespace and the
 * namespaces that interfaces were moved to from here. The socket is open only while a caller waits.
 */
export class LinkEvents {
  readonly #log: Log;
  /** The set is BOUNDED by the number of endpoints that are being set up. */
  readonly #waiting = new Set<Waiting>();
  #events: NetlinkSubscription | undefined;

  constructor(log: Log) {
    this.#log = log;
  }

  /**
   * Waits for a matching change, and sees every change after the call. Returns false if `signal` is
   * aborted first, or the socket fails.
   */
  wait(matches: (link: LinkChange) => boolean, signal: AbortSignal): Promise<boolean> {
    return new Promise((resolve) => {
      const waiting: Waiting = {
        matches,
        resolve: (isSeen) => {
          this.#waiting.delete(waiting);
          signal.removeEventListener('abort', stop);
          if (this.#waiting.size === 0) {
            this.#events?.close();
            this.#events = undefined;
          }
          resolve(isSeen);
        },
      };
      const stop = (): void => waiting.resolve(false);
      this.#waiting.add(waiting);
      signal.addEventListener('abort', stop);
      if (signal.aborted) stop();
      else if (this.#events === undefined) this.#subscribe();
    });
  }

  #subscribe(): void {
    try {
      const what = 'subscribe to interface changes';
      this.#events = new NetlinkSubscription(ROUTE_GROUPS.links, { what, configure: listenToAll });
      this.#events.follow((event) => {
        for (const link of event === undefined ? [] : parseLinks(event)) this.#notify(link);
      });
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'cannot receive interface events');
      for (const waiting of this.#waiting) waiting.resolve(false);
    }
  }

  #notify(link: LinkChange): void {
    for (const waiting of this.#waiting) if (waiting.matches(link)) waiting.resolve(true);
  }
}

function listenToAll(fd: number): void {
  const result = setsockopt(fd, SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, ON, 4);
  check(result, 'setsockopt', 'subscribe to interfaces in other namespaces');
}

/** Parses the `RTM_NEWLINK` messages in a buffer of rtnetlink(7) messages. */
export function parseLinks(bytes: Uint8Array): readonly LinkChange[] {
  return parseMessages(bytes).flatMap(({ type, body }) => {
    if (type !== RTM_NEWLINK || body.length < LINK_HEADER_BYTES) return [];
    const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
    const attributes = attributesOf(body, LINK_HEADER_BYTES);
    return [
      {
        name: textOf(attributes.get(IFLA_IFNAME)),
        mac: macIn(attributes.get(IFLA_ADDRESS)),
        isUp: (view.getUint32(8, true) & IFF_UP) !== 0,
      },
    ];
  });
}
