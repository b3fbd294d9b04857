import { formatIpv4, type Ipv4, type Mac } from '../../core/net/address.ts';
import type { Ipv6 } from '../../core/net/ip.ts';
import type { PortRange } from '../../core/net/port-ranges.ts';
import { Serial } from '../../core/serial.ts';
import type { Json } from '../../core/store.ts';
import type { DataPlaneCommand } from '../../dataplane/commands.ts';
import { JOINING_SERVICE } from '../../vxlan/fdb.ts';
import type { Named, NamedPort } from '../common/find-named.ts';
import {
  type EndpointRecord,
  type EndpointState,
  endpointKey,
  writeEndpointRecord,
} from '../gossip/announcements.ts';
import type { HostPart } from '../host-network/host-reconciler.ts';
import {
  type EndpointInterface,
  EndpointInterfaces,
  type EndpointInterfacesDeps,
  type InterfacePlace,
} from './endpoint-interfaces.ts';
import type { VethEvents } from './endpoint-veths.ts';

export interface EndpointPortsDeps extends EndpointInterfacesDeps {
  /**
   * Sets one of this node's entries in the endpoint table, or deletes the entry if `value` is
   * undefined.
   */
  readonly announce: (key: string, value: Json | undefined) => void;
  /** Returns a new switch port id. Ids are never reused. */
  readonly nextPortId: () => number;
  /** Called if another process deletes an endpoint's interface, or its namespace vanishes. */
  readonly onGone: (owner: Named) => void;
}

/** Task, or container that weft did not start, to which network endpoints belong. */
export interface EndpointOwner {
  /** Id and display name of the task or container. */
  readonly named: Named;
  /** Id of the service of the task or container. Empty if it belongs to no service. */
  readonly serviceId: string;
  /** True for a container that may still join a service by its labels. */
  readonly mayJoin?: boolean;
  /**
   * Additional DNS names of the task or container on its networks. See
   * {@link EndpointRecord.names}.
   */
  readonly names: readonly string[];
  /** Relative share of the service's new flows. See {@link EndpointRecord.weight}. */
  readonly weight?: number;
  /**
   * Network that carries the traffic of published ports. Defaults to the network of the first
   * opened endpoint.
   */
  readonly primaryNetworkId?: string;
}

/**
 * Membership of a container in a service, regardless of who created the container's endpoints.
 */
export interface Membership {
  readonly serviceId: string;
  /** Network that carries the traffic of published ports. */
  readonly networkId: string;
  /** Further networks on which the container is a backend. */
  readonly otherNetworkIds?: readonly string[];
  /** See {@link EndpointRecord.reserve}. */
  readonly reserve?: true;
  readonly weight?: number;
  /**
   * Load-balancing state to announce for the container's endpoint in this service. Applies only
   * while the container's overall state is `active`.
   */
  readonly state: EndpointState;
}

/** Network, addresses and interface of one endpoint. */
export interface EndpointPlace extends InterfacePlace {
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  readonly mac: Mac;
}

/** Interface of an open endpoint. Valid until the endpoint is closed. */
export type OpenedPort = Pick<EndpointInterface, 'isKept' | 'hasManyQueues' | 'find' | 'release'>;

interface Port extends EndpointPlace {
  /**
   * DNS names of this endpoint on its network, in addition to the names of its task or container.
   */
  names: readonly string[];
  portId: number;
  /** Service as which the packet threads know the switch port. */
  serviceId: string;
  readonly link: EndpointInterface;
}

interface Entry {
  owner: EndpointOwner;
  /**
   * Announced load-balancing state of the task's or container's endpoints. Undefined until the
   * first announcement.
   */
  state: EndpointState | undefined;
  reserve: boolean;
  /**
   * Published TCP ports on which the task or container does not listen. See
   * {@link EndpointRecord.closedPorts}.
   */
  closedPorts: readonly PortRange[];
  /** See {@link EndpointRecord.listens}. */
  listens?: readonly number[];
  /**
   * True if the task stays registered while it has no endpoints. A container task has endpoints
   * only while its container runs.
   */
  isExpected: boolean;
  readonly ports: Port[];
}

/**
 * Endpoints of this node's tasks and containers, with their interfaces, switch ports and announcements.
 */
export class EndpointPorts {
  readonly #deps: EndpointPortsDeps;
  readonly #interfaces: EndpointInterfaces;
  /**
   * Endpoints and load-balancing state of each task or container, keyed by task or container id.
   * The map is BOUNDED by the number of tasks and containers on this node.
   */
  readonly #entries = new Map<string, Entry>();
  /**
   * Service memberships from container labels, keyed by container id. The container may have no
   * endpoints yet. The map is BOUNDED by the number of containers that join services by label.
   */
  readonly #memberships = new Map<string, Membership>();
  readonly #started = Promise.withResolvers<void>();
  readonly #refreshes = new Serial();

  constructor(deps: EndpointPortsDeps) {
    this.#deps = deps;
    this.#interfaces = new EndpointInterfaces(deps);
  }

  /** Veths of the endpoints, for the host reconciler. */
  get hostPart(): HostPart {
    return this.#interfaces.veths;
  }

  /**
   * Number of endpoints that have a TAP although the fast path serves their network. Their
   * replacements get a veth.
   */
  get tapsOnServedNetworks(): number {
    return [...this.#entries.values()]
      .flatMap(({ ports }) => ports)
      .filter(
        ({ link, network }) => link.ifindex === undefined && this.#deps.fastPath.serves(network),
      ).length;
  }

  /**
   * Registers a task before Docker creates its endpoints. Endpoints that are opened later are
   * announced with the task's current state. The task stays registered until {@link close} is
   * called without a network.
   */
  expect(owner: EndpointOwner): void {
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.isExpected = true;
  }

  /**
   * Opens or creates an endpoint's interface and adds it to the data plane. Announces the endpoint
   * immediately if its task or container is already announced, and otherwise at the next
   * {@link announce}.
   *
   * @throws {Error} if the namespace or the device cannot be opened, or a packet thread rejects the
   *   switch port
   */
  async open(owner: EndpointOwner, place: EndpointPlace): Promise<OpenedPort> {
    return await this.#serve(owner, place, await this.#interfaces.open(place, this.#vethEvents));
  }

  /**
   * Adds an interface inherited from the previous agent to the data plane, whichever namespace the
   * interface is in now.
   *
   * @param place - Endpoint whose `keptAs` names the interface.
   * @returns undefined if no interface was preserved under that name
   * @throws {Error} if a packet thread rejects the switch port
   */
  async adopt(owner: EndpointOwner, place: EndpointPlace): Promise<OpenedPort | undefined> {
    const link = await this.#interfaces.adopt(place, this.#vethEvents);
    return link && (await this.#serve(owner, place, link));
  }

  /** Removes the remains of endpoints that ended while no agent ran, once all others are open. */
  async sweep(): Promise<void> {
    await this.#interfaces.veths.sweep();
  }

  /**
   * Queues the configuration of an interface that already works. The steps run one at a time, and
   * only after {@link startRefreshes}. Their child processes would otherwise delay packets and gossip.
   *
   * @param step - Must not reject, and must allow for an endpoint that has closed meanwhile.
   */
  refreshLater(step: () => Promise<void>): void {
    void this.#refreshes.run(async () => {
      await this.#started.promise;
      // No entry is left once the node has stopped.
      if (this.#entries.size > 0) await step();
    });
  }

  startRefreshes(): void {
    this.#started.resolve();
  }

  /** Handles a switch port whose TAP was deleted. The host reconciler replaces the TAP of a veth. */
  tapGone(portId: number): void {
    const found = this.#find((port) => port.portId === portId && port.link.ifindex === undefined);
    if (found !== undefined) this.#deps.onGone(found.entry.owner.named);
  }

  readonly #vethEvents: VethEvents = {
    onGone: (ifindex) => {
      const found = this.#find(({ link }) => link.ifindex === ifindex);
      if (found !== undefined) this.#deps.onGone(found.entry.owner.named);
    },
    onNewTap: async (ifindex) => {
      const { port } = this.#find(({ link }) => link.ifindex === ifindex) ?? {};
      if (port === undefined) return;
      const id = port.portId;
      port.portId = this.#deps.nextPortId();
      await this.#deps.dataPlane.apply([{ kind: 'removePort', id }, addPortOf(port)]);
    },
  };

  #find(matches: (port: Port) => boolean): { entry: Entry; port: Port } | undefined {
    for (const entry of this.#entries.values()) {
      const port = entry.ports.find(matches);
      if (port !== undefined) return { entry, port };
    }
    return undefined;
  }

  async #serve(
    owner: EndpointOwner,
    place: EndpointPlace,
    link: EndpointInterface,
  ): Promise<OpenedPort> {
    const serviceId = this.#serviceOf(this.#entries.get(owner.named.id)?.owner ?? owner);
    const port = { ...place, names: [], portId: this.#deps.nextPortId(), serviceId, link };
    try {
      await this.#deps.dataPlane.apply([addPortOf(port)]);
    } catch (error) {
      link.close();
      throw error;
    }
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.ports.push(port);
    this.#publish(entry);
    return link;
  }

  /**
   * Transfers all endpoints from one task or container to another. A recipient without an announced
   * load-balancing state inherits the previous owner's state. Does nothing if `fromId` is unknown.
   */
  transfer(fromId: string, owner: EndpointOwner): void {
    const from = this.#entries.get(fromId);
    if (from === undefined || fromId === owner.named.id) return;
    this.#entries.delete(fromId);
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.state ??= from.state;
    entry.ports.push(...from.ports);
    this.#publish(entry);
  }

  /**
   * Announces the load-balancing state of a task's or container's endpoints, which determines
   * whether they get new flows.
   *
   * @param reserve - True if the `draining` endpoints still get new flows while their service has
   *   no active backend.
   */
  announce(ownerId: string, state: EndpointState, reserve = false): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    entry.state = state;
    entry.reserve = reserve;
    this.#publish(entry);
  }

  /** Announces the published TCP ports on which a task or container does not listen. */
  closePorts(ownerId: string, closedPorts: readonly PortRange[]): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    if (JSON.stringify(entry.closedPorts) === JSON.stringify(closedPorts)) return;
    entry.closedPorts = closedPorts;
    this.#publish(entry);
  }

  /** Announces the TCP ports on which a task listens for other endpoints. */
  setListens(ownerId: string, listens: readonly number[]): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    entry.listens = listens;
    this.#publish(entry);
  }

  /**
   * Sets an endpoint's DNS names on its network, in addition to the names of its task or container.
   */
  setEndpointNames(
    ownerId: string,
    networkId: string,
    address: Ipv4,
    names: readonly string[],
  ): void {
    const entry = this.#entries.get(ownerId);
    const port = entry?.ports.find(
      (one) => one.network.id === networkId && one.address === address,
    );
    if (entry === undefined || port === undefined) return;
    port.names = names;
    this.#publish(entry);
  }

  /**
   * Updates the announced names, service and weight of a task or container, without changing its
   * load-balancing state. Does nothing if the task or container is unknown.
   */
  describe(owner: EndpointOwner): void {
    const entry = this.#entries.get(owner.named.id);
    if (entry === undefined || JSON.stringify(entry.owner) === JSON.stringify(owner)) return;
    entry.owner = owner;
    this.#publish(entry);
  }

  /**
   * Makes a container a backend of a service, or ends the membership if `membership` is undefined.
   * The membership also applies to endpoints opened later on its networks. The
   * container's other announced data stays unchanged.
   */
  join(ownerId: string, membership: Membership | undefined): void {
    const known = this.#memberships.get(ownerId);
    if (JSON.stringify(known) === JSON.stringify(membership)) return;
    if (membership === undefined) this.#memberships.delete(ownerId);
    else this.#memberships.set(ownerId, membership);
    const entry = this.#entries.get(ownerId);
    if (entry !== undefined) this.#publish(entry);
  }

  /** Checks whether a task or container has an endpoint, optionally on a specific network. */
  has(ownerId: string, networkId?: string): boolean {
    const ports = this.#entries.get(ownerId)?.ports ?? [];
    return ports.some(({ network }) => networkId === undefined || network.id === networkId);
  }

  /** Lists the switch ports of all endpoints, with the names of their tasks or containers. */
  ports(): NamedPort[] {
    return [...this.#entries.values()].flatMap(({ owner, ports }) =>
      ports.map(({ portId, network, address }) => ({
        ...owner.named,
        portId,
        networkId: network.id,
        address: formatIpv4(address),
      })),
    );
  }

  /**
   * Closes the endpoints of a task or container on one network, or on all networks. The caller must
   * still delete their interfaces or their namespace.
   *
   * @param address - Address that selects one endpoint, if there are several on the network.
   */
  async close(ownerId: string, networkId?: string, address?: Ipv4): Promise<void> {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    const isLeft = (port: Port) =>
      (networkId === undefined || port.network.id === networkId) &&
      (address === undefined || port.address === address);
    const left = entry.ports.filter(isLeft);
    entry.ports.splice(0, Infinity, ...entry.ports.filter((port) => !isLeft(port)));
    const staysKnown = entry.isExpected && networkId !== undefined;
    if (entry.ports.length === 0 && !staysKnown) this.#entries.delete(ownerId);
    else this.#publish(entry);
    for (const { network, address: gone, portId, link } of left) {
      this.#deps.announce(endpointKey(network.id, formatIpv4(gone)), undefined);
      await this.#deps.dataPlane.apply([{ kind: 'removePort', id: portId }]);
      link.close();
    }
  }

  /** Closes the TAP descriptors, and leaves the interfaces in place for a restarted agent. */
  async detach(): Promise<void> {
    await this.#interfaces.veths.close();
    for (const { ports } of this.#entries.values()) for (const { link } of ports) link.detach();
    this.#entries.clear();
  }

  /** Returns the service whose traffic rules apply to a task or container, on all its networks. */
  #serviceOf(owner: EndpointOwner): string {
    const own = owner.mayJoin === true ? JOINING_SERVICE : owner.serviceId;
    return this.#memberships.get(owner.named.id)?.serviceId ?? own;
  }

  /** Tells the packet threads about the switch ports whose service has changed. */
  #setService(ports: readonly Port[], serviceId: string): void {
    for (const port of ports.filter((one) => one.serviceId !== serviceId)) {
      port.serviceId = serviceId;
      this.#deps.dataPlane.notify([{ kind: 'setPortService', id: port.portId, serviceId }]);
    }
  }

  #publish({ owner, state, reserve, closedPorts, listens, ports }: Entry): void {
    this.#setService(ports, this.#serviceOf(owner));
    if (state === undefined) return;
    const joined = this.#memberships.get(owner.named.id);
    const primaryId = joined?.networkId ?? owner.primaryNetworkId ?? ports[0]?.network.id;
    for (const { network, address, address6, mac, names: more } of ports) {
      const isJoined =
        joined?.networkId === network.id || joined?.otherNetworkIds?.includes(network.id);
      const membership = isJoined ? joined : undefined;
      const weight = membership === undefined ? owner.weight : membership.weight;
      const names = [...new Set([...owner.names, ...more])];
      const record: EndpointRecord = {
        networkId: network.id,
        address,
        ...(address6 === undefined ? {} : { address6 }),
        mac,
        serviceId: membership?.serviceId ?? owner.serviceId,
        ...(joined === undefined || isJoined ? {} : { memberOf: joined.serviceId }),
        taskId: owner.named.id,
        state: state === 'active' ? (membership?.state ?? state) : state,
        primary: network.id === primaryId,
        ...(reserve || membership?.reserve ? { reserve: true } : {}),
        ...(names.length === 0 ? {} : { names }),
        ...(weight === undefined ? {} : { weight }),
        ...(closedPorts.length === 0 ? {} : { closedPorts }),
        ...(listens && network.id === primaryId ? { listens } : {}),
      };
      this.#deps.announce(
        endpointKey(network.id, formatIpv4(address)),
        writeEndpointRecord(record),
      );
    }
  }
}

function addPortOf(port: Port): DataPlaneCommand {
  const { portId, link, network, address, address6, mac, serviceId } = port;
  const { tap, ifindex } = link;
  return {
    kind: 'addPort',
    id: portId,
    fds: tap.fds,
    offloads: tap.offloads,
    vni: network.vni,
    address,
    ...(address6 === undefined ? {} : { address6 }),
    mac,
    serviceId,
    ...(ifindex === undefined ? {} : { ifindex }),
  };
}

function newEntry(owner: EndpointOwner): Entry {
  return { owner, state: undefined, reserve: false, closedPorts: [], isExpected: false, ports: [] };
}
