import { invariant } from '../core/invariant.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import { checkTuning, type GossipTuning, LAN_TUNING } from './config.ts';
import { type AskEffect, type Effect, Outbox, type PushPullEffect } from './effects.ts';
import { ENDPOINT_MAGIC } from './endpoints/endpoint-messages.ts';
import type { EndpointRecord } from './endpoints/endpoint-record.ts';
import { EndpointSync, type SyncStats } from './endpoints/endpoint-sync.ts';
import { EndpointTable } from './endpoints/endpoint-table.ts';
import type { OwnerState } from './endpoints/record-store.ts';
import {
  checkAddress,
  checkConfig,
  type GossipConfig,
  type GossipDeps,
  type GossipSnapshot,
  PROTOCOL_VERSIONS,
} from './gossip-config.ts';
import { MachineTime } from './machine-time.ts';
import { isLive, type Member, type MemberView } from './member.ts';
import { encodeTags, isWeftMeta } from './member-tags.ts';
import { encodeMessage } from './messages.ts';
import type { PeerAddress } from './peer-address.ts';
import { Periodic } from './periodic.ts';
import { encodePushPull, encodeUserStream, type PushPull } from './push-pull.ts';
import { SerfDelegate } from './serf-delegate.ts';
import { decodeUserState } from './serf-messages.ts';
import { Swim } from './swim.ts';
import { type KeyUse, Wire } from './wire.ts';

/** Minimum payload space after label and encryption: an alive message with 512 bytes of tags. */
const ROOM_BYTES_MIN = 900;
/** First byte of a user message from {@link Gossip.sendDirect}. See also {@link ENDPOINT_MAGIC}. */
const DIRECT_MAGIC = 0x58;

/**
 * Gossip state machine of one node: SWIM membership plus the endpoint table, without I/O. Each
 * method returns effects, such as packets to send, that the caller must perform in order. `nowMs`
 * comes from {@link Clock.nowMs}, and clock jumps are harmless.
 */
export class Gossip {
  /** Endpoints of all nodes. The next {@link tick} broadcasts this node's changes. */
  readonly table: EndpointTable;
  readonly config: GossipConfig;
  readonly tuning: GossipTuning;
  /** Codec for label, compression and encryption, which the transport also uses for TCP. */
  readonly wire: Wire;
  readonly #outbox = new Outbox();
  readonly #time: MachineTime;
  readonly #swim: Swim;
  readonly #sync: EndpointSync;
  readonly #serf: SerfDelegate;
  readonly #summaryTurn: Periodic;
  /** True if this node must broadcast a serf join intent once the first seed responds. */
  #joining = false;
  /** Deadline for broadcasting the serf leave intent, while one is pending. */
  #leaveDeadlineMs: number | undefined;

  /** @throws {RangeError} if the name, address, port, tags or label is invalid */
  constructor(deps: GossipDeps, config: GossipConfig, nowMs: number) {
    checkConfig(config);
    const tuning = { ...LAN_TUNING, ...config.tuning };
    checkTuning(tuning);
    const { label, compression } = config;
    const wire = new Wire(deps, { label, compression, defaultPort: config.port });
    const roomBytes = tuning.packetBytesMax - wire.packetOverheadBytesMax;
    invariant(roomBytes >= ROOM_BYTES_MIN, 'a packet has room beside label and encryption');
    this.wire = wire;
    this.config = config;
    this.tuning = tuning;
    const { name, address, port, generation, tags = new Map() } = config;
    const outbox = this.#outbox;
    const { random, epochMs = () => 0, roundTripOf = () => 0, sharing } = deps;
    const queue = new BroadcastQueue(tuning.queueMax);
    const serfQueue = new BroadcastQueue(tuning.queueMax);
    this.#time = new MachineTime(nowMs, tuning.probeTimeoutMs / 2);
    const shareRecord = sharing && ((record: EndpointRecord) => sharing.record(record));
    this.table = new EndpointTable(
      name,
      generation,
      { tuning, epochMs, share: shareRecord },
      nowMs,
    );
    const encodeState = (join: boolean): Uint8Array => this.#encodePushPull(join);
    const self = { name, address, port, meta: encodeTags(tags), versions: PROTOCOL_VERSIONS };
    const shared = { tuning, random, outbox };
    const queues = [
      { queue, weftOnly: true },
      { queue: serfQueue, weftOnly: false },
    ];
    const share = sharing && ((member: Member) => sharing.member(member));
    this.#swim = new Swim(
      { ...shared, wire, queues, encodeState, share, roundTripOf },
      self,
      nowMs,
    );
    // Serf and endpoint messages must fit a packet even if encryption is enabled later.
    const userShared = { ...shared, tuning: { ...tuning, packetBytesMax: roomBytes } };
    this.#serf = new SerfDelegate({
      ...userShared,
      queue: serfQueue,
      self: name,
      members: () => this.#swim.allMembers(),
      stateOf: (member) => this.#swim.find(member)?.state,
      declareLeft: (member) => this.#swim.declareLeft(member),
    });
    this.#sync = new EndpointSync({
      ...userShared,
      table: this.table,
      queue,
      epochMs,
      hasten: (now) => this.#swim.hasten(now),
      send: (to, messages) => this.#swim.sender.sendUser(to, messages),
      sendMemberState: (to, node) => this.#swim.sendMemberState(to, node),
      isPeer: (peer) => this.#swim.isPeer(peer),
      peers: () => this.#peersWithTables(),
      lossAtMs: () => this.#swim.lossAtMs,
      ask: (to, payload) => outbox.push({ kind: 'ask', to, bytes: encodeUserStream(payload) }),
    });
    // Start anti-entropy rounds at the same time as SWIM probes, which saves a timer wake-up.
    this.#summaryTurn = new Periodic(this.#swim.nextProbeMs);
  }

  /** Lifeguard's local health score, from 0 (healthy) to `awarenessMaxMultiplier` - 1. */
  get localHealth(): number {
    return this.#swim.localHealth;
  }

  /** Returns all known members, including dead and left members. This node comes first. */
  members(): MemberView[] {
    return this.#swim.members();
  }

  /** Counts the live members and all known members. Cheaper than {@link members}. */
  memberCounts(): { readonly alive: number; readonly known: number } {
    return this.#swim.memberCounts();
  }

  /** Returns the numbers of dropped gossip messages by reason. */
  counters(): Record<string, number> {
    return this.#outbox.counters();
  }

  syncStats(): SyncStats {
    return this.#sync.stats;
  }

  snapshot(): GossipSnapshot {
    const members = [...this.#swim.stateToPush()].filter(isLive);
    return { members, records: [...this.table.records()] };
  }

  /** Loads a snapshot without reporting events. */
  restore({ members, records }: GossipSnapshot, nowMs: number): void {
    const now = this.#advance(nowMs);
    this.#swim.restore(members, now);
    this.table.restore(records, now);
    this.#sync.restored();
  }

  /** Copies all of `other`, even this node's record. Faster than {@link restore} at scale. */
  restoreLike(other: Gossip, nowMs: number): void {
    this.#swim.adopt(other.#swim, this.#advance(nowMs));
    this.table.adopt(other.table);
    this.#sync.restored();
  }

  /** Broadcasts the changes to this node's endpoints now instead of at the next timer tick. */
  announce(nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    this.#sync.flush(now);
    return this.#finish(now);
  }

  /**
   * Asks all peers to confirm that they have applied the current endpoints of this node and of
   * `nodes`. A 'settled' event reports the result within a few seconds.
   *
   * @returns the I/O actions to perform, and the ID that the 'settled' event will carry
   */
  requestConfirmation(
    nodes: readonly string[],
    nowMs: number,
  ): { readonly effects: Effect[]; readonly id: number } {
    const now = this.#advance(nowMs);
    this.#sync.flush(now);
    const id = this.#sync.confirmation.start(nodes, now);
    return { effects: this.#finish(now), id };
  }

  /** Answers a 'confirm' event. Call after the agent has applied all events before it. */
  confirm(asked: { readonly to: PeerAddress; readonly id: number }): Effect[] {
    this.#sync.confirmation.answer(asked.to, asked.id, this.config.name);
    return this.#outbox.drain();
  }

  /** Sets the names that cannot be members, and hides their endpoints. */
  ban(names: readonly string[], nowMs: number): Effect[] {
    this.#swim.ban(names);
    return this.#finish(this.#advance(nowMs));
  }

  /** Replaces the encryption keys at any time. See {@link Wire.setKeys}. */
  setKeys(keys: readonly Uint8Array[], options: KeyUse): void {
    this.wire.setKeys(keys, options);
  }

  /** Sends a small payload to one peer's agent, in one packet with the cluster's label and key. */
  sendDirect(to: PeerAddress, payload: Uint8Array): Effect[] {
    const message = encodeMessage({
      kind: 'user',
      payload: Uint8Array.of(DIRECT_MAGIC, ...payload),
    });
    this.#swim.sender.sendUser(to, [message]);
    return this.#outbox.drain();
  }

  /** Pings a member. The failure detector ignores the ack, for which the caller watches. */
  ping(name: string, sequence: number): Effect[] {
    const to = this.addressOf(name);
    if (to !== undefined)
      this.#swim.sender.send(to, name, [{ kind: 'ping', sequence, node: name }]);
    return this.#outbox.drain();
  }

  /** Returns the address of a member in any state. */
  addressOf(name: string): PeerAddress | undefined {
    const member = this.#swim.find(name);
    return member && { address: member.address, port: member.port };
  }

  /** Handles one received gossip UDP packet. Malformed messages are counted and get no response. */
  packet(bytes: Uint8Array, from: PeerAddress, nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    if (from.port === 0) {
      // Source port 0 means that no reply is expected (RFC 768). Sending to port 0 would throw.
      this.#outbox.count('packet_from_port_0');
      return this.#finish(now);
    }
    const { messages, drops } = this.wire.openPacket(bytes);
    for (const reason of drops) this.#outbox.count(`packet_${reason.replaceAll('-', '_')}`);
    for (const message of messages) {
      if (message.kind === 'user') this.#receiveUser(message.payload, from, now);
      else this.#swim.receive(message, from, now);
    }
    return this.#finish(now);
  }

  /** Runs the due timers. Call at {@link nextDeadlineMs}; earlier or later calls are harmless. */
  tick(nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    this.#sync.flush(now);
    this.#swim.tick(now);
    this.#leaveWhenAnnounced(now);
    this.#sync.tick(now);
    if (this.#summaryTurn.take(now, this.tuning.summaryIntervalMs)) {
      for (const change of this.table.completeHeadless(now)) {
        this.#outbox.event({ kind: 'endpoints', ...change });
      }
      this.table.collect(now);
      this.#serf.collect(now);
      this.#sync.sendSummaries(this.#peersToCompare());
    }
    return this.#finish(now);
  }

  /** Returns the time at which {@link tick} must run, on the caller's clock. */
  nextDeadlineMs(): number {
    return this.#time.toClockMs(this.#dueMs());
  }

  #dueMs(): number {
    return Math.min(this.#swim.nextDeadlineMs(), this.#summaryTurn.nextMs, this.#sync.nextMs);
  }

  #advance(nowMs: number): number {
    return this.#time.advance(nowMs, this.#swim.isAtRest ? this.#dueMs() : 0);
  }

  /** Contacts the seeds that no earlier call listed. Retries all while no member is known. */
  join(seeds: readonly PeerAddress[], nowMs: number): Effect[] {
    return this.#contact('join', seeds, nowMs);
  }

  /** Starts a push/pull with each seed that is not a live member, even if it was silent before. */
  seek(seeds: readonly PeerAddress[], nowMs: number): Effect[] {
    return this.#contact('seek', seeds, nowMs);
  }

  #contact(way: 'join' | 'seek', seeds: readonly PeerAddress[], nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    for (const seed of seeds) checkAddress(seed);
    this.#joining = true;
    if (way === 'join') this.#swim.join(seeds, now);
    else this.#swim.seek(seeds);
    return this.#finish(now);
  }

  /** Announces the leave. A 'leaveFinished' event signals that the node may stop. */
  leave(nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    if (this.#swim.leaving || this.#leaveDeadlineMs !== undefined) return this.#finish(now);
    this.#serf.announceLeave();
    this.#leaveDeadlineMs = now + this.tuning.leaveTimeoutMs / 2;
    this.#leaveWhenAnnounced(now);
    return this.#finish(now);
  }

  /** Handles a push/pull that another node started. `reply` goes to the TCP stream. */
  pushPullRequest(
    request: PushPull,
    nowMs: number,
  ): { readonly effects: Effect[]; readonly reply: Uint8Array } {
    const now = this.#advance(nowMs);
    // Unlike memberlist, merge before responding, so that the response includes any refutation.
    this.#merge(request, now);
    const effects = this.#finish(now);
    return { effects, reply: this.#encodePushPull(request.join) };
  }

  pushPullReply(started: PushPullEffect, reply: PushPull, nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    const differs = this.#merge(reply, now);
    if (started.purpose === 'join' && this.#joining) {
      this.#joining = false;
      this.#serf.announceJoin();
    }
    // A joining or returning node lacks many endpoints, so it fetches them over TCP. The peer gets
    // this node's endpoints later, through anti-entropy.
    if (differs && started.purpose === 'join') this.#sync.pullFrom(started.to, now);
    return this.#finish(now);
  }

  /** Handles a memberlist user message from TCP. A response, if any, goes to the stream. */
  streamUser(
    payload: Uint8Array,
    from: PeerAddress,
    nowMs: number,
  ): { readonly effects: Effect[]; readonly reply?: Uint8Array } {
    const now = this.#advance(nowMs);
    const answer = this.#sync.serve(payload);
    if (answer === undefined && payload.length > 0) this.#receiveUser(payload, from, now);
    const effects = this.#finish(now);
    return answer === undefined ? { effects } : { effects, reply: encodeUserStream(answer) };
  }

  answered(asked: AskEffect, payload: Uint8Array, nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    this.#sync.answered(asked.to, payload, now);
    return this.#finish(now);
  }

  /** Handles a failed TCP request, so that another transfer can start before the timeout. */
  unanswered(asked: AskEffect): void {
    this.#sync.unanswered(asked.to);
  }

  streamAck(sequence: number, nowMs: number): Effect[] {
    const now = this.#advance(nowMs);
    this.#swim.receive({ kind: 'ack', sequence }, this.config, now);
    return this.#finish(now);
  }

  /** Returns the ack to a TCP ping, or undefined if the ping is addressed to another node. */
  streamPong(ping: { readonly sequence: number; readonly node: string }): Uint8Array | undefined {
    if (ping.node !== '' && ping.node !== this.config.name) return undefined;
    return encodeMessage({ kind: 'ack', sequence: ping.sequence });
  }

  /** @param payload - View of the packet. Whatever outlives the call needs a copy. */
  #receiveUser(payload: Uint8Array, from: PeerAddress, now: number): void {
    if (payload[0] === ENDPOINT_MAGIC) this.#sync.receive(payload, from, now);
    else if (payload[0] === DIRECT_MAGIC) {
      if (this.#swim.isBanned(from)) return;
      this.#outbox.event({ kind: 'direct', from, payload: payload.slice(1) });
    } else this.#serf.receive(payload.slice(), now);
  }

  /**
   * Merges the peer's push/pull state, unless it lists nodes with incompatible protocol versions.
   *
   * @returns true if the peer is a weft node with a different endpoint table
   */
  #merge({ nodes, userState }: PushPull, now: number): boolean {
    if (!this.#swim.understands(nodes)) return false;
    const state = decodeUserState(userState);
    if (typeof state === 'string' && state !== 'empty') this.#outbox.count(`user_state_${state}`);
    const { weft, serf } = typeof state === 'string' ? {} : state;
    this.#swim.merge(nodes, now);
    this.#settleOwners(now);
    if (serf !== undefined) this.#serf.merge(serf, now);
    return weft !== undefined && this.#sync.differsFrom(weft);
  }

  /**
   * Starts the SWIM leave once the serf leave intent has been broadcast or its deadline has passed.
   * Without a prior intent, serf treats even a graceful leave as a failure.
   */
  #leaveWhenAnnounced(now: number): void {
    if (this.#leaveDeadlineMs === undefined) return;
    const others = this.#swim.pick(1, (member) => isLive(member) && !isWeftMeta(member.meta));
    const isAnnounced = this.#serf.announced || others.length === 0;
    if (!isAnnounced && now < this.#leaveDeadlineMs) return;
    this.#leaveDeadlineMs = undefined;
    this.#swim.leave(now);
  }

  /** Picks one weft member for anti-entropy while the table is in sync, and several otherwise. */
  #peersToCompare(): PeerAddress[] {
    // Endpoint tables are expected to differ while membership changes are still spreading.
    const isOneEnough = this.#sync.isInSync || this.#swim.hasMemberBroadcasts;
    return this.#swim.pick(isOneEnough ? 1 : this.tuning.gossipNodes, hasTables);
  }

  *#peersWithTables(): Generator<Member> {
    for (const member of this.#swim.allMembers()) {
      if (member.name !== this.config.name && hasTables(member)) yield member;
    }
  }

  #encodePushPull(join: boolean): Uint8Array {
    const userState = this.#serf.wrapState(this.#sync.state());
    return encodePushPull(this.#swim.stateToPush(), userState, join);
  }

  #finish(now: number): Effect[] {
    this.#settleOwners(now);
    return this.#outbox.drain();
  }

  /** Shows the endpoints of members that became live, and hides those of departed members. */
  #settleOwners(now: number): void {
    const effects = this.#outbox.unsettled();
    for (const effect of effects) {
      if (effect.kind !== 'event' || effect.event.kind !== 'member') continue;
      const { member, change } = effect.event;
      const shown = this.table.setOwner(member.name, ownerState(member), now);
      const reason = member.state === 'dead' && ({ isSilent: true } as const);
      if (shown !== undefined) this.#outbox.event({ kind: 'endpoints', ...shown, ...reason });
      this.#serf.memberChanged(change, member.name);
    }
    if (effects.length > 0) this.#settleOwners(now); // Repeat, because serf may add 'left' events.
  }
}

/** Checks for a live weft node. serf agents would log endpoint messages as unknown. */
function hasTables(member: Member): boolean {
  return isLive(member) && isWeftMeta(member.meta);
}

function ownerState(member: MemberView): OwnerState {
  if (isLive(member)) return 'live';
  return member.state === 'dead' ? 'failed' : 'left';
}
