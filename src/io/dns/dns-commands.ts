import type { UpstreamAddress } from '../../dns/upstreams.ts';
import type { ZoneChange } from '../../dns/zone.ts';
import type { Scope } from '../../dns/zones.ts';
import type { EngineResolver } from './engine-resolvers.ts';
import type { ResolvConfPaths } from './host-resolvers.ts';

/** How names that are none of ours are dealt with. */
export interface ForwardOptions {
  /** Whom to ask; undefined: the servers of the host's `resolv.conf`, followed as it changes. */
  readonly upstreams?: readonly UpstreamAddress[];
  /** Whether names of one label are forwarded, as Docker's resolver does. */
  readonly forwardsSingleLabels: boolean;
}

/** What the server's thread starts with. */
export interface DnsWorkerData {
  readonly counters: SharedArrayBuffer;
  readonly resolvConfPaths: ResolvConfPaths;
}

/** What the server's thread is told, in this order. */
export type DnsCommand =
  | ZoneChange
  | { readonly kind: 'forward'; readonly options: ForwardOptions }
  /** Docker's embedded DNS server in the container at an address; none removes it. */
  | { readonly kind: 'engine'; readonly client: string; readonly resolver?: EngineResolver }
  | {
      readonly kind: 'listen';
      /** By which it is closed. */
      readonly id: number;
      readonly address: string;
      readonly port: number;
      readonly scope: Scope;
      /** Bound sockets, which are the thread's from now on. */
      readonly udpFd: number;
      readonly tcpFd: number;
    }
  | { readonly kind: 'rescope'; readonly id: number; readonly scope: Scope }
  | { readonly kind: 'unlisten'; readonly id: number };

/** What the server's thread tells. */
export interface DnsEvent {
  readonly level: 'info' | 'warn';
  readonly fields: Readonly<Record<string, unknown>>;
  readonly message: string;
}
