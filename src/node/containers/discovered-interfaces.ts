import { macOfIpv4, parseCidr, parseIpv4 } from '../../core/address.ts';
import type { Log } from '../../core/capabilities.ts';
import { parseIpv6Cidr } from '../../core/cidr.ts';
import { parseIpv6 } from '../../core/ip.ts';
import type { InterfaceConfig } from '../../io/linux/netns.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import { GSO_BYTES_MAX } from '../host-network/port-tap.ts';
import type { EndpointOwner, EndpointPlace, EndpointPorts } from '../tasks/endpoint-ports.ts';

/**
 * What the interface is called in the container. Its number is that of its table of routes, too, and the
 * engine counts its own from `eth0`.
 */
export const LABEL_DEVICE = 'weft100';

/** An address of a network that a container has for as long as it wants it. */
export interface LabelLease {
  readonly address: string;
  readonly address6?: string;
}

/** A container that is to have an interface, and where. */
export interface WantedInterface {
  /** The container's id. */
  readonly id: string;
  /** What the engine calls it. */
  readonly name: string;
  /** What it is found by on the network. */
  readonly names: readonly string[];
  /** Its namespace, as a path of the engine: another one after each start. */
  readonly sandboxKey: string;
  readonly networkId: string;
  /** Name of the service that it is part of. */
  readonly service: string;
  /**
   * The name servers that it was made with (empty: the engine's), if names are to be asked at this network;
   * undefined if they are asked at another one.
   */
  readonly asksNames?: readonly string[];
  /** True if the container has Docker's embedded DNS server. */
  readonly hasEngineResolver?: boolean;
}

/** An interface that was made, as the next agent needs it. */
export interface AddedInterface extends WantedInterface, LabelLease {}

/** What {@link DiscoveredInterfaces} works with. */
export interface DiscoveredInterfacesDeps {
  readonly ports: Pick<EndpointPorts, 'open' | 'adopt' | 'announce' | 'close'>;
  readonly log: Log;
  /** @throws {Error} with a sentence that says why there is no address */
  readonly lease: (wanted: WantedInterface) => Promise<LabelLease>;
  readonly giveBack: (networkId: string, address: string) => Promise<void>;
  /** The network with this id, as the manager assigned it. */
  readonly network: (networkId: string) => NetworkAssignment | undefined;
  /** MTU of the interfaces on a network, in bytes. */
  readonly mtuBytes: (network: NetworkAssignment) => number;
  /** A path of the engine as one of this process. @throws {Error} if the engine is away */
  readonly enginePath: (path: string) => string;
  /** What is done inside of containers. */
  readonly inside: InsideOfContainers;
}

/** What is done in the network namespace of a container. */
export interface InsideOfContainers {
  /** Whether an interface can have IPv6. */
  readonly canHaveIpv6: (mtuBytes: number) => Promise<boolean>;
  /** Gives an interface its addresses, and makes answers to whoever came by it leave by it, too. */
  readonly setUp: (
    netnsPath: string,
    config: InterfaceConfig,
    of: { readonly network: NetworkAssignment; readonly made: AddedInterface },
  ) => Promise<void>;
  /** Lets the network's gateway ask the container's own DNS server, as far as the container's queries come there. */
  readonly addResolver: (made: AddedInterface) => void;
  readonly removeResolver: (made: AddedInterface) => void;
  /** Removes an interface and what was set up for it; does nothing if the namespace is gone. */
  readonly remove: (netnsPath: string, made: AddedInterface) => Promise<void>;
}

/** The interfaces that this agent adds to containers whose engine has them elsewhere, such as on its default bridge. */
export class DiscoveredInterfaces {
  readonly #deps: DiscoveredInterfacesDeps;

  constructor(deps: DiscoveredInterfacesDeps) {
    this.#deps = deps;
  }

  /**
   * Makes an interface with an address of its own.
   *
   * @throws {Error} if there is no address, or the container's namespace is gone; nothing stays then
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
   * Opens an interface that an earlier agent has made: as it was kept, or else by the container's namespace.
   *
   * @throws {Error} if its network or namespace is gone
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

  async #placeOf(made: AddedInterface): Promise<{
    readonly network: NetworkAssignment;
    readonly place: Omit<EndpointPlace, 'netnsPath'>;
    readonly config: InterfaceConfig;
  }> {
    const network = this.#deps.network(made.networkId);
    if (network === undefined) {
      throw new Error(`Cannot attach to network ${made.networkId}: this node does not know it`);
    }
    const address = parseIpv4(made.address);
    const mtuBytes = this.#deps.mtuBytes(network);
    const canHaveIpv6 = await this.#deps.inside.canHaveIpv6(mtuBytes);
    const ipv6 = canHaveIpv6 ? ipv6Of(network, made) : undefined;
    const mac = macOfIpv4(address);
    return {
      network,
      place: {
        network,
        address,
        ...(ipv6 && { address6: ipv6.address }),
        mac,
        device: LABEL_DEVICE,
        keptAs: `label ${made.sandboxKey}`,
      },
      config: {
        name: LABEL_DEVICE,
        address,
        prefix: parseCidr(network.subnet).prefix,
        mac,
        mtuBytes,
        gsoMaxBytes: GSO_BYTES_MAX,
        ...(ipv6 && { ipv6 }),
      },
    };
  }

  /** Takes an interface away, and gives its address back. */
  async remove(made: AddedInterface): Promise<void> {
    const { ports, inside, log, giveBack } = this.#deps;
    inside.removeResolver(made);
    await ports.close(made.id, made.networkId, parseIpv4(made.address));
    try {
      await inside.remove(this.#deps.enginePath(made.sandboxKey), made);
    } catch (error) {
      // It goes with its container, which has mostly ended by now.
      log.debug(
        { container: made.name, error: String(error) },
        'interface is left to its container',
      );
    }
    await giveBack(made.networkId, made.address);
  }
}

/** How a container is told of that has its ends by its labels alone. */
export function ownerOf({ id, name, names }: WantedInterface): EndpointOwner {
  return { named: { id, name, aliases: [] }, serviceId: '', names };
}

/** The IPv6 side of an interface; undefined if its network has none. */
function ipv6Of(
  { subnet6 }: NetworkAssignment,
  { address6 }: LabelLease,
): InterfaceConfig['ipv6'] | undefined {
  if (subnet6 === undefined || address6 === undefined) return undefined;
  return { address: parseIpv6(address6), prefix: parseIpv6Cidr(subnet6).prefix };
}
