import type { Random } from '../../core/capabilities.ts';
import type { FloatingAssignment } from '../../manager/protocol/floating-protocol.ts';
import { AddressOffers, type Lineup, type Offer, SUBNETS_MAX, TERM_MAX } from './address-offers.ts';
import { type Check, PeerLiveness } from './peer-liveness.ts';

/** Number of ticks without an answer to probes after which an address counts as free. */
const PROBE_TICKS = 4;
/** Number of ticks that each standby gets to take an unclaimed address, before the next one may. */
const TURN_TICKS = 20;
/** Number of ticks after which an isolated holder gives up. */
const ISOLATED_TICKS = 12;
/** Timeout of a handover, in ticks. */
const HANDOVER_TICKS = 8;
/** Ticks of the announcements after a change, and the interval of the later announcements. */
const ANNOUNCE_TICKS: readonly number[] = [1, 2, 4, 8, 16];
const REFRESH_TICKS = 120;
/** Minimum interval between two defenses of an address (RFC 5227 section 2.4: 10 s). */
const DEFEND_TICKS = 40;
/** Maximum number of workers among the witnesses of a roll call. */
const WORKER_WITNESSES_MAX = 7;

/** Reasons to release an address. */
export type ReleaseReason =
  | 'removed'
  | 'no-link'
  | 'handover'
  | 'superseded'
  | 'isolated'
  | 'conflict';

export type ElectionEffect =
  | ({ readonly kind: 'check' } & Check)
  /** Instruction to ask the link whether a host has the address, or to announce the address. */
  | { readonly kind: 'probe' | 'announce'; readonly address: string }
  /** Start of this node's hold. `from` lists the nodes through which connections may still run. */
  | { readonly kind: 'acquired'; readonly address: string; readonly from: readonly string[] }
  /** Report that the nodes in `from` may have served an address during this node's hold. */
  | { readonly kind: 'regained'; readonly address: string; readonly from: readonly string[] }
  | { readonly kind: 'released'; readonly address: string; readonly reason: ReleaseReason }
  /** Report that another host answers for an address that this node holds or would take. */
  | { readonly kind: 'contested'; readonly address: string }
  /** Instruction to publish this node's offer. */
  | { readonly kind: 'offer'; readonly offer: Offer | undefined };

/** Conditions on this host. */
export interface LocalState {
  /** Subnet of each address that this host can serve: the link has carrier and the rules exist. */
  readonly subnets: ReadonlyMap<string, string>;
  /** True if the node hands its addresses over and takes none. */
  readonly isStopping: boolean;
}

/** This node's state for one address. All times are tick numbers. */
interface Seat {
  /** Term of this node's claim. Undefined unless this node holds the address. */
  term?: number | undefined;
  /** Highest term that this node has seen. */
  lastTerm: number;
  /** Other nodes that have claimed the address most recently. */
  lastHolders: readonly string[];
  /** Holder that took the address from this node, and has not answered a check since. */
  yieldedTo?: string | undefined;
  /** Start of the wait for a successor as the holder, or of the probes as a standby. */
  waitingSince?: number | undefined;
  /** Last time at which another host answered for the address. */
  contestedAt: number;
  /** Start of the current series of announcements. */
  announcedAt: number;
  /** Description of the other nodes at `announcedAt`. Empty at the start of a hold. */
  surroundings: string;
  /** True if another node may have served the address since the last announcement. */
  isInDoubt?: boolean;
}

/**
 * State machine that decides which floating addresses this node holds.
 *
 * A holder keeps its address until the holder fails or becomes ineligible. Then the first live
 * standby claims the address. Claims travel by gossip, and need no manager.
 */
export class AddressElection {
  readonly offers: AddressOffers = new AddressOffers();
  readonly liveness: PeerLiveness;
  readonly #self: string;
  /** State by address. The map is BOUNDED by the assigned addresses. */
  readonly #seats = new Map<string, Seat>();
  #local: LocalState = { subnets: new Map(), isStopping: false };
  #now = 0;
  /** Last tick at which this node was not isolated. */
  #connectedAt = 0;
  /** Last published offer, as JSON. */
  #offered: string | undefined;
  #effects: ElectionEffect[] = [];

  constructor(random: Random, self: string) {
    this.#self = self;
    this.liveness = new PeerLiveness(random, self);
  }

  /** Addresses that this node holds. */
  get held(): string[] {
    return [...this.#seats.keys()].filter((address) => this.holds(address));
  }

  holds(address: string): boolean {
    return this.#seats.get(address)?.term !== undefined;
  }

  /** Sets the addresses and the managers of the cluster. Call {@link decide} afterward. */
  assign(addresses: readonly FloatingAssignment[], managers: readonly string[]): void {
    this.offers.assign(addresses);
    const assigned = new Set(this.offers.addresses);
    for (const [address, seat] of this.#seats) {
      if (assigned.has(address)) continue;
      if (seat.term !== undefined) this.#release(address, seat, 'removed');
      this.#seats.delete(address);
    }
    for (const address of assigned) {
      if (this.#seats.has(address)) continue;
      const never = { contestedAt: Number.NEGATIVE_INFINITY, announcedAt: 0, surroundings: '' };
      this.#seats.set(address, { lastTerm: 0, lastHolders: [], ...never });
    }
    const nodes = new Set(addresses.flatMap(({ nodeIds }) => nodeIds));
    const workers = [...nodes].filter((node) => !managers.includes(node)).sort();
    this.liveness.setWitnesses({ managers, workers: workers.slice(0, WORKER_WITNESSES_MAX) });
  }

  /** Sets the conditions on this host. Call {@link decide} afterward. */
  setLocal(local: LocalState): void {
    this.#local = local;
  }

  /** Counts the reachable nodes again after a sign of change, if this node plays a part. */
  recount(): void {
    if (this.offers.addresses.some((address) => this.#isInvolved(address))) {
      this.liveness.callRoll();
    }
  }

  /** Advances the time by one tick. */
  tick(): ElectionEffect[] {
    this.#now += 1;
    this.liveness.advance();
    if (this.liveness.reach !== 'isolated') this.#connectedAt = this.#now;
    this.#decideAll();
    const partners = new Set<string>();
    for (const [address, seat] of this.#seats) {
      if (!this.#isInvolved(address)) continue;
      if (this.liveness.reach === 'isolated') this.liveness.callRoll();
      for (const node of this.#partners(address)) partners.add(node);
      if (seat.term !== undefined) {
        const age = this.#now - seat.announcedAt;
        const isDue = ANNOUNCE_TICKS.includes(age) || age % REFRESH_TICKS === REFRESH_TICKS - 1;
        if (isDue) this.#announce(address, seat);
      } else if (seat.waitingSince !== undefined) {
        this.#effects.push({ kind: 'probe', address });
        this.liveness.callRoll();
      }
    }
    const checks = this.liveness.checks(partners);
    return [...this.#takeEffects(), ...checks.map((one) => ({ kind: 'check' as const, ...one }))];
  }

  /**
   * Notes that this node has not run for a while. Any peer may have stood in, unseen. The announcement
   * waits for that peer's claim, because each needless move of the clients endangers handshakes.
   */
  woke(): void {
    for (const seat of this.#seats.values()) {
      if (seat.term !== undefined) doubt(seat, this.#now + PROBE_TICKS);
    }
  }

  /** Acts on changed assignments, offers or local conditions, without waiting for a tick. */
  decide(): ElectionEffect[] {
    this.#decideAll();
    return this.#takeEffects();
  }

  /** Notes that another host on the link has announced an address, or has answered a probe. */
  contested(address: string): ElectionEffect[] {
    const seat = this.#seats.get(address);
    if (seat === undefined) return [];
    const isNew = this.#now - seat.contestedAt >= DEFEND_TICKS;
    const strongest = this.offers.lineup(address).claims[0]?.node;
    if (seat.term === undefined) {
      if (seat.waitingSince === undefined) return [];
      seat.contestedAt = this.#now;
    } else if (seat.waitingSince !== undefined) this.#release(address, seat, 'handover');
    else if (this.liveness.reach !== 'managers') this.#release(address, seat, 'conflict');
    else if (strongest !== this.#self) {
      // The link shows that the rival lives, even if no check gets through.
      seat.yieldedTo = strongest;
      this.#release(address, seat, 'superseded');
    } else if (isNew) {
      seat.contestedAt = this.#now;
      // The delay lets gossip deliver the claim of a rightful successor.
      doubt(seat, this.#now + PROBE_TICKS);
    }
    const isUnexplained = this.#rivals(address).length === 0 && seat.contestedAt === this.#now;
    // The announcement of a standby that precedes this node can arrive before its claim.
    const isFirst = this.#partners(address).every((node) => this.liveness.hasFailed(node));
    const mayReport = isFirst || seat.term !== undefined;
    if (isNew && isUnexplained && mayReport) this.#effects.push({ kind: 'contested', address });
    return this.decide();
  }

  #decideAll(): void {
    this.#publish();
    for (const [address, seat] of this.#seats) {
      const lineup = this.offers.lineup(address);
      const rivals = this.#rivals(address);
      seat.lastTerm = Math.max(seat.lastTerm, ...lineup.claims.map(({ term }) => term));
      if (rivals.length > 0) seat.lastHolders = rivals;
      // The offer of a subnet also covers a new address, for which this host cannot probe yet.
      const isReady = this.#local.subnets.has(address) && lineup.standbys.includes(this.#self);
      if (seat.term !== undefined) this.#decideAsHolder(address, seat, lineup);
      else if (isReady) this.#decideAsStandby(address, seat, lineup);
      else seat.waitingSince = undefined;
    }
    this.#publish();
  }

  #decideAsHolder(address: string, seat: Seat, { claims, standbys }: Lineup): void {
    const { liveness } = this;
    const isEligible = claims.some((one) => one.node === this.#self && one.isEligible);
    seat.waitingSince = isEligible ? undefined : (seat.waitingSince ?? this.#now);
    // Gossip keeps the claim of a failed node for some seconds.
    const winner = claims.find(({ node }) => liveness.isReachable(node))?.node;
    const isOverdue = this.#now - (seat.waitingSince ?? this.#now) >= HANDOVER_TICKS;
    const hasNoSuccessor = standbys.length === 0 && claims.length === 1;
    if (!this.#local.subnets.has(address)) this.#release(address, seat, 'no-link');
    else if (!isEligible && (winner !== this.#self || isOverdue || hasNoSuccessor)) {
      this.#release(address, seat, 'handover');
    } else if (winner !== this.#self) this.#release(address, seat, 'superseded');
    else if (this.#now - this.#connectedAt >= ISOLATED_TICKS) {
      this.#release(address, seat, 'isolated');
    } else if (isEligible) {
      // A node that returns, or that gives up its claim, may have announced the address meanwhile.
      const live = this.#partners(address).filter((node) => !liveness.hasFailed(node));
      const surroundings = JSON.stringify([this.#rivals(address), live]);
      if (seat.surroundings !== '' && surroundings !== seat.surroundings) doubt(seat, this.#now);
      seat.surroundings = surroundings;
    }
  }

  #decideAsStandby(address: string, seat: Seat, { claims, standbys }: Lineup): void {
    const { liveness } = this;
    const holders = claims.filter((one) => one.isEligible).map(({ node }) => node);
    if (!holders.some((node) => node === seat.yieldedTo && !liveness.isReachable(node))) {
      seat.yieldedTo = undefined;
    }
    if (holders.some((node) => !liveness.isLate(node))) {
      seat.waitingSince = undefined;
      return;
    }
    // Probes during isolation prove nothing, so the count starts again when the partition heals.
    if (liveness.reach === 'isolated') seat.waitingSince = undefined;
    seat.waitingSince ??= this.#now;
    const quietTicks = this.#now - Math.max(seat.waitingSince - 1, seat.contestedAt);
    const ahead = [...holders, ...standbys.slice(0, standbys.indexOf(this.#self))];
    // A live standby may never act, for example if it has lost its session before the assignment.
    const isOverdue = holders.length === 0 && quietTicks >= ahead.length * TURN_TICKS;
    const isNext = isOverdue || ahead.every((node) => liveness.hasFailed(node));
    if (liveness.reach === 'isolated' || !isNext) return;
    const hasManagers = liveness.reach === 'managers';
    // The side with the managers overrules a holder that is cut off but still answers on the link.
    const mayOverrule = hasManagers && seat.yieldedTo === undefined;
    const isEntitled = claims.length > 0 && (mayOverrule || holders.length === 0);
    if (!isEntitled && quietTicks < PROBE_TICKS) return;
    // A claim without managers gets the lowest term, and so loses when a partition heals.
    seat.term = hasManagers ? Math.min(seat.lastTerm + 1, TERM_MAX) : 0;
    seat.waitingSince = undefined;
    seat.contestedAt = Number.NEGATIVE_INFINITY;
    seat.announcedAt = this.#now;
    seat.surroundings = '';
    seat.isInDoubt = false;
    this.#effects.push(
      { kind: 'announce', address },
      { kind: 'acquired', address, from: seat.lastHolders },
    );
  }

  /** Announces a held address. Clients that return from another node need their connections back. */
  #announce(address: string, seat: Seat): void {
    this.#effects.push({ kind: 'announce', address });
    if (!seat.isInDoubt) return;
    seat.isInDoubt = false;
    // The claim of the first standby may have come and gone while this node heard nothing.
    const { standbys } = this.offers.lineup(address);
    const next = standbys.find((node) => node !== this.#self) ?? [];
    const from = [...new Set(seat.lastHolders.concat(next))];
    this.#effects.push({ kind: 'regained', address, from });
  }

  #release(address: string, seat: Seat, reason: ReleaseReason): void {
    seat.term = undefined;
    seat.waitingSince = undefined;
    this.#effects.push({ kind: 'released', address, reason });
  }

  #isInvolved(address: string): boolean {
    return this.holds(address) || this.offers.lineup(address).standbys.includes(this.#self);
  }

  #rivals(address: string): string[] {
    const { claims } = this.offers.lineup(address);
    return claims.map(({ node }) => node).filter((node) => node !== this.#self);
  }

  /** Lists the nodes to watch: all claimants, and the standbys that precede this node. */
  #partners(address: string): string[] {
    const { standbys } = this.offers.lineup(address);
    const place = standbys.indexOf(this.#self);
    return [...this.#rivals(address), ...(place < 0 ? standbys : standbys.slice(0, place))];
  }

  #publish(): void {
    const { subnets, isStopping } = this.#local;
    const seats = [...this.#seats];
    const isInUse = ({ term, waitingSince, contestedAt }: Seat): boolean =>
      term === undefined && waitingSince !== undefined && this.#now - contestedAt < PROBE_TICKS;
    const offer: Offer = {
      subnets: isStopping ? [] : [...new Set(subnets.values())].sort().slice(0, SUBNETS_MAX),
      claims: Object.fromEntries(
        seats.flatMap(([address, { term }]) => (term === undefined ? [] : [[address, term]])),
      ),
      inUse: seats.filter(([, seat]) => isInUse(seat)).map(([address]) => address),
    };
    const isEmpty = offer.subnets.length + Object.keys(offer.claims).length === 0;
    const published = isEmpty ? undefined : offer;
    const text = JSON.stringify(published);
    if (text === this.#offered) return;
    this.#offered = text;
    this.offers.set(this.#self, published);
    this.#effects.push({ kind: 'offer', offer: published });
  }

  #takeEffects(): ElectionEffect[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }
}

/** Starts a new series of announcements at the tick `at`, with a repair of the connections. */
function doubt(seat: Seat, at: number): void {
  seat.announcedAt = Math.max(seat.announcedAt, at);
  seat.isInDoubt = true;
}
