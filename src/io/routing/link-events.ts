import { read as readCallback } from 'node:fs';
import { promisify } from 'node:util';
import type { Log } from '../../core/capabilities.ts';
import { bind, check, close, setsockopt, socket } from '../linux/ffi.ts';
import {
  attributesOf,
  macIn,
  NETLINK_ROUTE,
  netlinkAddress,
  parseMessages,
  textOf,
} from './netlink.ts';

// Constants from linux/netlink.h, linux/rtnetlink.h, linux/if_link.h, linux/if.h and sys/socket.h.
const AF_NETLINK = 16;
const SOCK_RAW_CLOEXEC = 0x8_0003;
const RTMGRP_LINK = 1;
const SOL_NETLINK = 270;
const NETLINK_LISTEN_ALL_NSID = 8;
const SOL_SOCKET = 1;
const SO_RCVTIMEO = 20;
const RTM_NEWLINK = 16;
const IFF_UP = 1;
const IFLA_ADDRESS = 1;
const IFLA_IFNAME = 3;
const LINK_HEADER_BYTES = 16;

/** Maximum size of one read from the rtnetlink socket. A link message takes about 1.5 KiB. */
const BUFFER_BYTES = 32 * 1024;
/**
 * Timeout of each rtnetlink read, after which the read loop checks whether any caller still waits
 * for an interface change.
 */
const READ_MS = 1_000;

const read = promisify(readCallback);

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
  /**
   * Callers that wait for a network interface to change. The set is BOUNDED by the number of
   * endpoints that are being set up.
   */
  readonly #waiting = new Set<Waiting>();
  #isReading = false;

  constructor(log: Log) {
    this.#log = log;
  }

  /**
   * Waits for an interface change that satisfies `matches`. Sees every change that happens after
   * the call.
   *
   * @returns false if the signal is aborted first, or the netlink socket fails
   */
  wait(matches: (link: LinkChange) => boolean, signal: AbortSignal): Promise<boolean> {
    return new Promise((resolve) => {
      const waiting: Waiting = {
        matches,
        resolve: (isSeen) => {
          this.#waiting.delete(waiting);
          signal.removeEventListener('abort', stop);
          resolve(isSeen);
        },
      };
      const stop = (): void => waiting.resolve(false);
      this.#waiting.add(waiting);
      signal.addEventListener('abort', stop);
      if (signal.aborted) stop();
      else if (!this.#isReading) void this.#read();
    });
  }

  async #read(): Promise<void> {
    this.#isReading = true;
    let fd = -1;
    try {
      fd = openLinkSocket();
      const buffer = new Uint8Array(BUFFER_BYTES);
      while (this.#waiting.size > 0) {
        const { bytesRead } = await read(fd, buffer, 0, BUFFER_BYTES, null).catch(mayFail);
        for (const link of parseLinks(buffer.subarray(0, bytesRead))) this.#notify(link);
      }
    } catch (error) {
      this.#log.warn({ error: String(error) }, 'cannot receive interface events');
      for (const waiting of this.#waiting) waiting.resolve(false);
    } finally {
      if (fd >= 0) close(fd);
      this.#isReading = false;
    }
  }

  #notify(link: LinkChange): void {
    for (const waiting of this.#waiting) if (waiting.matches(link)) waiting.resolve(true);
  }
}

/**
 * Treats a timeout (EAGAIN), an interruption (EINTR) and a buffer overflow (ENOBUFS) as empty reads.
 * Linux never restarts a read with a timeout, not even after SIGSTOP and SIGCONT (signal(7)).
 */
function mayFail(error: NodeJS.ErrnoException): { readonly bytesRead: number } {
  if (['EAGAIN', 'EINTR', 'ENOBUFS'].includes(error.code ?? '')) return { bytesRead: 0 };
  throw error;
}

function openLinkSocket(): number {
  const fd = check(socket(AF_NETLINK, SOCK_RAW_CLOEXEC, NETLINK_ROUTE), 'socket', 'open netlink');
  try {
    const one = new Uint8Array([1, 0, 0, 0]);
    check(
      setsockopt(fd, SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, one, one.length),
      'setsockopt',
      'subscribe to interfaces in other namespaces',
    );
    const timeout = new Uint8Array(16);
    new DataView(timeout.buffer).setBigInt64(0, BigInt(READ_MS / 1_000), true);
    check(
      setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, timeout, timeout.length),
      'setsockopt',
      'set a read timeout',
    );
    const address = netlinkAddress(0, RTMGRP_LINK);
    check(bind(fd, address, address.length), 'bind', 'subscribe to interface changes');
    return fd;
  } catch (error) {
    close(fd);
    throw error;
  }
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
