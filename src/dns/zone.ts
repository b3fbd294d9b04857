import type { Ipv4Cidr } from '../core/net/address.ts';
import type { Ipv6Cidr } from '../core/net/cidr.ts';
import type { Ip } from '../core/net/ip.ts';

/** Top-level domain, as in `web.backend.weft`, `tasks.web.backend.weft` and `node1.weft`. */
export const WEFT_DOMAIN = 'weft';

/** Task or container on one network, with the data that its DNS records need. */
export interface ZoneEndpoint {
  /** Name of the task or container, followed by its host name and aliases. Lookups ignore case. */
  readonly names: readonly string[];
  /** Addresses of the endpoint: IPv4, IPv6, or both. */
  readonly addresses: readonly Ip[];
  /** True if it may get new connections. A service's clients get only such endpoints. */
  readonly serves: boolean;
  /** True if it is not ready yet. The tasks of its own service get it too, to find their peers. */
  readonly isStarting?: true;
}

/** Port of a service, published in SRV records (RFC 2782). */
export interface ZonePort {
  /** Name in `_<name>._<protocol>.<service>`. Clients may also query by port number. */
  readonly name?: string;
  readonly protocol: 'tcp' | 'udp';
  /** Port on which the service's tasks listen. */
  readonly port: number;
}

/** Service on one network, with the data that its DNS records need. */
export interface ZoneService {
  readonly name: string;
  readonly aliases: readonly string[];
  /** One VIP per family. Empty in endpoint mode `dnsrr`, where clients choose among the tasks. */
  readonly vips: readonly Ip[];
  readonly endpoints: readonly ZoneEndpoint[];
  readonly ports: readonly ZonePort[];
}

/** Immutable snapshot of the services and endpoints of one network, as this node last saw them. */
export interface ZoneNetwork {
  readonly id: string;
  readonly name: string;
  /** Subnet for which the network answers PTR queries. */
  readonly subnet: Ipv4Cidr;
  readonly subnet6?: Ipv6Cidr;
  /** True if the network gives its clients no way out of the cluster. */
  readonly isInternal?: true;
  readonly services: readonly ZoneService[];
  /** Standalone endpoints, which belong to no service. */
  readonly endpoints: readonly ZoneEndpoint[];
}

/** Host name and addresses of a node. Clients on every network can resolve the node's name. */
export interface ZoneNode {
  readonly hostname: string;
  readonly addresses: readonly Ip[];
}

/** Endpoint with a numeric ID. A later DNS zone change uses the ID to remove the endpoint. */
export interface NumberedEndpoint {
  readonly id: number;
  readonly endpoint: ZoneEndpoint;
}

/** Name, aliases, VIPs and ports of a service, without the service's endpoints. */
export interface ServiceHead {
  readonly name: string;
  readonly aliases: readonly string[];
  readonly vips: readonly Ip[];
  readonly ports: readonly ZonePort[];
}

/** Update for the DNS server's thread. Its cost follows the size of the change, not the zone's. */
export type ZoneChange =
  | {
      readonly kind: 'network';
      readonly id: string;
      readonly name: string;
      readonly subnet: Ipv4Cidr;
      readonly subnet6?: Ipv6Cidr;
      readonly isInternal?: true;
    }
  | { readonly kind: 'networkGone'; readonly id: string }
  | { readonly kind: 'service'; readonly networkId: string; readonly head: ServiceHead }
  | { readonly kind: 'serviceGone'; readonly networkId: string; readonly name: string }
  | {
      readonly kind: 'endpoints';
      readonly networkId: string;
      /** Undefined for endpoints that belong to no service. */
      readonly service: string | undefined;
      readonly gone: readonly number[];
      readonly added: readonly NumberedEndpoint[];
    }
  | { readonly kind: 'nodes'; readonly nodes: readonly ZoneNode[] }
  /** Networks whose names the client may resolve, besides the one that its query arrives on. */
  | { readonly kind: 'asker'; readonly address: Ip; readonly networkIds: readonly string[] };
