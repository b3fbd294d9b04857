import type { Log } from '../../core/capabilities.ts';
import { parseIpv4 } from '../../core/net/address.ts';
import type { InterfaceConfig } from '../../io/linux/netns.ts';
import type { EndpointOwner, EndpointPorts } from '../../node/tasks/endpoint-ports.ts';
import type { NetworkAssignment } from '../../protocol/session-protocol.ts';
import { type LeasedInterface, leasedInterface } from './leased-interface.ts';

/**
 * Number in the name of the first overlay interface that the agent adds to a container. The number
 * also selects the interface's routing table. The number is high because Docker numbers its own
 * interfaces from `eth0`.
 */
const FIRST_DEVICE_NUMBER = 100;

/** Returns the name of an added interface in its container, such as `weft100`. */
export function deviceOf({ position = 0 }: WantedInterface): string {
  return `weft${FIRST_DEVICE_NUMBER + position}`;
}

/** Overlay addresses leased to a container that joins a service by label. */
export interface LabelLease {
  readonly address: string;
  readonly address6?: string;
}

/** Overlay interface that the agent should add to a container that joins a service by label. */
export interface WantedInterface {
  /** Id of the container. */
  readonly id: string;
  /** Docker name of the container. */
  readonly name: string;
  /** DNS names of the container on the network. */
  readonly names: readonly string[];
  /**
   * Path of the container's network namespace, as dockerd sees the path. Changes at each container
   * start.
   */
  readonly sandboxKey: string;
  readonly networkId: string;
  /** Position among the container's added interfaces. Absent for the first interface. */
  readonly position?: number;
  /** True if the container is a task of Docker Swarm. */
  readonly isSwarmTask?: true;
  /** Name of the container's service. */
  readonly service: string;
  /**
   * Name servers that the container was created with. Empty means the engine's defaults. Undefined
   * if another network handles the container's DNS queries.
   */
  readonly asksNames?: readonly string[];
  /** True if the container has Docker's embedded DNS server. */
  readonly hasEngineResolver?: boolean;
}

/** Overlay interface that the agent added to a container, as saved across agent restarts. */
export interface AddedInterface extends WantedInterface, LabelLease {}

export interface DiscoveredInterfacesDeps {
  readonly ports: Pick<EndpointPorts, 'open' | 'adopt' | 'announce' | 'close'>;
  readonly log: Log;
  /**
   * Leases an address for an interface.
   *
   * @throws {Error} with a message that explains why no address is available
   */
  readonly lease: (wanted: WantedInterface) => Promise<LabelLease>;
  readonly giveBack: (networkId: string, address: string) => Promise<void>;
  /** Returns the network with this id from the node's assignments. */
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  /** Returns the MTU of the interfaces on a network, in bytes. */
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /**
   * Translates a path in the engine's mount namespace to a path that this process can open.
   *
   * @throws {Error} if the engine is unreachable
   */
  readonly enginePath: (path: string) => string;
  readonly inside: ContainerNamespaceOps;
}

/** Operations in the network namespace of a container. */
export interface ContainerNamespaceOps {
  /** Checks whether an interface with this MTU can use IPv6. */
  readonly canHaveIpv6: (mtuBytes: number) => Promise<boolean>;
  /**
   * Assigns an interface's addresses, and routes replies out through the interface on which the
   * request arrived.
   */
  readonly setUp: (
    netnsPath: string,
    config: InterfaceConfig,
    of: { readonly network: NetworkAssignment; readonly made: AddedInterface },
  ) => Promise<void>;
  /**
   * Lets weft's DNS server query the container's embedded Docker DNS server, if the container's
   * queries are redirected to weft.
   */
  readonly addResolver: (made: AddedInterface) => void;
  readonly removeResolver: (made: AddedInterface) => void;
  /** Removes an interface and its configuration. Does nothing if the namespace no longer exists. */
  readonly remove: (netnsPath: string, made: AddedInterface) => Promise<void>;
}

/**
 * Overlay interfaces that the agent adds to containers that join a service by label. Docker
 * attached these containers only to other networks, such as its default bridge.
 */
export class DiscoveredInterfaces {
  readonly #deps: DiscoveredInterfacesDeps;

  constructor(deps: DiscoveredInterfacesDeps) {
    this.#deps = deps;
  }

  /**
   * Leases an address and creates an interface with that address.
   *
   * @throws {Error} if no address is available or the container's namespace is gone. Leaves nothing
   *   behind in that case.
   */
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
   * Reopens a container's overlay interface after an agent restart. Uses its veth or its
   * preserved TAP descriptors if they exist, and otherwise opens the TAP in the container's namespace.
   *
   * @throws {Error} if the interface's network or namespace is gone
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
      throw new Error(`Cannot attach to network ${made.networkId}: this node does not know it`);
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
