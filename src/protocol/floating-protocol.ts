/** A floating address, which one node at a time announces on the underlay. */
export interface FloatingAssignment {
  /** IPv4 or IPv6 address in its canonical spelling. */
  readonly address: string;
  /**
   * Service whose `floatingPorts` answer at the address. If absent, the `ports` and
   * `restrictedPorts` of all services answer there. Host-mode ports never answer there.
   */
  readonly serviceId?: string;
  /** Interface on which the holder announces the address. If absent, subnets and routes decide. */
  readonly device?: string;
  /** Sorted IDs of the nodes that may hold the address. The list includes nodes that are down. */
  readonly nodeIds: readonly string[];
}
