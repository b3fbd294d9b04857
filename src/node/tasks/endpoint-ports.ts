import { isSameJson } from '../../core/json-values.ts';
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
import type {
  EndpointInterface,
  EndpointInterfaces,
  EndpointInterfacesDeps,
  InterfacePlace,
} from './endpoint-interfaces.ts';
import type { EndpointVeths, VethEvents } from './endpoint-veths.ts';

type InterfacesDeps = Omit<EndpointInterfacesDeps, 'opener'>;

interface Interfaces extends Pick<EndpointInterfaces, 'open' | 'adopt'> {
  readonly veths: HostPart & Pick<EndpointVeths, 'sweep' | 'close'>;
}

export interface InterfacesIo {
  endpointInterfaces(deps: InterfacesDeps): Interfaces;
}

export interface EndpointPortsDeps extends InterfacesDeps {
  readonly host: InterfacesIo;
  /** Sets one of this node's entries in the endpoint table. Undefined deletes it. */
  readonly announce: (key: string, value: Json | undefined) => void;
  /** Called after the announcement of an owner whose program is about to start. */
  readonly onStarting: () => void;
  /** Returns a new switch port id. Ids are never reused. */
  readonly nextPortId: () => number;
  /** Called if another process deletes an endpoint's interface, or its namespace vanishes. */
  readonly onGone: (owner: Named) => void;
}

/** Task, or container that weft did not start, to which network endpoints belong. */
export interface EndpointOwner {
  readonly named: Named;
  /** Id of the service of the task or container. Empty if it belongs to no service. */
  readonly serviceId: string;
  /** True for a container that may still join a service by its labels. */
  readonly mayJoin?: boolean;
  /** See {@link EndpointRecord.names}. */
  readonly names: readonly string[];
  /** Relative share of the service's new flows. See {@link EndpointRecord.weight}. */
  readonly weight?: number;
  /** Network of the published ports. Defaults to that of the first opened endpoint. */
  readonly primaryNetworkId?: string;
}

/** Membership of a container in a service, whoever created its endpoints. */
export interface Membership {
  readonly serviceId: string;
  /** Network that carries the traffic of published ports. */
  readonly networkId: string;
  /** Further networks on which the container is a backend. */
  readonly otherNetworkIds?: readonly string[];
  /** See {@link EndpointRecord.reserve}. */
  readonly reserve?: true;
  readonly weight?: number;
  /** Applies only while the container's overall state is `active`. */
  readonly state: EndpointState;
}

export interface EndpointPlace extends InterfacePlace {
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  readonly mac: Mac;
}

/** Interface of an open endpoint. Valid until the endpoint is closed. */
export type OpenedPort = Pick<EndpointInterface, 'isKept' | 'hasManyQueues' | 'find' | 'release'>;

interface Port extends EndpointPlace {
  /** DNS names on this network, besides those of the owner. */
  names: readonly string[];
  portId: number;
  /** Service as which the packet threads know the switch port. */
  serviceId: string;
  readonly link: EndpointInterface;
}

interface Entry {
  owner: EndpointOwner;
  /** Undefined until the first announcement. */
  state: EndpointState | undefined;
  reserve: boolean;
  /** See {@link EndpointRecord.closedPorts}. */
  closedPorts: readonly PortRange[];
  /** See {@link EndpointRecord.listens}. */
  listens?: readonly number[];
  /** True if the entry stays without endpoints, as while a task's container does not run. */
  isExpected: boolean;
  readonly ports: Port[];
}

/** Endpoints of local tasks and containers: interfaces, switch ports and announcements. */
export class EndpointPorts {
  readonly #deps: EndpointPortsDeps;
  readonly #interfaces: Interfaces;
  /** Entries by owner id. BOUNDED by the tasks and containers of this node. */
  readonly #entries = new Map<string, Entry>();
  /** Memberships by container id, even without endpoints. BOUNDED by labelled containers. */
  readonly #memberships = new Map<string, Membership>();
  readonly #started = Promise.withResolvers<void>();
  readonly #refreshes = new Serial();

  constructor(deps: EndpointPortsDeps) {
    this.#deps = deps;
    this.#interfaces = deps.host.endpointInterfaces(deps);
  }

  /** Veths of the endpoints, for the host reconciler. */
  get hostPart(): HostPart {
    return this.#interfaces.veths;
  }

  /** Endpoints with a TAP on a network of the fast path. Their replacements get a veth. */
  get tapsOnServedNetworks(): number {
    return [...this.#entries.values()]
      .flatMap(({ ports }) => ports)
      .filter(
        ({ link, network }) => link.ifindex === undefined && this.#deps.fastPath.serves(network),
      ).length;
  }

  /**
   * Registers a task before Docker creates its endpoints, which then get its current state. The
   * task stays registered until a {@link close} without a network.
   */
  expect(owner: EndpointOwner): void {
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.owner = owner; // An endpoint that was restored first knows only the saved part.
    entry.isExpected = true;
  }

  /**
   * Opens or creates an interface, and adds it to the data plane. Announces it at once if its owner
   * is announced, and otherwise at the next {@link announce}.
   *
   * @throws {Error} if the namespace or device cannot be opened, or a thread rejects the port
   */
  async open(owner: EndpointOwner, place: EndpointPlace): Promise<OpenedPort> {
    return await this.#serve(owner, place, await this.#interfaces.open(place, this.#vethEvents));
  }

  /**
   * Adds the previous agent's interface `place.keptAs` to the data plane, from any namespace.
   * Returns undefined if there is none, and throws if a packet thread rejects the port.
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

  /** Moves all endpoints of `fromId`, if known. An unannounced recipient inherits the state. */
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

  /** A draining `reserve` still gets new flows while its service has no active backend. */
  announce(ownerId: string, state: EndpointState, reserve = false): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    entry.state = state;
    entry.reserve = reserve;
    this.#publish(entry);
    if (state === 'warm') this.#deps.onStarting();
  }

  closePorts(ownerId: string, closedPorts: readonly PortRange[]): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    if (isSameJson(entry.closedPorts, closedPorts)) return;
    entry.closedPorts = closedPorts;
    this.#publish(entry);
  }

  setListens(ownerId: string, listens: readonly number[]): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    entry.listens = listens;
    this.#publish(entry);
  }

  /** Sets an endpoint's DNS names on its network, besides those of its owner. */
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

  /** Updates names, service and weight of a known owner, but not its state. */
  describe(owner: EndpointOwner): void {
    const entry = this.#entries.get(owner.named.id);
    if (entry === undefined || isSameJson(entry.owner, owner)) return;
    entry.owner = owner;
    this.#publish(entry);
  }

  /** Sets or ends a container's membership, also for later endpoints. Changes nothing else. */
  join(ownerId: string, membership: Membership | undefined): void {
    const known = this.#memberships.get(ownerId);
    if (isSameJson(known, membership)) return;
    if (membership === undefined) this.#memberships.delete(ownerId);
    else this.#memberships.set(ownerId, membership);
    const entry = this.#entries.get(ownerId);
    if (entry !== undefined) this.#publish(entry);
  }

  has(ownerId: string, networkId?: string): boolean {
    const ports = this.#entries.get(ownerId)?.ports ?? [];
    return ports.some(({ network }) => networkId === undefined || network.id === networkId);
  }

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
   * Closes an owner's endpoints, on one network or all. `address` selects one of several. The
   * caller must still delete their interfaces or their namespace.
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
