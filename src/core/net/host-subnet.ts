/** Maximum number of subnets that a node reports to the leader. */
export const HOST_SUBNETS_MAX = 256;
/**
 * Maximum prefix length of a summary route, such as a VPN's 10.0.0.0/8. A network cannot avoid
 * such a route. The host keeps the route, and its programs do not reach the network.
 */
export const SUMMARY_PREFIX_MAX = 8;

/** Subnet of a host's link or route, or the address of one of its gateways or resolvers. */
export interface HostSubnet {
  readonly destination: string;
  /** Name of the interface, or a word such as `resolver`. */
  readonly holder: string;
  /** True if the host reaches the subnet through a gateway, and needs no single address there. */
  readonly isRouted?: true;
}

/** Holder of a subnet that the kernel routes elsewhere, although weft's routes are in place. */
export const RULE_HOLDER = 'a routing rule';
