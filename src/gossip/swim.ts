import type { Random } from '../core/capabilities.ts';
import type { RoundTripOf } from '../core/distance.ts';
import { Awareness } from './awareness.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import { type GossipTuning, scaledPushPullMs } from './config.ts';
import type { Outbox, PushPullEffect } from './effects.ts';
import { isLive, type Member, type MemberView, newMember, viewMember } from './member.ts';
import { MemberTable } from './member-table.ts';
import { Membership } from './membership.ts';
import { encodeMessage, type MemberUpdate, type Message } from './messages.ts';
import { type BroadcastSource, PacketSender } from './packet-sender.ts';
import { type PeerAddress, samePeer } from './peer-address.ts';
import { Periodic } from './periodic.ts';
import { type ProbeAction, Prober } from './prober.ts';
import { versionConflict } from './protocol-versions.ts';
import type { PushPullNode } from './push-pull.ts';
import { Reconnector } from './reconnector.ts';
import type { Wire } from './wire.ts';

/** Divisor of the gossip interval while a new broadcast is waiting. Specific to weft. */
const EARLY_GOSSIP_FACTOR = 4;

export interface SelfConfig extends PeerAddress {
  readonly name: string;
  readonly meta: Uint8Array;
  readonly versions: Uint8Array;
}

export interface SwimParts {
  readonly tuning: GossipTuning;
  readonly random: Random;
  readonly outbox: Outbox;
  readonly wire: Wire;
  readonly roundTripOf: RoundTripOf;
  /** Serf and endpoint broadcasts, which fill the space that membership broadcasts leave. */
  readonly queues: readonly BroadcastSource[];
  /** Encodes this node's member list and application state for a memberlist push/pull. */
  readonly encodeState: (join: boolean) => Uint8Array;
  /** See {@link Sharing}. */
  readonly share?: ((member: Member) => Member) | undefined;
}

/**
 * Membership state machine: SWIM with suspicion, round-robin probes and memberlist's push/pull. The
 * caller supplies the current time, and outgoing packets and events are queued in the outbox.
 */
export class Swim {
  /** Public, so that the endpoint table protocol can send messages to individual nodes. */
  readonly sender: PacketSender;
  readonly #parts: SwimParts;
  readonly #self: SelfConfig;
  readonly #table: MemberTable;
  readonly #queue: BroadcastQueue;
  readonly #awareness: Awareness;
  readonly #membership: Membership;
  readonly #prober: Prober;
  readonly #reconnector: Reconnector;
  readonly #probeTurn: Periodic;
  readonly #gossipTurn: Periodic;
  #pushPullTurn: Periodic;
  /** Deadline for broadcasting the leave, while one is in progress. */
  #leaveDeadlineMs: number | undefined;

  constructor(parts: SwimParts, self: SelfConfig, nowMs: number) {
    const { tuning, random, roundTripOf } = parts;
    this.#parts = parts;
    this.#self = self;
    this.#table = new MemberTable(random);
    this.#queue = new BroadcastQueue(tuning.queueMax);
    this.#awareness = new Awareness(tuning.awarenessMaxMultiplier);
    const { outbox, wire } = parts;
    const shared = { tuning, table: this.#table, awareness: this.#awareness, outbox };
    const memberUpdates = { queue: this.#queue, weftOnly: false };
    this.sender = new PacketSender({ ...shared, wire, queues: [memberUpdates, ...parts.queues] });
    const sendDirect = (to: PeerAddress, update: MemberUpdate): void =>
      this.sender.send(to, '', [update]);
    const { share } = parts;
    this.#membership = new Membership(
      { ...shared, queue: this.#queue, sendDirect, share },
      newMember({ ...self, node: self.name, incarnation: 1 }),
    );
    const firstSequence = Math.floor(random.next() * 0x1_0000_0000);
    this.#prober = new Prober({ ...shared, self, firstSequence, roundTripOf });
    // Random offsets keep the timers of nodes that start together from firing together.
    const turn = (intervalMs: number): Periodic => new Periodic(nowMs + random.next() * intervalMs);
    this.#probeTurn = turn(tuning.probeIntervalMs);
    this.#gossipTurn = turn(tuning.gossipIntervalMs);
    this.#pushPullTurn = turn(tuning.pushPullIntervalMs);
    const failed = () => this.#membership.failed();
    this.#reconnector = new Reconnector({ ...shared, random, failed }, nowMs);
  }

  /** Lifeguard's local health score, where 0 means healthy. See {@link Awareness}. */
  get localHealth(): number {
    return this.#awareness.score;
  }

  get leaving(): boolean {
    return this.#membership.leaving;
  }

  get nextProbeMs(): number {
    return this.#probeTurn.nextMs;
  }

  get lossAtMs(): number {
    return this.#prober.lossAtMs;
  }

  get hasMemberBroadcasts(): boolean {
    return this.#queue.size > 0;
  }

  /** True while no ping, suspicion, leave or sendable broadcast needs the gossip timer. */
  get isAtRest(): boolean {
    const timeoutMs = Math.min(this.#prober.nextDeadlineMs(), this.#membership.nextDeadlineMs());
    if (Number.isFinite(timeoutMs) || this.#leaveDeadlineMs !== undefined) return false;
    return this.#table.size <= 1 || !this.#hasBroadcasts();
  }

  /** Returns the public fields of {@link allMembers}. This node comes first. */
  members(): MemberView[] {
    const { self } = this.#membership;
    return [self, ...this.allMembers().filter((member) => member !== self)].map(viewMember);
  }

  /** Returns all members, even failed ones that are remembered only for reconnects. */
  allMembers(): readonly Member[] {
    return [...this.#table.values(), ...this.#membership.failed()];
  }

  /** Finds a member, even a failed one that is remembered only for reconnects. */
  find(name: string): Member | undefined {
    return this.#membership.find(name);
  }

  declareLeft(name: string): void {
    this.#membership.declareLeft(name);
  }

  ban(names: readonly string[]): void {
    this.#membership.ban(names);
  }

  /** Checks for the address of a banned member, unless a live member has taken it over. */
  isBanned(from: PeerAddress): boolean {
    return this.#membership.hasBannedAt(from.address) && !this.isPeer(from);
  }

  /** Counts the alive members, without suspects, and all members in the table. */
  memberCounts(): { readonly alive: number; readonly known: number } {
    let suspects = 0;
    for (const { state } of this.#table.troubled()) if (state === 'suspect') suspects++;
    return { alive: this.#table.liveCount - suspects, known: this.#table.size };
  }

  stateToPush(): Iterable<Member> {
    return this.#table.values();
  }

  /** Updates the seeds, and starts push/pulls with some new ones that are not live members. */
  join(seeds: readonly PeerAddress[], nowMs: number): void {
    const others = seeds.filter((seed) => !samePeer(seed, this.#self));
    for (const seed of this.#reconnector.list(others, nowMs)) this.exchange(seed, 'join');
  }

  /** Remembers further seeds, and starts a push/pull with each that is not a live member. */
  seek(seeds: readonly PeerAddress[]): void {
    const others = seeds.filter((seed) => !samePeer(seed, this.#self));
    for (const seed of this.#reconnector.add(others)) this.exchange(seed, 'join');
  }

  /** Broadcasts the leave. A 'leaveFinished' event follows when that completes or times out. */
  leave(nowMs: number): void {
    if (this.#membership.leaving) return;
    this.#membership.leave(nowMs);
    this.#leaveDeadlineMs = nowMs + this.#parts.tuning.leaveTimeoutMs;
    this.#finishLeave(nowMs);
  }

  receive(message: Exclude<Message, { kind: 'user' }>, from: PeerAddress, nowMs: number): void {
    switch (message.kind) {
      case 'ping': {
        if (message.node !== '' && message.node !== this.#self.name) {
          this.#parts.outbox.count('ping_for_another');
          return;
        }
        const { source, sequence } = message;
        this.sender.send(source ?? from, source?.node ?? '', [{ kind: 'ack', sequence }]);
        return;
      }
      case 'indirectPing': {
        const actions = this.#prober.relay(message, from, nowMs);
        if (actions === undefined) this.#parts.outbox.count('relays_full');
        else this.#perform(actions, nowMs);
        return;
      }
      case 'ack':
        this.#perform(this.#prober.ack(message), nowMs);
        return;
      case 'nack':
        this.#prober.nack(message);
        return;
      default:
        this.#changing(nowMs, () => this.#membership.apply(message, nowMs, from));
    }
  }

  /** Loads gossip members from a snapshot, without reporting events or sending broadcasts. */
  restore(members: Iterable<Member>, nowMs: number): void {
    for (const member of members) if (member.name !== this.#self.name) this.#table.put(member);
    this.#restored(nowMs);
  }

  /** Copies the member table of another SWIM instance. That table must include this node. */
  adopt(other: Swim, nowMs: number): void {
    this.#table.adopt(other.#table);
    this.#restored(nowMs);
  }

  /** Clears the broadcast queue, and reschedules push/pull for the new cluster size. */
  #restored(nowMs: number): void {
    this.#queue.clear();
    this.#pushPullTurn = new Periodic(nowMs + this.#parts.random.next() * this.#pushPullMs());
  }

  #pushPullMs(): number {
    return scaledPushPullMs(this.#parts.tuning.pushPullIntervalMs, this.#table.size);
  }

  /** Gossips ahead of the regular interval. Call when a broadcast enters an empty queue. */
  hasten(nowMs: number): void {
    this.#gossipTurn.hasten(nowMs, this.#parts.tuning.gossipIntervalMs / EARLY_GOSSIP_FACTOR);
  }

  sendMemberState(to: PeerAddress, node: string): void {
    const update = this.#membership.updateOf(node);
    if (update !== undefined) this.sender.send(to, '', [update]);
  }

  /** Checks whether a live member has this address. Ignores the port, which NAT may change. */
  isPeer({ address }: PeerAddress): boolean {
    for (const member of this.#table.values()) {
      if (member.address === address && isLive(member)) return true;
    }
    return false;
  }

  /**
   * Checks whether the members in a push/pull and the known members have compatible protocol
   * versions. If not, the caller must discard the push/pull, including its application state
   * (memberlist `mergeRemoteState`).
   */
  understands(nodes: readonly PushPullNode[]): boolean {
    const conflict = versionConflict(nodes, this.#table.values());
    if (conflict !== undefined) this.#parts.outbox.count(`incompatible_${conflict}_version`);
    return conflict === undefined;
  }

  merge(nodes: readonly PushPullNode[], nowMs: number): void {
    this.#membership.merge(nodes, nowMs);
  }

  /** Runs the timeouts, probes, gossip rounds, push/pulls and reconnects that are due. */
  tick(nowMs: number): void {
    const { tuning } = this.#parts;
    this.#changing(nowMs, () => this.#membership.expire(nowMs));
    this.#perform(this.#prober.expire(nowMs), nowMs);
    if (!this.#prober.busy && this.#probeTurn.take(nowMs, tuning.probeIntervalMs)) {
      this.#perform(this.#prober.begin(nowMs), nowMs);
    }
    if (this.#gossipTurn.take(nowMs, tuning.gossipIntervalMs)) this.#gossip(nowMs);
    if (this.#pushPullTurn.take(nowMs, this.#pushPullMs())) {
      for (const member of this.pick(1, ({ state }) => state === 'alive')) {
        this.exchange(member, 'sync');
      }
    }
    if (!this.#membership.leaving) {
      for (const peer of this.#reconnector.tick(nowMs)) this.exchange(peer, 'join');
    }
    this.#finishLeave(nowMs);
  }

  nextDeadlineMs(): number {
    return Math.min(
      this.#prober.busy ? Number.POSITIVE_INFINITY : this.#probeTurn.nextMs,
      this.#prober.nextDeadlineMs(),
      this.#membership.nextDeadlineMs(),
      this.isAtRest ? Number.POSITIVE_INFINITY : this.#gossipTurn.nextMs,
      this.#pushPullTurn.nextMs,
      this.#reconnector.nextMs,
    );
  }

  /** Picks up to `count` random members that satisfy `accept`, excluding this node. */
  pick(count: number, accept: (member: Member) => boolean): Member[] {
    return this.#table.pick(count, (member) => member.name !== this.#self.name && accept(member));
  }

  /** Starts a memberlist push/pull (full state exchange over TCP) with a peer. */
  exchange(to: PeerAddress, purpose: PushPullEffect['purpose']): void {
    const bytes = this.#parts.encodeState(purpose === 'join');
    this.#parts.outbox.push({ kind: 'pushPull', to: plainPeer(to), bytes, purpose });
  }

  #perform(actions: readonly ProbeAction[], nowMs: number): void {
    for (const action of actions) {
      if (action.kind === 'send') this.sender.send(action.to, action.node, action.messages);
      else if (action.kind === 'suspect') {
        const { node, incarnation } = action;
        const from = this.#self.name;
        const suspect = { kind: 'suspect', node, incarnation, from } as const;
        this.#changing(nowMs, () => this.#membership.apply(suspect, nowMs));
      } else {
        const { ping, timeoutMs } = action;
        const bytes = encodeMessage(ping);
        const to = plainPeer(action.to);
        const { sequence } = ping;
        this.#parts.outbox.push({ kind: 'streamPing', to, bytes, sequence, timeoutMs });
      }
    }
  }

  /** Applies a change, and gossips early if it puts a broadcast into an empty queue. */
  #changing(nowMs: number, change: () => void): void {
    const wasQuiet = this.#queue.size === 0;
    change();
    if (wasQuiet && this.#queue.size > 0) this.hasten(nowMs);
  }

  /** Sends queued broadcasts to random members, including recently dead members. */
  #gossip(nowMs: number): void {
    const { tuning } = this.#parts;
    if (!this.#hasBroadcasts()) return;
    const peers = this.pick(tuning.gossipNodes, (member) => {
      const recentlyDead = nowMs - member.stateChangedMs <= tuning.gossipToTheDeadMs;
      return isLive(member) || (member.state === 'dead' && recentlyDead);
    });
    for (const peer of peers) this.sender.sendBroadcasts(peer, peer.name);
  }

  #hasBroadcasts(): boolean {
    return this.#queue.size > 0 || this.#parts.queues.some(({ queue }) => queue.size > 0);
  }

  #finishLeave(nowMs: number): void {
    if (this.#leaveDeadlineMs === undefined) return;
    // This node is already marked as left, so a live count of 0 means that nobody needs to know.
    const isAnnounced = !this.#queue.has(this.#self.name) || this.#table.liveCount === 0;
    if (!isAnnounced && nowMs < this.#leaveDeadlineMs) return;
    this.#leaveDeadlineMs = undefined;
    this.#parts.outbox.event({ kind: 'leaveFinished' });
  }
}

function plainPeer({ address, port }: PeerAddress): PeerAddress {
  return { address, port };
}
