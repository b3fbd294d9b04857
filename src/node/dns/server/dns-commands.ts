import type { UpstreamAddress } from '../../../dns/upstreams.ts';
import type { ZoneChange } from '../../../dns/zone.ts';
import type { Scope } from '../../../dns/zones.ts';
import type { ResolvConfPaths } from '../../../io/host-resolvers.ts';
import type { EngineResolver } from './engine-resolvers.ts';

/** Settings for forwarding the DNS queries that weft cannot answer from its own zones. */
export interface ForwardOptions {
  /** If undefined, the server uses the host's `resolv.conf` and tracks its changes. */
  readonly upstreams?: readonly UpstreamAddress[];
  /** True if queries for single-label names are forwarded, as Docker's resolver does. */
  readonly forwardsSingleLabels: boolean;
}

export interface DnsWorkerData {
  readonly counters: SharedArrayBuffer;
  readonly resolvConfPaths: ResolvConfPaths;
}

/** Command from the main thread to the DNS thread, which applies commands in order. */
export type DnsCommand =
  | ZoneChange
  | { readonly kind: 'forward'; readonly options: ForwardOptions }
  /** Registers Docker's DNS server for the container at `client`, or removes it if absent. */
  | { readonly kind: 'engine'; readonly client: string; readonly resolver?: EngineResolver }
  /** Registers the network namespace of the container at `client`. Undefined removes it. */
  | { readonly kind: 'namespace'; readonly client: string; readonly path: string | undefined }
  | {
      readonly kind: 'listen';
      /** ID by which later `rescope` and `unlisten` commands refer to the listener. */
      readonly id: number;
      readonly address: string;
      readonly port: number;
      readonly scope: Scope;
      /** File descriptors of the bound UDP and TCP sockets. Ownership passes to the DNS thread. */
      readonly udpFd: number;
      readonly tcpFd: number;
    }
  | { readonly kind: 'rescope'; readonly id: number; readonly scope: Scope }
  | { readonly kind: 'unlisten'; readonly id: number };

/** Message to the main thread. `tasksOf` is a service whose tasks a response has named. */
export type DnsEvent = DnsLogEntry | { readonly tasksOf: string };

interface DnsLogEntry {
  readonly level: 'info' | 'warn';
  readonly fields: Readonly<Record<string, unknown>>;
  readonly message: string;
}
