/** A floating address, as a service's record or a {@link SharedAddressRecord} stores it. */
export interface FloatingEntry {
  /** IPv4 or IPv6 address in its canonical spelling. */
  readonly address: string;
  /** Name of the pool that chose the address. Absent if a user chose the address. */
  readonly pool?: string;
  /** Placement constraints for the nodes that may hold the address. */
  readonly constraints?: readonly string[];
  /** Interface on which the holder announces the address. */
  readonly device?: string;
  /** True if the service's label requests the address. The address then ends with that request. */
  readonly isFromLabel?: true;
}

/** A floating address without a service. */
export interface SharedAddressRecord extends FloatingEntry {
  /** Copy of `address`. */
  readonly id: string;
}

export interface FloatingPoolRecord {
  /** Name of the pool. */
  readonly id: string;
  /** Ranges of one address family, in their canonical spelling. */
  readonly ranges: readonly string[];
  readonly constraints: readonly string[];
  /** Interface of the addresses that name none themselves. */
  readonly device?: string;
}
