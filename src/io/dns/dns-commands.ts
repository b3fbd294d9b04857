import type { UpstreamAddress } from '../../dns/upstreams.ts';
import type { ZoneChange } from '../../dns/zone.ts';
import type { Scope } from '../../dns/zones.ts';
import type { EngineResolver } from './engine-resolvers.ts';
import type { ResolvConfPaths } from './host-resolvers.ts';

/** Settings for forwarding queries for names that weft does not serve. */
export interface ForwardOptions {
  /**
   * Upstream resolvers. If undefined, the server uses the host's `resolv.conf` and tracks its
   * changes.
   */
  readonly upstreams?: readonly UpstreamAddress[];
  /** True if queries for single-label names are forwarded, as Docker's resolver does. */
  readonly forwardsSingleLabels: boolean;
}

/** Startup data of the DNS thread. */
export interface DnsWorkerData {
  readonly counters: SharedArrayBuffer;
  readonly resolvConfPaths: ResolvConfPaths;
}

/** Command to the DNS thread. The thread applies commands in the order they were sent. */
export type DnsCommand =
  | ZoneChange
  | { readonly kind: 'forward'; readonly options: ForwardOptions }
  /**
   * Command that sets Docker's embedded DNS server for the container at `client`. An absent
   * `resolver` removes the entry.
   */
  | { readonly kind: 'engine'; readonly client: string; readonly resolver?: EngineResolver }
  | {
      readonly kind: 'listen';
      /** ID of the listener, used by `rescope` and `unlisten`. */
      readonly id: number;
      readonly address: string;
      readonly port: number;
      readonly scope: Scope;
      /** Bound sockets. Ownership passes to the DNS thread. */
      readonly udpFd: number;
      readonly tcpFd: number;
    }
  | { readonly kind: 'rescope'; readonly id: number; readonly scope: Scope }
  | { readonly kind: 'unlisten'; readonly id: number };

/** Log entry that the DNS thread sends to the control thread. */
export interface DnsEvent {
  readonly level: 'info' | 'warn';
  readonly fields: Readonly<Record<string, unknown>>;
  readonly message: string;
}
