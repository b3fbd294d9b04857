import type { Random } from '../../../core/capabilities.ts';
import type { FloatingAssignment } from '../../../protocol/floating-protocol.ts';
import { AddressOffers, LINKS_MAX, type Lineup, type Offer, TERM_MAX } from './address-offers.ts';
import type { Place } from './address-places.ts';
import { type Frame, FrameSchedule } from './frame-schedule.ts';
import { type LinkQuery, LinkWatch } from './link-watch.ts';
import { type Check, PeerLiveness, TICK_MS } from './peer-liveness.ts';

/** Time for which a new holder waits for the backends' nodes, like connections to a silent node. */
export const RECOVERY_MS = 60_000;
/** Minimum number of ticks in which no other host may present an address that counts as free. */
const QUIET_TICKS = 4;
/** Number of ticks that each standby gets to take an unclaimed address, before the next one may. */
const TURN_TICKS = 20;
/** Number of ticks in which a standby checks a holder that gossip has declared dead. */
const SILENT_TICKS = 20;
/** Number of ticks after which an isolated holder gives up. */
const ISOLATED_TICKS = 12;
/** Timeout of a handover, in ticks. */
const HANDOVER_TICKS = 8;
/** Interval between the announcements of a holder without managers, which may have an unseen rival. */
const REFRESH_TICKS = 120;
/** Minimum interval between two defenses against an unknown host (RFC 5227 section 2.4: 10 s). */
const DEFEND_TICKS = 40;
/** Number of ticks within which a holder has recovered the connections of its predecessors. */
const RECOVERY_TICKS = RECOVERY_MS / TICK_MS;
/** Maximum number of nodes to suspect of an unseen hold. A holder is one of the first live nodes. */
const SUSPECTS_MAX = 8;
/** Maximum number of workers among the witnesses of a reachability check. */
const WORKER_WITNESSES_MAX = 7;

export type ReleaseReason =
  'removed' | 'no-link' | 'handover' | 'superseded' | 'isolated' | 'conflict';

export type ElectionEffect =
  | ({ readonly kind: 'check' } & Check)
  | ({ readonly kind: 'query' } & LinkQuery)
  | Frame
  /** Start of this node's hold. Connections may still run through `from` and `suspects`. */
  | {
      readonly kind: 'acquired';
      readonly address: string;
      readonly from: readonly string[];
      readonly suspects: readonly string[];
    }
  /** Report that the nodes in `from` may have served an address during this node's hold. */
  | { readonly kind: 'regained'; readonly address: string; readonly from: readonly string[] }
  | { readonly kind: 'released'; readonly address: string; readonly reason: ReleaseReason }
  /** Report that another host answers for an address that this node holds or would take. */
  | { readonly kind: 'contested'; readonly address: string }
  /** Instruction to publish this node's offer. */
  | { readonly kind: 'offer'; readonly offer: Offer | undefined };

export interface LocalState {
  /** Place of each address that this host can serve: the link has carrier and the rules exist. */
  readonly places: ReadonlyMap<string, Place>;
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
  /** Last time at which another node claimed the address. */
  claimedAt: number;
  /** True if the last claim has ended only because gossip has declared its node dead. */
  isSilent?: boolean;
  /** Time since which this node has seen the last holders, and no others, without a gap. */
  steadySince: number;
  /** Holder that took the address from this node, and has not answered a check since. */
  yieldedTo?: string | undefined;
  /** Start of the wait for a successor as the holder, or of the probes as a standby. */
  waitingSince?: number | undefined;
  /** Last time at which another host answered for the address. */
  contestedAt: number;
  announcedAt: number;
  /** Description of the other nodes at the last decision. Empty at the start of a hold or wait. */
  surroundings: string;
  /** True if another node may have served the address since the last announcement. */
  isInDoubt?: boolean;
}

/**
 * State machine that decides which floating addresses this node holds. A holder keeps one until it
 * fails or becomes ineligible. Then the first live standby claims it, by gossip alone.
 */
export class AddressElection {
  readonly offers: AddressOffers = new AddressOffers();
  readonly liveness: PeerLiveness;
  readonly #links: LinkWatch;
  readonly #frames = new FrameSchedule();
  readonly #self: string;
  readonly #isBehindNat: boolean;
  /** State by address. The map is BOUNDED by the assigned addresses. */
  readonly #seats = new Map<string, Seat>();
  #local: LocalState = { places: new Map(), isStopping: false };
  #now = 0;
  /** Last tick at which this node was not isolated. */
  #connectedAt = 0;
  /** Last published offer, as JSON. */
  #offered: string | undefined;
  #effects: ElectionEffect[] = [];

  constructor(random: Random, self: string, isBehindNat = false) {
    this.#self = self;
    this.#isBehindNat = isBehindNat;
    this.liveness = new PeerLiveness(random, self);
    this.#links = new LinkWatch(random);
  }

  get held(): string[] {
    return [...this.#seats.keys()].filter((address) => this.holds(address));
  }

  holds(address: string): boolean {
    return this.#seats.get(address)?.term !== undefined;
  }

  /** Checks whether this host's link to an address has carrier, but passes nothing. */
  isLinkDead(address: string): boolean {
    return this.#links.isDead(this.#linkOf(address));
  }

  /** Sets the addresses and the managers of the cluster. Call {@link decide} afterward. */
  assign(addresses: readonly FloatingAssignment[], managers: readonly string[]): void {
    this.offers.assign(addresses);
    const assigned = new Set(this.offers.addresses);
    for (const [address, seat] of this.#seats) {
      if (assigned.has(address)) continue;
      if (seat.term !== undefined) this.#release(address, seat, 'removed');
      this.#frames.cancel(address);
      this.#seats.delete(address);
    }
    for (const address of assigned) {
      if (this.#seats.has(address)) continue;
      const never = { contestedAt: Number.NEGATIVE_INFINITY, claimedAt: Number.NEGATIVE_INFINITY };
      this.#seats.set(address, {
        lastTerm: 0,
        lastHolders: [],
        steadySince: this.#now,
        announcedAt: 0,
        surroundings: '',
        ...never,
      });
    }
    this.#watchLinks();
    const nodes = new Set(addresses.flatMap(({ nodeIds }) => nodeIds));
    const workers = [...nodes].filter((node) => !managers.includes(node)).sort();
    this.liveness.setWitnesses({ managers, workers: workers.slice(0, WORKER_WITNESSES_MAX) });
  }

  /** Sets the conditions on this host. Call {@link decide} afterward. */
  setLocal(local: LocalState): void {
    for (const address of this.held) {
      const [before, now] = [this.#local, local].map(({ places }) => places.get(address));
      if (before?.index !== now?.index || before?.mac !== now?.mac) this.#frames.announce(address);
    }
    this.#local = local;
    this.#watchLinks();
  }

  #watchLinks(): void {
    const own = [...this.#local.places].filter(([address]) => this.#isAtThisSite(address));
    this.#links.follow(new Map(own.map(([address, { link }]) => [link, address])));
  }

  /** Behind NAT, the subnet proves nothing: another site may use the same one on its own link. */
  #isAtThisSite(address: string): boolean {
    return !this.#isBehindNat || this.offers.allows(this.#self, address);
  }

  /** Returns what this node hears on the link of an address, as the answer to a peer's query. */
  linkScore(address: string): number {
    return this.#isAtThisSite(address) ? this.#links.score(this.#linkOf(address)) : 0;
  }

  /** Takes a peer's answer to a query. Returns the address on whose link to request an echo. */
  reported(nonce: Uint8Array, score: number): string | undefined {
    return this.#links.reported(nonce, score);
  }

  /** Takes an echo from a link. Clients may have missed announcements during an outage. */
  echoed(nonce: Uint8Array): void {
    const link = this.#links.echoed(nonce);
    if (link === undefined) return;
    for (const [address, seat] of this.#seats) {
      if (seat.term !== undefined && this.#linkOf(address) === link) this.#doubt(address, seat);
    }
  }

  /** Notes that a client has asked the whole link for an address. */
  searched(address: string): void {
    this.#links.asked(this.#linkOf(address));
  }

  /** Notes that a node's offer has ended only because gossip has declared the node dead. */
  silenced(node: string): void {
    for (const seat of this.#seats.values()) {
      if (seat.lastHolders.includes(node)) seat.isSilent = true;
    }
  }

  /** Counts the reachable nodes again after a sign of change, if this node plays a part. */
  recount(): void {
    if (this.offers.addresses.some((address) => this.#isInvolved(address))) {
      this.liveness.checkReach();
    }
  }

  /** Advances the time by one tick. */
  tick(): ElectionEffect[] {
    this.#now += 1;
    this.liveness.advance();
    this.#frames.advance();
    if (this.liveness.reach !== 'isolated') this.#connectedAt = this.#now;
    const queries = this.#links.tick((address) =>
      this.offers.nodesOnLink(address).filter((node) => node !== this.#self),
    );
    for (const query of queries) this.#effects.push({ kind: 'query', ...query });
    this.#decideAll();
    const partners = new Set<string>();
    for (const [address, seat] of this.#seats) {
      if (!this.#isInvolved(address)) continue;
      if (this.liveness.reach === 'isolated') this.liveness.checkReach();
      for (const node of this.#partners(address, seat)) partners.add(node);
      // A successor's announcement can arrive before its claim, and before the assignment.
      if (seat.term !== undefined && this.#now - seat.contestedAt === QUIET_TICKS + 1) {
        this.#reportUnlessClaimed(address);
      }
      if (seat.term === undefined) {
        if (seat.waitingSince !== undefined) this.liveness.checkReach();
      } else if (this.liveness.reach !== 'managers') {
        if (this.#now - seat.announcedAt >= REFRESH_TICKS) this.#frames.announce(address);
      }
    }
    for (const frame of this.#frames.take((address) => this.#local.places.get(address)?.device)) {
      this.#send(frame);
    }
    const checks = this.liveness.checks(partners);
    return [...this.#takeEffects(), ...checks.map((one) => ({ kind: 'check' as const, ...one }))];
  }

  /**
   * Notes that this node has not run for a while, so any peer may have stood in, unseen. The
   * announcement waits for that peer's claim, because each needless move endangers handshakes.
   */
  woke(): void {
    for (const [address, seat] of this.#seats) {
      if (seat.term !== undefined) this.#doubt(address, seat, QUIET_TICKS + 1);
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
      this.#frames.conflict(address);
      // The announcement of a standby that precedes this node can arrive before its claim.
      const isFirst = this.#partners(address, seat).every((node) => this.liveness.hasFailed(node));
      if (isNew && isFirst) this.#reportUnlessClaimed(address);
    } else if (seat.waitingSince !== undefined) this.#release(address, seat, 'handover');
    else if (this.liveness.reach !== 'managers') this.#release(address, seat, 'conflict');
    else if (strongest !== this.#self) {
      // The link shows that the rival lives, even if no check gets through.
      seat.yieldedTo = strongest;
      this.#release(address, seat, 'superseded');
    } else if (isNew) {
      seat.contestedAt = this.#now;
      // The delay lets gossip deliver the claim of a rightful successor.
      this.#doubt(address, seat, QUIET_TICKS + 1);
    } else if (this.#now - seat.claimedAt < DEFEND_TICKS) {
      // Clients follow the last announcement, and a predecessor that was cut off soon gives up.
      this.#doubt(address, seat);
    }
    return this.decide();
  }

  #reportUnlessClaimed(address: string): void {
    if (this.#rivals(address).length === 0) this.#effects.push({ kind: 'contested', address });
  }

  #decideAll(): void {
    this.#publish();
    for (const [address, seat] of this.#seats) {
      const lineup = this.offers.lineup(address);
      const rivals = this.#rivals(address);
      seat.lastTerm = Math.max(seat.lastTerm, ...lineup.claims.map(({ term }) => term));
      const isNew = rivals.length > 0 && rivals.join() !== seat.lastHolders.join();
      if (isNew || this.#now - seat.claimedAt >= QUIET_TICKS) seat.steadySince = this.#now;
      if (rivals.length > 0) {
        Object.assign(seat, { lastHolders: rivals, claimedAt: this.#now, isSilent: false });
      }
      // The offer of a subnet also covers a new address, for which this host cannot probe yet.
      const isReady = this.#local.places.has(address) && lineup.standbys.includes(this.#self);
      if (seat.term !== undefined) this.#decideAsHolder(address, seat, lineup);
      else if (isReady) this.#decideAsStandby(address, seat, lineup);
      else this.#stopWaiting(address, seat);
    }
    this.#publish();
  }

  #decideAsHolder(address: string, seat: Seat, { claims, standbys }: Lineup): void {
    const { liveness } = this;
    const hasNoSuccessor = standbys.length === 0 && claims.length === 1;
    // The verdict on a link is a guess, so it may move an address but not leave it without a holder.
    const isLastResort =
      hasNoSuccessor && !this.#local.isStopping && this.offers.allows(this.#self, address);
    const isEligible =
      isLastResort || claims.some((one) => one.node === this.#self && one.isEligible);
    seat.waitingSince = isEligible ? undefined : (seat.waitingSince ?? this.#now);
    // Gossip keeps the claim of a failed node for some seconds.
    const winner = claims.find(({ node }) => liveness.isReachable(node))?.node;
    const isOverdue = this.#now - (seat.waitingSince ?? this.#now) >= HANDOVER_TICKS;
    if (!this.#local.places.has(address)) this.#release(address, seat, 'no-link');
    else if (!isEligible && (winner !== this.#self || isOverdue || hasNoSuccessor)) {
      this.#release(address, seat, 'handover');
    } else if (winner !== this.#self) this.#release(address, seat, 'superseded');
    else if (this.#now - this.#connectedAt >= ISOLATED_TICKS) {
      this.#release(address, seat, 'isolated');
    } else if (isEligible) {
      // A node that returns, or that gives up its claim, may have announced the address meanwhile.
      const live = this.#partners(address, seat).filter((node) => !liveness.hasFailed(node));
      const surroundings = JSON.stringify([
        this.#rivals(address).filter((node) => live.includes(node)),
        live,
      ]);
      if (seat.surroundings !== '' && surroundings !== seat.surroundings)
        this.#doubt(address, seat);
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
      this.#stopWaiting(address, seat);
      return;
    }
    // Probes during isolation prove nothing, so the count starts again when the partition heals.
    if (liveness.reach === 'isolated') this.#stopWaiting(address, seat);
    // The host that has answered the probes may be a holder that is gone now.
    if (seat.surroundings !== holders.join()) this.#frames.cancel(address);
    seat.surroundings = holders.join();
    seat.waitingSince ??= this.#now;
    const quietTicks = this.#now - Math.max(seat.waitingSince - 1, seat.contestedAt);
    const ahead = [...holders, ...standbys.slice(0, standbys.indexOf(this.#self))];
    // A live standby may never act, for example if it has lost its session before the assignment.
    const isOverdue = holders.length === 0 && quietTicks >= ahead.length * TURN_TICKS;
    const isNext = isOverdue || ahead.every((node) => liveness.hasFailed(node));
    const isAlmostNext = isOverdue || ahead.every((node) => liveness.isLate(node));
    if (liveness.reach === 'isolated' || !isAlmostNext) return;
    const hasManagers = liveness.reach === 'managers';
    // The side with the managers overrules a holder that is cut off but still answers on the link.
    const mayOverrule = hasManagers && seat.yieldedTo === undefined;
    const isEntitled =
      claims.length > 0
        ? mayOverrule || holders.length === 0
        : mayOverrule && this.#isBequeathed(seat, standbys);
    // A second probe covers the loss of the first. It would delay a failover.
    const probes = holders.length > 0 && !this.#frames.isInUse(address) ? 1 : 2;
    const isFree = isEntitled || (this.#frames.probe(address, probes) && quietTicks >= QUIET_TICKS);
    if (!isNext || !isFree) return;
    // A claim without managers gets the lowest term, and so loses when a partition heals.
    seat.term = hasManagers ? Math.min(seat.lastTerm + 1, TERM_MAX) : 0;
    seat.waitingSince = undefined;
    seat.contestedAt = Number.NEGATIVE_INFINITY;
    seat.surroundings = '';
    seat.isInDoubt = false;
    const { device = '' } = this.#local.places.get(address) ?? {};
    if (seat.lastHolders.length > 0) this.#send(this.#frames.announceMove(address, device));
    else this.#frames.announce(address);
    const suspects = this.#suspects(address, seat);
    this.#effects.push({ kind: 'acquired', address, from: seat.lastHolders, suspects });
  }

  /** Checks whether the holder has just lost its link or failed, and so leaves no other host behind. */
  #isBequeathed(seat: Seat, standbys: readonly string[]): boolean {
    const silent = this.#silentHolders(seat);
    if (silent.length > 0) return silent.every((node) => this.liveness.hasFailed(node));
    const isRecent = this.#now - seat.claimedAt < QUIET_TICKS;
    return isRecent && !seat.lastHolders.some((node) => standbys.includes(node));
  }

  /**
   * Lists the holders that gossip has just declared dead. They may live: a node that was cut off
   * spreads such deaths when it returns.
   */
  #silentHolders({ term, isSilent, claimedAt, lastHolders }: Seat): readonly string[] {
    return term === undefined && isSilent && this.#now - claimedAt < SILENT_TICKS
      ? lastHolders
      : [];
  }

  /**
   * Lists further nodes that may have held an address. This node may have missed a hold during its
   * restart or isolation, and a short hold may have left connections with the holder before.
   */
  #suspects(address: string, { steadySince, lastHolders }: Seat): string[] {
    if (this.#now - steadySince >= RECOVERY_TICKS) return [];
    const isOther = (node: string): boolean => node !== this.#self && !lastHolders.includes(node);
    return this.offers.ranked(address).filter(isOther).slice(0, SUSPECTS_MAX);
  }

  /** Announces a held address again after `delayTicks`, with a repair of the connections. */
  #doubt(address: string, seat: Seat, delayTicks = 0): void {
    this.#frames.announce(address, delayTicks);
    seat.isInDoubt = true;
  }

  /** Sends a frame. Clients that an announcement brings back need their connections back. */
  #send(frame: Frame): void {
    const { address } = frame;
    const seat = this.#seats.get(address);
    this.#effects.push(frame);
    if (seat === undefined || frame.kind === 'probe') return;
    seat.announcedAt = this.#now;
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
    this.#stopWaiting(address, seat);
    this.#effects.push({ kind: 'released', address, reason });
  }

  #stopWaiting(address: string, seat: Seat): void {
    seat.waitingSince = undefined;
    this.#frames.cancel(address);
  }

  #linkOf(address: string): string {
    return this.#local.places.get(address)?.link ?? '';
  }

  #isInvolved(address: string): boolean {
    return this.holds(address) || this.offers.lineup(address).standbys.includes(this.#self);
  }

  #rivals(address: string): string[] {
    const { claims } = this.offers.lineup(address);
    return claims.map(({ node }) => node).filter((node) => node !== this.#self);
  }

  /** Lists the nodes to watch: claimants, silent holders, and the standbys before this node. */
  #partners(address: string, seat: Seat): string[] {
    const { standbys } = this.offers.lineup(address);
    const place = standbys.indexOf(this.#self);
    const ahead = place < 0 ? standbys : standbys.slice(0, place);
    return [...this.#rivals(address), ...this.#silentHolders(seat), ...ahead];
  }

  #publish(): void {
    const { places, isStopping } = this.#local;
    const seats = [...this.#seats];
    const links = [...new Set([...places.values()].map(({ link }) => link))]
      .filter((link) => !isStopping && !this.#links.isDead(link))
      .sort()
      .slice(0, LINKS_MAX);
    const devices = links.filter((link) => !link.includes('/'));
    const offer: Offer = {
      subnets: links.filter((link) => link.includes('/')),
      ...(devices.length > 0 && { devices }),
      claims: Object.fromEntries(
        seats.flatMap(([address, { term }]) => (term === undefined ? [] : [[address, term]])),
      ),
      inUse: [...this.#seats.keys()].filter((address) => this.#frames.isInUse(address)),
    };
    const isEmpty = links.length + Object.keys(offer.claims).length === 0;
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
