import type { Ipv4Cidr } from '../core/address.ts';
import type { Ipv6Cidr } from '../core/cidr.ts';
import type { Ip } from '../core/ip.ts';

/** The top-level domain of all that weft names: `web.backend.weft`, `tasks.web.backend.weft`, `node1.weft`. */
export const WEFT_DOMAIN = 'weft';

/** A task or container on one network. */
export interface ZoneEndpoint {
  /** Its own names: a task's, a container's with its aliases. In any case; compared without it. */
  readonly names: readonly string[];
  /** IPv4, IPv6, or one of each. */
  readonly addresses: readonly Ip[];
  /** Whether it takes new flows: only then is it among the addresses of its service. */
  readonly serves: boolean;
}

/** A port of a service, for SRV (RFC 2782). */
export interface ZonePort {
  /** Of the owner name, `_<name>._<protocol>.<service>`, besides the port's number itself. */
  readonly name?: string;
  readonly protocol: 'tcp' | 'udp';
  /** Where its tasks listen. */
  readonly port: number;
}

/** A service on one network. */
export interface ZoneService {
  readonly name: string;
  readonly aliases: readonly string[];
  /** One for each family; empty if clients choose among the tasks (endpoint mode `dnsrr`). */
  readonly vips: readonly Ip[];
  readonly endpoints: readonly ZoneEndpoint[];
  readonly ports: readonly ZonePort[];
}

/** All that has a name on one network, as this node knows it last. Replaced as a whole, never changed. */
export interface ZoneNetwork {
  readonly id: string;
  readonly name: string;
  /** Whose PTR records it has. */
  readonly subnet: Ipv4Cidr;
  readonly subnet6?: Ipv6Cidr;
  readonly services: readonly ZoneService[];
  /** Those that are behind no service. */
  readonly endpoints: readonly ZoneEndpoint[];
}

/** A node, on all networks. */
export interface ZoneNode {
  readonly hostname: string;
  readonly addresses: readonly Ip[];
}

/** An endpoint with the number by which a later change takes it away. */
export interface NumberedEndpoint {
  readonly id: number;
  readonly endpoint: ZoneEndpoint;
}

/** A service without its endpoints. */
export interface ServiceHead {
  readonly name: string;
  readonly aliases: readonly string[];
  readonly vips: readonly Ip[];
  readonly ports: readonly ZonePort[];
}

/** A change of what has a name: what the server's thread is told, so that a change costs what it changes. */
export type ZoneChange =
  | {
      readonly kind: 'network';
      readonly id: string;
      readonly name: string;
      readonly subnet: Ipv4Cidr;
      readonly subnet6?: Ipv6Cidr;
    }
  | { readonly kind: 'networkGone'; readonly id: string }
  | { readonly kind: 'service'; readonly networkId: string; readonly head: ServiceHead }
  | { readonly kind: 'serviceGone'; readonly networkId: string; readonly name: string }
  | {
      readonly kind: 'endpoints';
      readonly networkId: string;
      /** Name of the service that they are behind; undefined if of none. */
      readonly service: string | undefined;
      readonly gone: readonly number[];
      readonly added: readonly NumberedEndpoint[];
    }
  | { readonly kind: 'nodes'; readonly nodes: readonly ZoneNode[] }
  /** Which networks the one at `address` is on beside that which it asks from; none forgets it. */
  | { readonly kind: 'asker'; readonly address: Ip; readonly networkIds: readonly string[] };
