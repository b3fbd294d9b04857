import { AddressMap } from '../core/address-map.ts';
import { AddressWords } from '../core/address-words.ts';
import { formatIp, type Ip, isIpv6 } from '../core/ip.ts';
import { isInRanges, type PortRange } from '../core/port-ranges.ts';
import { MAGLEV_NONE, MaglevTable } from './maglev.ts';

/** One endpoint behind a VIP. */
export interface MeshBackend {
  /** Unique in its service, and the same on every node: the task's ID. */
  readonly id: string;
  readonly address: Ip;
  /** VNI of the network that `address` is on. */
  readonly scope: number;
  /** Share of new flows in proportion to the others' weights. Finite, not negative. */
  readonly weight: number;
  /** A draining backend keeps its flows and gets no new ones. */
  readonly state: 'active' | 'draining';
  /** TCP ports on which it does not listen: others get their new flows, if one of them listens there. */
  readonly closedPorts?: readonly PortRange[];
}

/** A VIP and what is behind it: all addresses are of one family, so a service with both has two of these. */
export interface MeshService {
  /** Where the VIP is valid: the VNI of its network, or HOST_SCOPE for the ingress VIP. */
  readonly scope: number;
  readonly vip: Ip;
  /** The backends' gateway: the source that a task gets when it calls its own VIP and meets itself. */
  readonly gateway: Ip;
  readonly backends: readonly MeshBackend[];
}

/** Where a flow goes. */
export interface BackendTarget {
  readonly id: string;
  readonly scope: number;
  readonly address: AddressWords;
}

/** A backend and what it got, for people and metrics. */
export interface BackendStatus extends MeshBackend {
  /** Flows that it was picked for since it joined the service here. */
  readonly newFlows: number;
}

/** Indexes of backends are 16 bits wide, and one value means "none". */
const BACKENDS_MAX = MAGLEV_NONE;

/** One service with its lookup table. */
export class Service {
  readonly scope: number;
  readonly vip: Ip;
  readonly gateway: Ip;
  /** {@link Service.gateway} for the hot path. */
  readonly gatewayWords: AddressWords;
  /** Sorted by ID. */
  readonly backends: readonly MeshBackend[];
  /** Indexes of the backends that take new flows. */
  readonly #eligible: Uint16Array;
  /** Maglev table of positions in `#eligible`. Other backends come and go without changing the table. */
  readonly #table: MaglevTable;
  readonly #newFlows: Float64Array;
  /** Closed ports of each backend; empty if no backend has any. */
  readonly #closedPorts: readonly (readonly PortRange[])[];
  /** Where each of the backends is. */
  readonly #targets: readonly BackendTarget[];

  /**
   * @param previous - The service that this one replaces. Its counters go on.
   * @param sibling - Another service. Services in which the same backends take new flows share a table.
   * @throws {RangeError} naming the backend or gateway that is wrong
   */
  constructor(spec: MeshService, previous: Service | undefined, sibling?: Service) {
    this.scope = spec.scope;
    this.vip = spec.vip;
    this.gateway = spec.gateway;
    checkFamilies(spec);
    this.gatewayWords = AddressWords.of(spec.gateway);
    this.backends = sortedById(spec);
    this.#eligible = Uint16Array.from(
      this.backends.flatMap((backend, index) => (isEligible(backend) ? index : [])),
    );
    const eligible = this.backends.filter(isEligible);
    const tables = [previous, sibling].map((other) => (other === undefined ? other : other.#table));
    this.#table = tables.find((table) => table?.isFor(eligible)) ?? new MaglevTable(eligible);
    const counts = new Map(previous?.status().map(({ id, newFlows }) => [id, newFlows]));
    this.#newFlows = Float64Array.from(this.backends, ({ id }) => counts.get(id) ?? 0);
    const closed = this.backends.map(({ closedPorts = [] }) => closedPorts);
    this.#closedPorts = closed.some(({ length }) => length > 0) ? closed : [];
    this.#targets = this.backends.map(({ id, scope, address }) => ({
      id,
      scope,
      address: AddressWords.of(address),
    }));
  }

  /**
   * Picks a backend for a new flow and counts it. Allocates nothing once the Maglev table is built.
   *
   * @param hash - Of the client, 32 bits: equal hashes get equal backends on every node.
   * @param attempt - How many backends were given up on: 0 asks the Maglev table; later ones go through all
   *   others, from a place that depends on the client, so that a dead backend's load spreads.
   * @param tcpPort - The port that the client connects to, or 0 for other protocols. Backends that do not
   *   listen there are left out, unless none does.
   */
  pick(hash: number, attempt: number, tcpPort = 0): BackendTarget | undefined {
    if (this.#eligible.length === 0) return undefined;
    const index =
      tcpPort === 0 || this.#closedPorts.length === 0
        ? this.#candidate(hash, attempt)
        : this.#listening(hash, attempt, tcpPort);
    this.#newFlows[index] = (this.#newFlows[index] ?? 0) + 1;
    return this.#targets[index];
  }

  /** The index of the backend for an attempt: as many attempts as there are backends meet each one once. */
  #candidate(hash: number, attempt: number): number {
    const count = this.#eligible.length;
    if (count === 1) return this.#eligible[0] ?? 0;
    const position = this.#table.lookUp(hash);
    const round = attempt % count;
    if (round === 0) return this.#eligible[position] ?? 0;
    const step = 1 + (((hash >>> 16) + round - 1) % (count - 1));
    return this.#eligible[(position + step) % count] ?? 0;
  }

  /** The same among the backends that listen on a port; among all if none does. */
  #listening(hash: number, attempt: number, tcpPort: number): number {
    let count = 0;
    for (let round = 0; round < this.#eligible.length; round += 1) {
      const index = this.#candidate(hash, round);
      if (isInRanges(this.#closedPorts[index] ?? [], tcpPort)) continue;
      if (count === attempt) return index;
      count += 1;
    }
    if (count === 0) return this.#candidate(hash, attempt);
    return this.#listening(hash, attempt % count, tcpPort);
  }

  /** Whether its backends, draining ones included, are at the same addresses as those of `other`. */
  hasSameAddresses(other: Service): boolean {
    if (this.backends.length !== other.backends.length) return false;
    // Both are sorted by ID. One that has another address, or is another one, is reason enough to look.
    return this.backends.every(({ scope, address }, index) => {
      const before = other.backends[index];
      return before?.scope === scope && before.address === address;
    });
  }

  /** Where its backends are, draining ones included: addresses by scope. */
  addresses(): ReadonlyMap<number, AddressMap<true>> {
    const byScope = new Map<number, AddressMap<true>>();
    for (const { scope, address } of this.backends) {
      const addresses = byScope.get(scope) ?? new AddressMap();
      addresses.set(address, true);
      byScope.set(scope, addresses);
    }
    return byScope;
  }

  /** The backends and what they got. */
  status(): BackendStatus[] {
    return this.backends.map((backend, index) => ({
      ...backend,
      newFlows: this.#newFlows[index] ?? 0,
    }));
  }
}

/**
 * Services by scope and VIP. BOUNDED by what the managers assign: one service per VIP, each with a table
 * of 32 KiB at most.
 */
export class ServiceTable {
  readonly #byScope = new Map<number, AddressMap<Service>>();
  #size = 0;
  /** The service that was set last. The VIPs of a service change together, and mostly need equal tables. */
  #latest: Service | undefined;

  /** How many there are. */
  get size(): number {
    return this.#size;
  }

  /** The service whose VIP `address` is. Allocates nothing. */
  find(scope: number, address: AddressWords): Service | undefined {
    return this.#byScope.get(scope)?.find(address);
  }

  /** The same for control code. */
  get(scope: number, vip: Ip): Service | undefined {
    return this.#byScope.get(scope)?.get(vip);
  }

  /**
   * Adds a service, in place of the one with the same scope and VIP.
   *
   * @throws {RangeError} if a backend or the gateway is wrong; the table is as it was
   */
  set(spec: MeshService): Service {
    const previous = this.get(spec.scope, spec.vip);
    const service = new Service(spec, previous, this.#latest);
    this.#latest = service;
    if (previous === undefined) this.#size += 1;
    const services = this.#byScope.get(spec.scope) ?? new AddressMap<Service>();
    services.set(spec.vip, service);
    this.#byScope.set(spec.scope, services);
    return service;
  }

  /** @returns whether there was such a service */
  delete(scope: number, vip: Ip): boolean {
    const services = this.#byScope.get(scope);
    const existed = services?.delete(vip) === true;
    if (services?.size === 0) this.#byScope.delete(scope);
    if (existed) this.#size -= 1;
    return existed;
  }

  /** All services, in no particular order. */
  *values(): Generator<Service> {
    for (const services of this.#byScope.values()) yield* services.values();
  }
}

function isEligible({ state, weight }: MeshBackend): boolean {
  return state === 'active' && weight > 0;
}

function nameOf(spec: MeshService): string {
  return `service ${formatIp(spec.vip)} of scope ${spec.scope}`;
}

/** A packet keeps its family: what it becomes must be of the VIP's. */
function checkFamilies(spec: MeshService): void {
  const family = isIpv6(spec.vip) ? 'IPv6' : 'IPv4';
  const ends = spec.backends.map(({ id, address }) => ({ what: `backend ${id}`, address }));
  for (const { what, address } of [{ what: 'the gateway', address: spec.gateway }, ...ends]) {
    if (isIpv6(address) === isIpv6(spec.vip)) continue;
    throw new RangeError(
      `Cannot give ${what} of ${nameOf(spec)} the address ${formatIp(address)}: expected an ${family} address`,
    );
  }
}

/** Checks the backends, and sorts them as every node does: by UTF-16 code units, whatever the locale. */
function sortedById(spec: MeshService): MeshBackend[] {
  const name = nameOf(spec);
  if (spec.backends.length > BACKENDS_MAX) {
    throw new RangeError(
      `Cannot balance ${name} over ${spec.backends.length} backends: expected ${BACKENDS_MAX} at most`,
    );
  }
  const sorted = [...spec.backends].sort((a, b) => (a.id < b.id ? -1 : 1));
  for (const [index, { id, weight }] of sorted.entries()) {
    if (!(Number.isFinite(weight) && weight >= 0)) {
      throw new RangeError(
        `Cannot give backend ${id} of ${name} the weight ${weight}: expected a finite number, 0 or more`,
      );
    }
    if (sorted[index + 1]?.id === id) {
      throw new RangeError(`Cannot add backend ${id} to ${name} twice: expected unique IDs`);
    }
  }
  return sorted;
}
