import type { LeasedAddress } from '../../../protocol/leased-address.ts';
import type { NetworkAssignment, NetworkRequest } from '../../../protocol/session-protocol.ts';
import type { EngineEndpointRecord } from './driver-records.ts';

/** This node's view of the cluster networks. */
export interface ClusterNetworks {
  find(id: string): NetworkAssignment | undefined;
  named(name: string): NetworkAssignment | undefined;
  /**
   * Asks a manager for a cluster network by name. If the request has the field `create`, the
   * manager creates a missing network. Resolves once this node has received the network.
   *
   * @throws {Error} with a message for the user if no manager responds or the manager refuses
   */
  request(request: NetworkRequest): Promise<NetworkAssignment>;
}

/** Address leases on cluster networks, for containers on networks with the driver `weft`. */
export interface Leases {
  /**
   * Leases an IP address on a cluster network for a container.
   *
   * @param certain - Specific IPv4 or IPv6 address to lease. If absent, any free address is leased.
   * @throws {LeaseError} if no address is available
   */
  take(network: NetworkAssignment, certain?: Partial<LeasedAddress>): Promise<LeasedAddress>;
  /** Returns this node's lease of an IPv4 address. */
  find(networkId: string, address: string): LeasedAddress | undefined;
  /** Releases a leased address. Does nothing if this node does not hold the address. */
  giveBack(networkId: string, address: string): Promise<void>;
  /** Releases every leased address for which `isUsed` returns false. */
  keepOnly(isUsed: (networkId: string, address: string) => boolean): Promise<void>;
  /** Sets the networks that containers use. The node leases a few addresses of each in advance. */
  use(networkIds: ReadonlySet<string>): void;
}

/** Creates the containers' interfaces, attaches them to the data plane and announces them. */
export interface EndpointDevices {
  /**
   * Starts to create an endpoint's interface in the background, so that {@link open} waits less.
   * {@link open} reports a failure, and {@link close} undoes the work.
   */
  prepare(endpoint: EngineEndpointRecord, network: NetworkAssignment): void;
  /**
   * Creates an endpoint's interface in the host's namespace, attaches the interface to the data plane and
   * announces the endpoint. The setup completes after the engine has moved the interface into the
   * container.
   *
   * @throws {Error} if the interface cannot be created, in which case nothing is left behind
   */
  open(endpoint: EngineEndpointRecord, network: NetworkAssignment): Promise<void>;
  /** Reopens an interface from before a restart, in any namespace. Returns true if it is found. */
  reopen(endpoint: EngineEndpointRecord, network: NetworkAssignment): Promise<boolean>;
  isOpen(endpointId: string): boolean;
  /** Updates an endpoint's DNS names and the container to which the endpoint belongs. */
  describe(endpoint: EngineEndpointRecord): void;
  /** Ensures that the container's namespace is configured, after the engine reported its start. */
  settle(endpointId: string): void;
  /**
   * Detaches an endpoint from its network. Does nothing if the endpoint is not open.
   *
   * @param isForGood - True to delete the endpoint's interface even inside its container. Otherwise
   *   Docker moves the interface back to the host.
   */
  close(endpointId: string, isForGood?: boolean): Promise<void>;
  /** Removes an interface from the host's namespace, if the interface is there. */
  remove(device: string): Promise<void>;
  /** Lists the endpoint interfaces in the host's namespace. */
  devices(): Promise<readonly string[]>;
}

/** Returns an endpoint's interface name on the host. Linux allows at most 15 bytes (IFNAMSIZ). */
export function deviceOf(endpointId: string): string {
  return `wt${endpointId.slice(0, 12)}`;
}

/** Checks whether a device name has the format of {@link deviceOf}. */
export function isEndpointDevice(name: string): boolean {
  return /^wt[0-9a-f]{12}$/.test(name);
}

/** Refusal of a request from Docker, which shows the message to its user. */
export class DriverError extends Error {
  override readonly name = 'DriverError';
}
