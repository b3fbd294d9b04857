import { formatIpv4, type Ipv4, type Mac } from '../../core/address.ts';
import type { Log } from '../../core/capabilities.ts';
import type { Ipv6 } from '../../core/ip.ts';
import type { PortRange } from '../../core/port-ranges.ts';
import type { Json } from '../../core/store.ts';
import type { DataPlane } from '../../dataplane/data-plane.ts';
import { closeTap } from '../../io/linux/tap.ts';
import type { OpenedTap, TapOpener } from '../../io/linux/tap-opener.ts';
import type { NetworkAssignment } from '../../manager/protocol/session-protocol.ts';
import type { Named, NamedPort } from '../common/find-named.ts';
import { openPortTap } from '../host-network/port-tap.ts';
import {
  type EndpointRecord,
  type EndpointState,
  endpointKey,
  writeEndpointRecord,
} from '../tables/announcements.ts';

/** What {@link EndpointPorts} works with. */
export interface EndpointPortsDeps {
  readonly dataPlane: DataPlane;
  readonly opener: TapOpener;
  readonly log: Log;
  /** Puts an entry into this node's own gossip record, or takes it out (`undefined`). */
  readonly announce: (key: string, value: Json | undefined) => void;
  /** Gives each port an id that is never used again. */
  readonly nextPortId: () => number;
}

/** Whose ends on networks they are: a task, or a container that weft did not start. */
export interface EndpointOwner {
  /** Id of the task or container, and what operators call it. */
  readonly named: Named;
  /** Empty if it is behind no service. */
  readonly serviceId: string;
  /** What else it is found by on its networks: see {@link EndpointRecord.names}. */
  readonly names: readonly string[];
  /** Of new flows of its service, in proportion to the others': see {@link EndpointRecord.weight}. */
  readonly weight?: number;
  /** The network that published ports are served on; absent: the first one that was opened. */
  readonly primaryNetworkId?: string;
}

/** The service that an owner is part of on one of its networks, whoever made it. */
export interface Membership {
  readonly serviceId: string;
  readonly networkId: string;
  readonly weight?: number;
  /** Of an owner that is `active` otherwise. */
  readonly state: EndpointState;
}

/** One end of an owner on a network. */
export interface EndpointPlace {
  readonly network: NetworkAssignment;
  readonly address: Ipv4;
  readonly address6?: Ipv6;
  readonly mac: Mac;
  /** Where the TAP is, or is made, and what it is called there. */
  readonly netnsPath: string;
  readonly device: string;
  /** What the TAP is kept as for the next agent, if it may be moved and renamed. */
  readonly keptAs?: string;
}

/** An end that is open. */
export interface OpenedPort {
  readonly portId: number;
  /** Of its TAP; open as long as the end is. */
  readonly fd: number;
  /** Whether the last agent had it open, and it stayed so. */
  readonly isKept: boolean;
  /** Whether the device has more than one queue. */
  readonly hasManyQueues: boolean;
}

interface Port extends EndpointPlace {
  /** What it is called on its network, besides its owner's names. */
  names: readonly string[];
  readonly portId: number;
  readonly fds: readonly number[];
}

interface Entry {
  owner: EndpointOwner;
  /** Undefined until it is first announced. */
  state: EndpointState | undefined;
  reserve: boolean;
  /** See {@link EndpointRecord.closedPorts}. */
  closedPorts: readonly PortRange[];
  /** Stays without ends: they come and go with its container. */
  isExpected: boolean;
  readonly ports: Port[];
}

/** The ends of this node on networks, whoever has them: TAPs, switch ports and announcements. */
export class EndpointPorts {
  readonly #deps: EndpointPortsDeps;
  /** By id of the owner. BOUNDED by the tasks and containers of this node. */
  readonly #entries = new Map<string, Entry>();
  /** By id of the owner, who may have no ends yet. BOUNDED by the callers: labelled containers. */
  readonly #memberships = new Map<string, Membership>();

  constructor(deps: EndpointPortsDeps) {
    this.#deps = deps;
  }

  /**
   * Begins to know an owner that has no ends yet, or not all: they are announced as it is, whenever they
   * come. It is known until all of it is closed.
   */
  expect(owner: EndpointOwner): void {
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.isExpected = true;
  }

  /**
   * Opens the TAP of an end, or makes it, and serves it. The end is announced with the owner's next
   * {@link announce}, or at once if the owner has been announced already.
   *
   * @throws {Error} if the namespace or the device cannot be opened, or a packet thread refuses the port
   */
  async open(owner: EndpointOwner, place: EndpointPlace): Promise<OpenedPort> {
    const { netnsPath, device, keptAs } = place;
    return await this.#serve(
      owner,
      place,
      await openPortTap(this.#deps, netnsPath, device, keptAs),
    );
  }

  /**
   * Serves an end of an earlier agent whose TAP is kept, wherever that is by now.
   *
   * @param place - With what the TAP is kept as.
   * @returns undefined if no such TAP is kept
   * @throws {Error} if a packet thread refuses the port
   */
  async adopt(owner: EndpointOwner, place: EndpointPlace): Promise<OpenedPort | undefined> {
    const { keptAs } = place;
    const kept = keptAs && this.#deps.opener.adopt(keptAs, this.#deps.dataPlane.threads);
    return kept ? await this.#serve(owner, place, kept) : undefined;
  }

  async #serve(
    owner: EndpointOwner,
    place: EndpointPlace,
    { fds, offloads, isKept }: OpenedTap,
  ): Promise<OpenedPort> {
    const { network, address, address6, mac } = place;
    const portId = this.#deps.nextPortId();
    const addresses = { address, ...(address6 === undefined ? {} : { address6 }) };
    try {
      await this.#deps.dataPlane.apply([
        { kind: 'addPort', id: portId, fds, offloads, vni: network.vni, ...addresses, mac },
      ]);
    } catch (error) {
      this.#deps.opener.discard(fds);
      throw error;
    }
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.ports.push({ ...place, names: [], portId, fds });
    this.#tell(entry);
    return { portId, fd: fds[0] ?? -1, isKept, hasManyQueues: fds.length > 1 };
  }

  /**
   * Gives the ends of one owner to another one, who is told of from then on as before or, if it had been
   * announced, as it was. Does nothing if the first one has no ends.
   */
  handOver(fromId: string, owner: EndpointOwner): void {
    const from = this.#entries.get(fromId);
    if (from === undefined || fromId === owner.named.id) return;
    this.#entries.delete(fromId);
    const entry = this.#entries.get(owner.named.id) ?? newEntry(owner);
    this.#entries.set(owner.named.id, entry);
    entry.state ??= from.state;
    entry.ports.push(...from.ports);
    this.#tell(entry);
  }

  /**
   * Announces whether an owner takes new flows.
   *
   * @param reserve - It does, though `draining`, while nothing else of its service is active.
   */
  announce(ownerId: string, state: EndpointState, reserve = false): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    entry.state = state;
    entry.reserve = reserve;
    this.#tell(entry);
  }

  /** Announces the published TCP ports on which an owner does not listen. */
  closePorts(ownerId: string, closedPorts: readonly PortRange[]): void {
    const entry = this.#entries.get(ownerId);
    if (entry === undefined) return;
    if (JSON.stringify(entry.closedPorts) === JSON.stringify(closedPorts)) return;
    entry.closedPorts = closedPorts;
    this.#tell(entry);
  }

  /** Says what an owner's end is called on its network, besides the owner's own names. */
  nameEnd(ownerId: string, networkId: string, address: Ipv4, names: readonly string[]): void {
    const entry = this.#entries.get(ownerId);
    const port = entry?.ports.find(
      (one) => one.network.id === networkId && one.address === address,
    );
    if (entry === undefined || port === undefined) return;
    port.names = names;
    this.#tell(entry);
  }

  /** Changes what is said of an owner besides its state. Does nothing for one that has no ends. */
  describe(owner: EndpointOwner): void {
    const entry = this.#entries.get(owner.named.id);
    if (entry === undefined || JSON.stringify(entry.owner) === JSON.stringify(owner)) return;
    entry.owner = owner;
    this.#tell(entry);
  }

  /**
   * Makes an owner part of a service on one of its networks, or of none (`undefined`), from now on and
   * whenever it has an end there. What is described of it besides stays.
   */
  join(ownerId: string, membership: Membership | undefined): void {
    const known = this.#memberships.get(ownerId);
    if (JSON.stringify(known) === JSON.stringify(membership)) return;
    if (membership === undefined) this.#memberships.delete(ownerId);
    else this.#memberships.set(ownerId, membership);
    const entry = this.#entries.get(ownerId);
    if (entry !== undefined) this.#tell(entry);
  }

  /** Whether an owner has an end, on a certain network if one is given. */
  has(ownerId: string, networkId?: string): boolean {
    const ports = this.#entries.get(ownerId)?.ports ?? [];
    return ports.some(({ network }) => networkId === undefined || network.id === networkId);
  }

  /** All ends, under the names of their owners. */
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
   * Takes an owner off one of its networks, or off all of them. The TAPs themselves stay.
   *
   * @param address - Of the end, where it may have several on the network.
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
    else this.#tell(entry);
    for (const { network, address: gone, portId, fds } of left) {
      this.#deps.announce(endpointKey(network.id, formatIpv4(gone)), undefined);
      await this.#deps.dataPlane.apply([{ kind: 'removePort', id: portId }]);
      this.#deps.opener.discard(fds);
    }
  }

  /** Closes the descriptors and leaves all else to the next agent. */
  letGo(): void {
    for (const { ports } of this.#entries.values()) for (const { fds } of ports) closeTap(fds);
    this.#entries.clear();
  }

  #tell({ owner, state, reserve, closedPorts, ports }: Entry): void {
    if (state === undefined) return;
    const joined = this.#memberships.get(owner.named.id);
    const primaryId = joined?.networkId ?? owner.primaryNetworkId ?? ports[0]?.network.id;
    for (const { network, address, address6, mac, names: more } of ports) {
      const membership = joined?.networkId === network.id ? joined : undefined;
      const weight = membership === undefined ? owner.weight : membership.weight;
      const names = [...new Set([...owner.names, ...more])];
      const record: EndpointRecord = {
        networkId: network.id,
        address,
        ...(address6 === undefined ? {} : { address6 }),
        mac,
        serviceId: membership?.serviceId ?? owner.serviceId,
        taskId: owner.named.id,
        state: state === 'active' ? (membership?.state ?? state) : state,
        primary: network.id === primaryId,
        ...(reserve ? { reserve } : {}),
        ...(names.length === 0 ? {} : { names }),
        ...(weight === undefined ? {} : { weight }),
        ...(closedPorts.length === 0 ? {} : { closedPorts }),
      };
      this.#deps.announce(
        endpointKey(network.id, formatIpv4(address)),
        writeEndpointRecord(record),
      );
    }
  }
}

function newEntry(owner: EndpointOwner): Entry {
  return { owner, state: undefined, reserve: false, closedPorts: [], isExpected: false, ports: [] };
}
