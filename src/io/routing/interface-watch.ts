import { NetlinkSubscription, ROUTE_GROUPS } from './netlink-subscription.ts';

/** Offset of the interface index in an event. `ifinfomsg`, `tcmsg` and `ifaddrmsg` agree on it. */
const INDEX_OFFSET = 20;
/** Time for which events gather. A wake-up for each would slow down the setup that causes them. */
const GATHER_MS = 20;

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
  const { links, tc, addresses6 } = ROUTE_GROUPS;
  const what = 'subscribe to interface changes';
  const events = new NetlinkSubscription(links | tc | addresses6, { what });
  events.follow((event) => onChanged(event?.readInt32LE(INDEX_OFFSET)), GATHER_MS);
  return () => events.close();
}
