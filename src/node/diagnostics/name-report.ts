import { formatIpPort } from '../../core/ip.ts';
import type { HostResolver } from '../names/host-resolver.ts';
import type { Names } from '../names/names.ts';

/** An address where names are asked for. */
export interface NamesAddress {
  /** `address:port`. */
  readonly address: string;
  /** The network that asks there; absent: this host. */
  readonly network?: string;
  /** Why nobody answers there; absent if somebody does. */
  readonly failure?: string;
}

/** Where names are asked for on this host. */
export interface NamesReport {
  readonly addresses: readonly NamesAddress[];
  readonly host: HostResolver;
}

/** What there is of both. */
export function namesReport(names: Names, host: HostResolver): NamesReport {
  return { addresses: namesAddresses(names), host };
}

/** Where names are asked for: that of the host is the last. */
export function namesAddresses(names: Names): NamesAddress[] {
  return names.listening().map(({ address, port, network, failure }) => ({
    address: formatIpPort(address, port),
    ...(network === undefined ? {} : { network }),
    ...(failure === undefined ? {} : { failure }),
  }));
}
