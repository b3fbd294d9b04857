import type { Log } from '../../../core/capabilities.ts';
import { operationFailed } from '../../../core/coded-error.ts';
import { parseIpv4 } from '../../../core/net/address.ts';
import type { InterfaceConfig } from '../../../io/linux/netns.ts';
import type { EndpointOwner, EndpointPorts } from '../../../node/tasks/endpoint-ports.ts';
import type { NetworkAssignment } from '../../../protocol/session-protocol.ts';
import { type LeasedInterface, leasedInterface } from './leased-interface.ts';

/** Number in the first added interface's name and routing table. Docker counts from `eth0`. */
const FIRST_DEVICE_NUMBER = 100;

/** Returns the name of an added interface in its container, such as `weft100`. */
export function deviceOf({ position = 0 }: WantedInterface): string {
  return `weft${FIRST_DEVICE_NUMBER + position}`;
}

export interface LabelLease {
  readonly address: string;
  readonly address6?: string;
}

export interface WantedInterface {
  readonly id: string;
  readonly name: string;
  /** DNS names of the container on the network. */
  readonly names: readonly string[];
  /** Path of the namespace, as dockerd sees it. Changes at each start of the container. */
  readonly sandboxKey: string;
  readonly networkId: string;
  /** Position among the container's added interfaces. Absent for the first interface. */
  readonly position?: number;
  readonly isSwarmTask?: true;
  readonly service: string;
  /** The container's name servers; empty for the defaults. Absent if another network has DNS. */
  readonly asksNames?: readonly string[];
  readonly hasEngineResolver?: boolean;
}

/** Overlay interface that the agent added to a container, as saved across agent restarts. */
export interface AddedInterface extends WantedInterface, LabelLease {}

export interface DiscoveredInterfacesDeps {
  readonly ports: Pick<EndpointPorts, 'open' | 'adopt' | 'announce' | 'close'>;
  readonly log: Log;
  /** Throws with a message that explains why no address is available. */
  readonly lease: (wanted: WantedInterface) => Promise<LabelLease>;
  readonly giveBack: (networkId: string, address: string) => Promise<void>;
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** Translates a path of the engine's mount namespace. Throws if the engine is unreachable. */
  readonly enginePath: (path: string) => string;
  readonly inside: ContainerNamespaceOps;
}

export interface ContainerNamespaceOps {
  readonly canHaveIpv6: (mtuBytes: number) => Promise<boolean>;
  /** Assigns the addresses, and routes replies out where their request arrived. */
  readonly setUp: (
    netnsPath: string,
    config: InterfaceConfig,
    of: { readonly network: NetworkAssignment; readonly made: AddedInterface },
  ) => Promise<void>;
  /** Lets weft ask the container's embedded DNS server, if its queries are redirected. */
  readonly addResolver: (made: AddedInterface) => void;
  readonly removeResolver: (made: AddedInterface) => void;
  /** Removes an interface and its configuration. Does nothing if the namespace no longer exists. */
  readonly remove: (netnsPath: string, made: AddedInterface) => Promise<void>;
}

/** Overlay interfaces for labelled containers that Docker attached only to other networks. */
export class DiscoveredInterfaces {
  readonly #deps: DiscoveredInterfacesDeps;

  constructor(deps: DiscoveredInterfacesDeps) {
    this.#deps = deps;
  }

  /** Leases an address and creates an interface. After a failure, nothing stays. */
  async make(wanted: WantedInterface): Promise<AddedInterface> {
    const { address, address6 } = await this.#deps.lease(wanted);
    const made = { ...wanted, address, ...(address6 === undefined ? {} : { address6 }) };
    try {
      await this.#open(made);
      return made;
    } catch (error) {
      await this.remove(made);
      throw error;
    }
  }

  /**
   * Reopens an interface by its veth or kept descriptors, or else in the container's namespace.
   * Throws if its network or namespace is gone.
   */
  async reopen(made: AddedInterface): Promise<void> {
    const { ports } = this.#deps;
    const { place } = await this.#placeOf(made);
    const kept = await ports.adopt(ownerOf(made), { ...place, netnsPath: '' });
    if (kept === undefined) await this.#open(made);
    else {
      this.#deps.inside.addResolver(made);
      ports.announce(made.id, 'active');
    }
  }

  async #open(made: AddedInterface): Promise<void> {
    const { ports, inside } = this.#deps;
    const { network, place, config } = await this.#placeOf(made);
    const netnsPath = this.#deps.enginePath(made.sandboxKey);
    const { hasManyQueues } = await ports.open(ownerOf(made), { ...place, netnsPath });
    await inside.setUp(netnsPath, { ...config, hasManyQueues }, { network, made });
    ports.announce(made.id, 'active');
  }

  async #placeOf(made: AddedInterface): Promise<LeasedInterface> {
    const network = this.#deps.network(made.networkId);
    if (network === undefined) {
      throw operationFailed(
        `Cannot attach to network ${made.networkId}: this node does not know it`,
      );
    }
    const mtuBytes = this.#deps.mtuBytes(network);
    const canHaveIpv6 = await this.#deps.inside.canHaveIpv6(mtuBytes);
    const device = deviceOf(made);
    const keptAs = `label ${made.sandboxKey}${made.position === undefined ? '' : ` ${device}`}`;
    return leasedInterface(network, made, { device, keptAs, mtuBytes, canHaveIpv6 });
  }

  /** Removes an interface and releases its address. */
  async remove(made: AddedInterface): Promise<void> {
    const { ports, inside, log, giveBack } = this.#deps;
    inside.removeResolver(made);
    await ports.close(made.id, made.networkId, parseIpv4(made.address));
    try {
      await inside.remove(this.#deps.enginePath(made.sandboxKey), made);
    } catch (error) {
      // The interface disappears with its container, which has usually exited by now.
      log.debug(
        { container: made.name, error: String(error) },
        'cannot remove the interface: it will be deleted with its container',
      );
    }
    await giveBack(made.networkId, made.address);
  }
}

/** Returns the container id and DNS names to announce for an interface that the agent added. */
export function ownerOf({ id, name, names }: WantedInterface): EndpointOwner {
  return { named: { id, name, aliases: [] }, serviceId: '', names };
}
