import type { AddressWords } from '../core/net/address-words.ts';
import { isInRanges, type PortRange } from '../core/net/port-ranges.ts';
import { ticksBetween } from './connections/ticks.ts';
import { rehash } from './flow-hash.ts';
import { MaglevTable } from './maglev.ts';
import type { OpenFlows } from './open-flows.ts';

/** Result of a choice among no backends. */
export const NO_BACKEND = -1;

/** Maximum number of backends compared in full. Among so few, two random ones may both be slow. */
const COMPARED_MAX = 16;
/** Maximum number of Maglev lookups that look for a backend which admits the flow. */
const LOOKUPS_MAX = 32;
/** Percentage of its flows that a backend admits outside slow start. */
const FULL_RAMP = 100;
/** Number of hash values that a canary's share divides. */
const CANARY_SCALE = 0x100_0000;
// Selectors of independent hashes. They are part of the protocol, because all nodes must agree.
const CANARY_SEED = -1;
const RAMP_SEED = -2;
const SECOND_CHOICE_SEED = -3;

export interface BackendTraits {
  /** Task ID of the backend: unique within the service, and the same on every node. */
  readonly id: string;
  /** Weight of the backend: its relative share of new flows. Must be finite and non-negative. */
  readonly weight: number;
  /** State of the backend. A draining backend keeps its flows and gets no new flows. */
  readonly state: 'active' | 'draining';
  /** TCP ports on which it does not listen. New flows to them prefer backends that listen. */
  readonly closedPorts?: readonly PortRange[];
  /** True for a new task of a canary update. */
  readonly canary?: true;
  /** True if outlier detection has ejected the backend. New flows then use it only as a last resort. */
  readonly ejected?: true;
  /** True if the backend is on this node or in its zone, and the service prefers such backends. */
  readonly preferred?: true;
  /** Percentage of its weight that a backend in slow start has reached, from 1 to 99. */
  readonly ramp?: number;
}

/** VNI and address under which the open flows of a backend are counted. */
interface Place {
  readonly scope: number;
  readonly address: AddressWords;
}

/** Backends of equal rank, with their Maglev table. */
interface Tier {
  /** Indexes of the backends in the service. */
  readonly members: Uint16Array;
  readonly table: MaglevTable;
}

/** Returns the bit of a backend in a flow's set of tried backends. Every 32nd backend shares a bit. */
function triedBit(index: number): number {
  return 1 << (index & 31);
}

/** Adds a backend to a flow's set of tried backends. A backend's second try starts a new set. */
export function withTried(tried: number, index: number): number {
  const bit = triedBit(index);
  return (tried & bit) === 0 ? tried | bit : bit;
}

/** Checks whether a backend at `ramp` percent of its slow start takes a flow. A higher ramp takes it too. */
export function admits(hash: number, ramp: number = FULL_RAMP): boolean {
  return ramp === FULL_RAMP || (rehash(hash, RAMP_SEED) >>> 8) % FULL_RAMP < ramp;
}

/**
 * Choice among the backends of one service. Allocates nothing once the Maglev tables are built.
 *
 * A flow's hash selects the canary group or the other group. The flow then goes to the first tier
 * with a usable backend: the group's preferred backends, the group's other backends, and then those
 * of the second group. Ejection and slow start reject results of a Maglev table instead of changing
 * the table. They thus cost no rebuild, and do not affect the flows of other backends.
 */
export class BackendChoice {
  readonly #backends: readonly BackendTraits[];
  readonly #targets: readonly Place[];
  /** Tiers in the order for a flow outside the canary's share. */
  readonly #tiers: readonly Tier[];
  /** Tiers in the order for a flow within the canary's share. */
  readonly #canaryTiers: readonly Tier[];
  readonly #canaryLimit: number;
  /** Percentage of its flows that each backend admits. 0 for an ejected backend. */
  readonly #ramps: Uint8Array;
  /** Weight of each backend, reduced by slow start. */
  readonly #weights: Float64Array;
  readonly #hasClosedPorts: boolean;
  // Conditions of the current search.
  #tried = 0;
  #tcpPort = 0;
  #skipsEjected = true;

  /**
   * @param backends - Backends sorted by ID.
   * @param others - Choices whose Maglev tables are reused if they have the same backends.
   */
  constructor(
    backends: readonly BackendTraits[],
    targets: readonly Place[],
    canaryShare: number,
    others: readonly BackendChoice[],
  ) {
    this.#backends = backends;
    this.#targets = targets;
    const tables = others.flatMap((other) => other.#tiers.map(({ table }) => table));
    const [stable, canary] = [tiersOf(backends, false, tables), tiersOf(backends, true, tables)];
    this.#tiers = [...stable, ...canary];
    this.#canaryTiers = [...canary, ...stable];
    this.#canaryLimit = Math.round(canaryShare * CANARY_SCALE);
    this.#ramps = Uint8Array.from(backends, ({ ejected, ramp = FULL_RAMP }) =>
      ejected ? 0 : ramp,
    );
    this.#weights = Float64Array.from(backends, ({ weight, ramp = FULL_RAMP }) => weight * ramp);
    this.#hasClosedPorts = backends.some(({ closedPorts = [] }) => closedPorts.length > 0);
  }

  /**
   * Picks a backend by Maglev. Equal arguments select the same backend on every node with the same
   * preferred backends.
   *
   * @param tried - Backends that the flow has tried, from {@link withTried}. 0 for a first attempt.
   * @param tcpPort - TCP destination port, or 0 for other protocols.
   * @returns the backend's index, or {@link NO_BACKEND}
   */
  byHash(hash: number, tried: number, tcpPort: number): number {
    return this.#search(hash, tried, tcpPort, undefined);
  }

  /** Picks a backend with few open flows for its weight. Otherwise works like {@link byHash}. */
  byLoad(hash: number, tried: number, tcpPort: number, loads: OpenFlows): number {
    return this.#search(hash, tried, tcpPort, loads);
  }

  isCanary(hash: number): boolean {
    return this.#canaryLimit > 0 && rehash(hash, CANARY_SEED) >>> 8 < this.#canaryLimit;
  }

  /** Checks whether a backend is eligible, is not ejected, and listens on a TCP port. */
  serves(index: number, tcpPort: number): boolean {
    const backend = index === NO_BACKEND ? undefined : this.#backends[index];
    if (backend === undefined || !isEligible(backend) || backend.ejected) return false;
    return this.listens(index, tcpPort);
  }

  /** Checks whether a backend listens on a TCP port. Every backend passes for the port 0. */
  listens(index: number, tcpPort: number): boolean {
    if (!this.#hasClosedPorts) return true;
    const closedPorts = this.#backends[index]?.closedPorts;
    return closedPorts === undefined || !isInRanges(closedPorts, tcpPort);
  }

  /** Counts the backends that may get new flows and listen on a TCP port. */
  count(tcpPort: number): number {
    let count = 0;
    for (let index = 0; index < this.#backends.length; index++) {
      const backend = this.#backends[index];
      if (backend !== undefined && isEligible(backend) && this.listens(index, tcpPort)) count += 1;
    }
    return count;
  }

  /**
   * Searches the tiers, and relaxes the conditions until a backend meets them. First admits ejected
   * backends, then tried backends, and last backends that do not listen.
   */
  #search(hash: number, tried: number, tcpPort: number, loads: OpenFlows | undefined): number {
    const tiers = this.isCanary(hash) ? this.#canaryTiers : this.#tiers;
    // Each of the three bits of `relaxed` drops one condition.
    for (let relaxed = 0; relaxed < 8; relaxed++) {
      this.#skipsEjected = (relaxed & 1) === 0;
      this.#tried = (relaxed & 2) === 0 ? tried : 0;
      this.#tcpPort = (relaxed & 4) === 0 ? tcpPort : 0;
      for (let rank = 0; rank < tiers.length; rank++) {
        const tier = tiers[rank];
        if (tier === undefined) break;
        const index = loads ? this.#leastLoaded(tier, hash, loads) : this.#firstUsable(tier, hash);
        if (index !== NO_BACKEND) return index;
      }
    }
    return NO_BACKEND;
  }

  #firstUsable(tier: Tier, hash: number): number {
    const start = this.#lookUp(tier, hash);
    for (let round = 0; round < tier.members.length; round++) {
      const index = memberAt(tier, hash, start, round);
      if (this.#isUsable(index)) return index;
    }
    return NO_BACKEND;
  }

  /**
   * Compares the backends of a small tier, or two backends of a large tier that are drawn by weight.
   * Maglev's choice wins among idle backends, so flows that never overlap follow the weights too.
   */
  #leastLoaded(tier: Tier, hash: number, loads: OpenFlows): number {
    if (tier.members.length > COMPARED_MAX) {
      const first = this.#firstUsable(tier, hash);
      if (first === NO_BACKEND) return NO_BACKEND;
      const second = this.#firstUsable(tier, rehash(hash, SECOND_CHOICE_SEED));
      return this.#isLessLoaded(second, first, loads) ? second : first;
    }
    const start = this.#lookUp(tier, hash);
    let best = NO_BACKEND;
    for (let round = 0; round < tier.members.length; round++) {
      const index = memberAt(tier, hash, start, round);
      if (!this.#isUsable(index)) continue;
      if (best === NO_BACKEND || this.#isLessLoaded(index, best, loads)) best = index;
    }
    return best;
  }

  /**
   * Compares two backends by their open flows per weight. Of two equally busy backends, the one
   * whose flows have stood still for longer loses, because that backend may hang.
   */
  #isLessLoaded(index: number, other: number, loads: OpenFlows): boolean {
    const weights = this.#weights;
    const load = this.#loadOf(index, loads) * (weights[other] ?? 0);
    const otherLoad = this.#loadOf(other, loads) * (weights[index] ?? 0);
    if (load !== otherLoad || load === 0) return load < otherLoad;
    return ticksBetween(this.#changedAt(other, loads), this.#changedAt(index, loads)) > 0;
  }

  #changedAt(index: number, loads: OpenFlows): number {
    const target = this.#targets[index];
    return target === undefined ? 0 : loads.changedAt(target.scope, target.address);
  }

  #loadOf(index: number, loads: OpenFlows): number {
    const target = this.#targets[index];
    return target === undefined ? 0 : loads.of(target.scope, target.address);
  }

  /** Looks up a flow in a tier's Maglev table until a backend admits it. Returns the position in the tier. */
  #lookUp({ members, table }: Tier, hash: number): number {
    if (members.length === 1) return 0;
    let position = 0;
    for (let lookup = 0; lookup < LOOKUPS_MAX; lookup++) {
      const drawn = lookup === 0 ? hash : rehash(hash, lookup);
      position = table.lookUp(drawn);
      if (admits(drawn, this.#ramps[members[position] ?? 0] ?? 0)) break;
    }
    return position;
  }

  #isUsable(index: number): boolean {
    if ((this.#tried & triedBit(index)) !== 0) return false;
    if (this.#skipsEjected && this.#ramps[index] === 0) return false;
    return this.listens(index, this.#tcpPort);
  }
}

/**
 * Returns the backend of one round of a search. Round 0 is at `start`. Later rounds visit each other
 * backend once from a hash-dependent position, which spreads a dead backend's load.
 */
function memberAt({ members }: Tier, hash: number, start: number, round: number): number {
  const count = members.length;
  const step = round === 0 ? 0 : 1 + (((hash >>> 16) + round - 1) % (count - 1));
  return members[(start + step) % count] ?? 0;
}

/** Returns the tiers of one group that have backends, the preferred tier first. */
function tiersOf(
  backends: readonly BackendTraits[],
  isCanary: boolean,
  tables: readonly MaglevTable[],
): Tier[] {
  return [true, false].flatMap((isPreferred) => {
    const isMember = (backend: BackendTraits): boolean =>
      isEligible(backend) &&
      (backend.canary === true) === isCanary &&
      (backend.preferred === true) === isPreferred;
    const chosen = backends.filter(isMember);
    if (chosen.length === 0) return [];
    const members = Uint16Array.from(backends.flatMap((one, at) => (isMember(one) ? at : [])));
    const table = tables.find((one) => one.isFor(chosen)) ?? new MaglevTable(chosen);
    return [{ members, table }];
  });
}

function isEligible({ state, weight }: BackendTraits): boolean {
  return state === 'active' && weight > 0;
}
