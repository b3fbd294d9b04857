import { RT_SCOPE_LINK } from '../linux/kernel-constants.ts';
import { parseMessages } from './netlink.ts';
import { NetlinkSubscription, ROUTE_GROUPS } from './netlink-subscription.ts';

/** Offset of `ifa_scope` in `ifaddrmsg` (linux/if_addr.h). */
const SCOPE_OFFSET = 3;

/** Changes of the IP addresses in this network namespace. */
export class AddressEvents extends NetlinkSubscription {
  /** @throws {SyscallError} if the kernel refuses */
  constructor() {
    const { addresses4, addresses6 } = ROUTE_GROUPS;
    super(addresses4 | addresses6, { what: 'subscribe to address changes' });
  }

  /** Takes the queued events. Returns true if an address that is not link-local came or went. */
  takeChange(): boolean {
    let hasChanged = false;
    this.take((event) => {
      hasChanged ||=
        event === undefined ||
        parseMessages(event).some(({ body }) => body[SCOPE_OFFSET] !== RT_SCOPE_LINK);
    });
    return hasChanged;
  }
}
