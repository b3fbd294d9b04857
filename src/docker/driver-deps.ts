import type { NetworkAssignment, NetworkRequest } from '../manager/protocol/session-protocol.ts';
import type { EngineEndpointRecord, OwnerRecord } from './driver-records.ts';

/** The cluster's networks, as this node knows them. */
export interface ClusterNetworks {
  find(id: string): NetworkAssignment | undefined;
  named(name: string): NetworkAssignment | undefined;
  /**
   * Asks a manager for a network by its name; it is made if there is none. Resolves when this node knows it.
   *
   * @throws {Error} with a sentence, if no manager answers or it refuses
   */
  request(request: NetworkRequest): Promise<NetworkAssignment>;
}

/** An address that this node holds, or a pair on a dual-stack network. */
export interface LeasedAddress {
  readonly address: string;
  readonly address6?: string;
}

/** Addresses of the cluster's networks for containers of the engine's networks. */
export interface Leases {
  /**
   * Takes an address.
   *
   * @param certain - This one, or the one that belongs to this one of IPv6; any if absent.
   * @throws {Error} with a sentence, if there is none to be had
   */
  take(network: NetworkAssignment, certain?: Partial<LeasedAddress>): Promise<LeasedAddress>;
  /** What is held under an IPv4 address. */
  find(networkId: string, address: string): LeasedAddress | undefined;
  /** Does nothing for an address that is not held. */
  giveBack(networkId: string, address: string): Promise<void>;
  /** Gives all back but these, by network and address. */
  keepOnly(isUsed: (networkId: string, address: string) => boolean): Promise<void>;
  /** Networks that containers of this host come to: of these a few addresses are held in advance. */
  use(networkIds: ReadonlySet<string>): void;
}

/** An endpoint that a task of this node is to have, at an address that the scheduler gave it. */
export interface ExpectedEndpoint extends LeasedAddress {
  readonly owner: OwnerRecord;
}

/** The host's side of endpoints: TAPs, switch ports, and what is said of them. */
export interface EndpointDevices {
  /**
   * Makes the TAP of an endpoint in the host's namespace, serves and announces it. When the engine has moved it to
   * its container, the rest is set up there.
   *
   * @throws {Error} if it cannot be made; nothing stays then
   */
  open(endpoint: EngineEndpointRecord, network: NetworkAssignment): Promise<void>;
  /**
   * Serves the TAP of an endpoint that an earlier agent has made, wherever it is now.
   *
   * @returns whether it was found
   */
  reopen(endpoint: EngineEndpointRecord, network: NetworkAssignment): Promise<boolean>;
  isOpen(endpointId: string): boolean;
  /** Says whose endpoint it is from now on. */
  describe(endpoint: EngineEndpointRecord): void;
  /** Makes sure that its container's namespace is set up: its engine says that it has started. */
  settle(endpointId: string, dnsServers: readonly string[]): void;
  /**
   * Takes it off its network. Does nothing for one that is not open.
   *
   * @param isForGood - The TAP goes, too, even if it is in its container. Else the engine takes it out of there.
   */
  close(endpointId: string, isForGood?: boolean): Promise<void>;
  /** Removes a TAP from the host's namespace, if it is there. */
  remove(device: string): Promise<void>;
  /** TAPs of endpoints that are in the host's namespace. */
  devices(): Promise<readonly string[]>;
}

/** What TAPs of endpoints are called in the host's namespace: 15 bytes at most (IFNAMSIZ). */
export function deviceOf(endpointId: string): string {
  return `wt${endpointId.slice(0, 12)}`;
}

/** Whether a device's name is one of {@link deviceOf}. */
export function isEndpointDevice(name: string): boolean {
  return /^wt[0-9a-f]{12}$/.test(name);
}

/** Why the engine's request cannot be granted: it shows the message to whoever asked. */
export class DriverError extends Error {
  override readonly name = 'DriverError';
}
