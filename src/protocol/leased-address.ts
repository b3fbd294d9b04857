// Addresses that a node gives to the features which attach containers.

/** IPv4 address that this node has leased, with the paired IPv6 address on a dual-stack network. */
export interface LeasedAddress {
  readonly address: string;
  readonly address6?: string;
}

/** Endpoint that the engine will soon request for a local task, with its assigned address. */
export interface ExpectedEndpoint extends LeasedAddress {
  readonly containerId?: string;
  readonly owner: {
    readonly id: string;
    readonly name: string;
    readonly aliases: readonly string[];
    readonly serviceId: string;
    readonly names: readonly string[];
  };
}

/** Refusal of a lease, with a message for the user. It has a cause if no manager has responded. */
export class LeaseError extends Error {
  override readonly name = 'LeaseError';
}
