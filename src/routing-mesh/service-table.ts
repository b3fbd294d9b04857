import { AddressMap } from '../core/net/address-map.ts';
import { AddressWords } from '../core/net/address-words.ts';
import { formatIp, type Ip, isIpv6 } from '../core/net/ip.ts';
import { BackendChoice, type BackendTraits, NO_BACKEND } from './backend-choice.ts';
import { ClientSlots, type MeshSlot } from './client-slots.ts';
import { toTicks } from './connections/ticks.ts';
import { hashString } from './flow-hash.ts';
import { MAGLEV_NONE } from './maglev.ts';

/** One endpoint behind a VIP. */
export interface MeshBackend extends BackendTraits {
  readonly address: Ip;
  /** VNI of the network that `address` is on. */
  readonly scope: number;
}

/** Load-balancing settings of a VIP. An absent field has its default. */
export interface MeshBalancing {
  /** Policy that picks the backend of a new flow. The default is Maglev. */
  readonly policy?: 'least-connections' | 'client';
  /** Time for which a client keeps its backend after its last new flow, under the policy `client`. */
  readonly clientTimeoutMs?: number;
  /** True if that policy sees the HTTP proxy's groups of clients. See `client-groups.ts`. */
  readonly hasGroups?: true;
  /** Maximum time for which a SYN waits for a backend. */
  readonly holdMs?: number;
  /** Share of the new flows that the canary backends get together, from 0 to 1. */
  readonly canaryShare?: number;
}

/** VIP with its backends, all of one IP family. A dual-stack service has one per family. */
export interface MeshService {
  /** ID of the service. Present only with `balancing`. */
  readonly serviceId?: string;
  /** VNI of the VIP's network, or HOST_SCOPE for the ingress VIP of published ports. */
  readonly scope: number;
  readonly vip: Ip;
  /** Gateway of the backends' network: the source address if a task is its own backend. */
  readonly gateway: Ip;
  readonly backends: readonly MeshBackend[];
  readonly balancing?: MeshBalancing;
  /** Slots of the policy `client`. A slot that has a canary appears once more, for the canary. */
  readonly slots?: readonly MeshSlot[];
}

export interface BackendTarget {
  readonly id: string;
  readonly scope: number;
  readonly address: AddressWords;
}

/** Backend with its flow counter, for status output and metrics. */
export interface BackendStatus extends MeshBackend {
  /** Number of flows that this packet thread has assigned to the backend since it joined. */
  readonly newFlows: number;
}

/** Maglev table entries have 16 bits, and one value means "no backend". */
const BACKENDS_MAX = MAGLEV_NONE;

/** Default timeout of the policy `client`, as for `sessionAffinity` in Kubernetes. */
const CLIENT_TIMEOUT_MS = 10_800_000;

/** VIP of a service, prepared for the packet path. */
export class Service {
  /** ID of the service. Empty unless the service has load-balancing settings. */
  readonly serviceId: string;
  /** Hash of the service's ID, under which the client table remembers the service's clients. */
  readonly tag: number;
  readonly scope: number;
  readonly vip: Ip;
  readonly gateway: Ip;
  /** {@link Service.gateway} as 32-bit words, for the packet path. */
  readonly gatewayWords: AddressWords;
  /** Backends sorted by ID. */
  readonly backends: readonly MeshBackend[];
  /** Hash of the backends, and of the traits that decide which of them a SYN visits. */
  readonly backendsHash: number;
  readonly balancing: MeshBalancing | undefined;
  /** Maximum time for which a SYN waits for a backend. 0 if the service holds no SYN. */
  readonly holdMs: number;
  readonly policy: MeshBalancing['policy'];
  readonly clientTimeoutTicks: number;
  /** VNI and address of each backend, in the order of `backends`. */
  readonly targets: readonly BackendTarget[];
  readonly choice: BackendChoice;
  /** Slots of the tasks that are no canaries, and of the canaries. Only the policy `client` has them. */
  readonly slots: ClientSlots | undefined;
  readonly canarySlots: ClientSlots | undefined;
  readonly #newFlows: Float64Array;

  /**
   * @param previous - Earlier version of this service. The flow counters of its backends carry
   *   over.
   * @param sibling - Another service, whose Maglev table is reused if the eligible backends are the
   *   same.
   * @throws {RangeError} if a backend or the gateway is invalid
   */
  constructor(spec: MeshService, previous: Service | undefined, sibling?: Service) {
    this.scope = spec.scope;
    this.vip = spec.vip;
    this.gateway = spec.gateway;
    this.serviceId = spec.serviceId ?? '';
    this.tag = hashString(this.serviceId, 0) | 0;
    this.balancing = spec.balancing;
    const { policy, holdMs = 0, canaryShare = 0, clientTimeoutMs } = spec.balancing ?? {};
    this.policy = policy;
    this.holdMs = holdMs;
    this.clientTimeoutTicks = toTicks(clientTimeoutMs ?? CLIENT_TIMEOUT_MS);
    checkFamilies(spec);
    this.gatewayWords = AddressWords.of(spec.gateway);
    this.backends = sortedById(spec);
    this.backendsHash = this.backends.reduce(hashBackend, 0);
    this.targets = this.backends.map(({ id, scope, address }) => ({
      id,
      scope,
      address: AddressWords.of(address),
    }));
    const others = [previous, sibling].flatMap((other) => other?.choice ?? []);
    this.choice = new BackendChoice(this.backends, this.targets, canaryShare, others);
    const counts = new Map(previous?.status().map(({ id, newFlows }) => [id, newFlows]));
    this.#newFlows = Float64Array.from(this.backends, ({ id }) => counts.get(id) ?? 0);
    const indexes = new Map(spec.slots && this.backends.map(({ id }, at) => [id, at]));
    const { old, canary } = Object.groupBy(spec.slots ?? [], (slot) =>
      slot.canary ? 'canary' : 'old',
    );
    this.slots = old && new ClientSlots(old, indexes, [previous?.slots, sibling?.slots]);
    this.canarySlots =
      canary && new ClientSlots(canary, indexes, [previous?.canarySlots, sibling?.canarySlots]);
  }

  /** Counts a new flow of the backend at `index`, and returns that backend. Allocates nothing. */
  take(index: number): BackendTarget | undefined {
    if (index === NO_BACKEND) return undefined;
    this.#newFlows[index] = (this.#newFlows[index] ?? 0) + 1;
    return this.targets[index];
  }

  /** Counts the backends that the attempts of a SYN visit. Returns 0 if no backend listens. */
  choices(tcpPort: number): number {
    return this.choice.count(tcpPort);
  }

  /** Checks whether both services have the same backend addresses, including draining backends. */
  hasSameAddresses(other: Service): boolean {
    if (this.backends.length !== other.backends.length) return false;
    // Reordered addresses count as a change, which only causes an unnecessary scan of the flows.
    return this.backends.every(({ scope, address }, index) => {
      const before = other.backends[index];
      return before?.scope === scope && before.address === address;
    });
  }

  /** Returns the addresses of all backends by VNI, including draining backends. */
  addresses(): ReadonlyMap<number, AddressMap<true>> {
    const byScope = new Map<number, AddressMap<true>>();
    for (const { scope, address } of this.backends) {
      const addresses = byScope.get(scope) ?? new AddressMap();
      addresses.set(address, true);
      byScope.set(scope, addresses);
    }
    return byScope;
  }

  status(): BackendStatus[] {
    return this.backends.map((backend, index) => ({
      ...backend,
      newFlows: this.#newFlows[index] ?? 0,
    }));
  }
}

/**
 * Load-balanced services by VNI (or HOST_SCOPE) and VIP. The table is BOUNDED by the number of VIPs
 * that the manager sends to this node. Each VIP has up to eight Maglev tables of 32 KiB.
 */
export class ServiceTable {
  readonly #byScope = new Map<number, AddressMap<Service>>();
  #size = 0;
  /** Latest service. A service's VIPs are set in a row, so its Maglev table is often reusable. */
  #latest: Service | undefined;

  get size(): number {
    return this.#size;
  }

  /** Returns the service whose VIP is `address`. Allocates nothing. */
  find(scope: number, address: AddressWords): Service | undefined {
    return this.#byScope.get(scope)?.find(address);
  }

  /** Per-packet code uses `find` instead, which allocates nothing. */
  get(scope: number, vip: Ip): Service | undefined {
    return this.#byScope.get(scope)?.get(vip);
  }

  /**
   * Adds or replaces a service.
   *
   * @throws {RangeError} if a backend or the gateway is invalid; the table stays unchanged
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

  delete(scope: number, vip: Ip): boolean {
    const services = this.#byScope.get(scope);
    const existed = services?.delete(vip) === true;
    if (services?.size === 0) this.#byScope.delete(scope);
    if (existed) this.#size -= 1;
    return existed;
  }

  /** Yields all services, in no particular order. */
  *values(): Generator<Service> {
    for (const services of this.#byScope.values()) yield* services.values();
  }
}

function hashBackend(hash: number, { id, state, weight, closedPorts = [] }: MeshBackend): number {
  return hashString(`${id} ${state} ${weight > 0} ${closedPorts}`, hash) | 0;
}

function nameOf(spec: MeshService): string {
  return `service ${formatIp(spec.vip)} of scope ${spec.scope}`;
}

/** Throws unless the gateway and all backends have the VIP's family, which NAT cannot change. */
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

/** Validates the backends and sorts them by ID, in an order that no node's locale affects. */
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
