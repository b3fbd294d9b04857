import type { Random } from '../core/capabilities.ts';
import { AntiEntropy } from './anti-entropy.ts';
import type { BroadcastQueue } from './broadcast-queue.ts';
import { bytesEqual } from './bytes.ts';
import type { GossipTuning } from './config.ts';
import type { Outbox } from './effects.ts';
import { decodeEndpointMessage } from './endpoint-decoder.ts';
import { type Delta, isNewer, type RecordVersion } from './endpoint-delta.ts';
import { encodeEndpointMessage, encodeEndpointPayload } from './endpoint-encoder.ts';
import { ALL_LEAVES, type EndpointMessage, type LeafRange } from './endpoint-messages.ts';
import { encodeDeltas } from './endpoint-packing.ts';
import { EndpointPull } from './endpoint-pull.ts';
import type { EndpointTable, TableApplied } from './endpoint-table.ts';
import { leafOf } from './hash-tree.ts';
import { MESSAGE_TYPE } from './messages.ts';
import type { PeerAddress } from './peer-address.ts';
import { RecordConfirmation } from './record-confirmation.ts';

/** Room for the containers around a user message in a packet: CRC, compound. */
const PACKET_OVERHEAD_BYTES = 16;
/** Packets that a burst of own changes is broadcast in; what does not fit is fetched by others. */
const BROADCAST_PACKETS_MAX = 8;
/** Gaps that are asked about between two summaries. */
const ASKED_MAX = 256;

/** What {@link EndpointSync} needs of its surroundings. */
export interface EndpointSyncParts {
  readonly tuning: GossipTuning;
  readonly random: Random;
  readonly table: EndpointTable;
  readonly outbox: Outbox;
  /** Milliseconds since the epoch. */
  readonly epochMs: () => number;
  /** Broadcasts, which ride on the membership protocol's packets. */
  readonly queue: BroadcastQueue;
  /** There is something new to broadcast, after there was nothing. */
  readonly hasten: (nowMs: number) => void;
  /** Sends encoded user messages, a packet each. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Sends what this node thinks of the member `node`. */
  readonly tellOf: (to: PeerAddress, node: string) => void;
  /** Whether a live member has this address: what is sent elsewhere may hit whoever never asked. */
  readonly isPeer: (peer: PeerAddress) => boolean;
  /** Live members that keep endpoint tables, this node not among them. */
  readonly peers: () => Iterable<PeerAddress & { readonly name: string }>;
  /** Returns the time at which a direct ping last went unanswered. */
  readonly lossAtMs: () => number;
  /** Sends a user message by stream, for an answer. */
  readonly ask: (to: PeerAddress, payload: Uint8Array) => void;
}

/** How the tables of this node and of the others compare. */
export interface SyncStats {
  /** Summaries of other nodes that differed from this node's. */
  readonly mismatches: number;
  /** Changes that came as an answer to a comparison, because their broadcast was missed. */
  readonly repairs: number;
  /** By node: how old its newest change was when it came here, in milliseconds, by both clocks. */
  readonly lagMs: ReadonlyMap<string, number>;
}

/**
 * Keeps the endpoint tables of all nodes equal. Changes are broadcast ('delta'). What was lost is
 * found by comparing and fetched from whoever has it (Scuttlebutt reconciliation; van Renesse et
 * al., 2008): see {@link AntiEntropy}. If that is much, the other is told that it is
 * 'behind', and pulls it by stream: see {@link EndpointPull}.
 */
export class EndpointSync {
  /** Who acts by what this node has announced. */
  readonly confirmation: RecordConfirmation;
  readonly #parts: EndpointSyncParts;
  readonly #direct: DirectBroadcast;
  readonly #pull: EndpointPull;
  readonly #comparison: AntiEntropy;
  readonly #messageBytesMax: number;
  /** This node's record up to here has been broadcast. */
  #flushed: Omit<RecordVersion, 'node'>;
  /** Nodes whose gaps were asked about since the last summary. BOUNDED by {@link ASKED_MAX}. */
  readonly #asked = new Set<string>();
  /** Payload of the last broadcast that was applied whole. Its copies need no decoding. */
  #lastApplied: Uint8Array | undefined;
  #repairs = 0;
  /** BOUNDED by `membersMax`. */
  readonly #lagMs = new Map<string, number>();

  constructor(parts: EndpointSyncParts) {
    this.#parts = parts;
    this.#messageBytesMax = parts.tuning.packetBytesMax - PACKET_OVERHEAD_BYTES;
    this.#flushed = { generation: parts.table.ownVersion.generation, version: 0 };
    this.#direct = new DirectBroadcast({ ...parts, messageBytesMax: this.#messageBytesMax });
    this.#pull = new EndpointPull({
      table: parts.table,
      timeoutMs: parts.tuning.streamTimeoutMs,
      ask: parts.ask,
      apply: (delta, nowMs) => this.#repair(delta, nowMs).news,
    });
    const fetch = (node: string, from: PeerAddress, nowMs: number): void =>
      this.#ask(node, from, nowMs);
    const onConfirmed = (version: RecordVersion): void => this.#direct.confirmed(version);
    const firstId = Math.floor(parts.random.next() * 2 ** 32);
    this.confirmation = new RecordConfirmation({ ...parts, fetch, onConfirmed }, firstId);
    this.#comparison = new AntiEntropy({
      ...parts,
      messageBytesMax: this.#messageBytesMax,
      pull: (from, range, nowMs) => this.#pullRange(from, range, nowMs),
    });
  }

  get stats(): SyncStats {
    const { mismatches } = this.#comparison;
    return { mismatches, repairs: this.#repairs, lagMs: this.#lagMs };
  }

  /** Time at which {@link tick} is due. */
  get nextMs(): number {
    return Math.min(this.confirmation.nextMs, this.#direct.nextMs);
  }

  /** True if the recent comparisons have found no difference. */
  get isInSync(): boolean {
    return this.#comparison.isInSync;
  }

  /** Repeats the changes and questions that are due. */
  tick(nowMs: number): void {
    this.#direct.tick(nowMs);
    this.confirmation.tick(nowMs);
  }

  /** Broadcasts what this node changed since the last call. */
  flush(nowMs: number): void {
    const { table } = this.#parts;
    const own = table.ownVersion;
    if (!isNewer(own, this.#flushed)) return;
    const since = { node: own.node, ...this.#flushed };
    this.#flushed = own;
    if (this.#direct.offer(since, nowMs)) return;
    const delta = table.deltaFor(own.node, since);
    if (delta === undefined) return;
    const limit = BROADCAST_PACKETS_MAX;
    const { messages } = encodeDeltas(delta, 'delta', this.#messageBytesMax, limit);
    for (const [index, bytes] of messages.entries()) {
      this.#broadcast(`${own.node}/${own.generation}/${own.version}/${index}`, bytes, nowMs);
    }
  }

  /** The others know this node's record as it is. */
  restored(): void {
    this.#flushed = this.#parts.table.ownVersion;
    this.#parts.queue.clear();
  }

  /** Sends the summary of all records to `peers`. */
  sendSummaries(peers: readonly PeerAddress[]): void {
    this.#asked.clear();
    this.#lastApplied = undefined; // the table may drop the record, and then needs the delta again
    this.#direct.renew();
    this.#comparison.start(peers);
  }

  /** Handles the payload of a user message. */
  receive(payload: Uint8Array, from: PeerAddress, nowMs: number): void {
    if (this.#lastApplied !== undefined && bytesEqual(payload, this.#lastApplied)) return;
    const message = decodeEndpointMessage(payload);
    if (typeof message === 'string') this.#parts.outbox.count(`user_message_${message}`);
    else this.#handle(message, payload, from, nowMs);
  }

  /** Handles a user message that came by stream. @returns the answer, if there is to be one */
  serve(payload: Uint8Array): Uint8Array | undefined {
    const message = decodeEndpointMessage(payload);
    if (typeof message === 'string' || message.kind !== 'pull') return undefined;
    for (const version of message.versions) this.#parts.table.outbid(version);
    return this.#pull.serve(message);
  }

  /** Takes the answer to what this node asked `to` by stream. */
  answered(to: PeerAddress, payload: Uint8Array, nowMs: number): void {
    if (!this.#pull.answered(to, payload, nowMs)) this.#parts.outbox.count('pull_malformed');
  }

  /** What this node asked of `to` is not answered. */
  unanswered(to: PeerAddress): void {
    this.#pull.unanswered(to);
  }

  /** This node's user state for a push/pull: what it has, in one sum. */
  state(): Uint8Array {
    return encodeEndpointPayload({ kind: 'summary', summary: this.#parts.table.summary() });
  }

  /**
   * Reads the user state of a push/pull.
   *
   * @returns whether the other side is a weft node that does not have what this one has
   */
  differsFrom(userState: Uint8Array): boolean {
    if (userState.length === 0) return false;
    const state = decodeEndpointMessage(userState);
    if (typeof state === 'string') this.#parts.outbox.count(`user_state_${state}`);
    else if (state.kind === 'summary') return state.summary !== this.#parts.table.summary();
    return false;
  }

  /** Fetches from `to` all that this node lacks. */
  pullFrom(to: PeerAddress, nowMs: number): void {
    this.#pull.start(to, ALL_LEAVES, nowMs);
  }

  #handle(message: EndpointMessage, payload: Uint8Array, from: PeerAddress, nowMs: number): void {
    switch (message.kind) {
      case 'delta':
        this.#hear(message, payload, from, nowMs);
        return;
      case 'repair':
        if (this.#repair(message.delta, nowMs).result === 'gap')
          this.#ask(message.delta.node, from, nowMs);
        return;
      case 'summary':
      case 'branches':
      case 'leaves':
      case 'digest':
        this.#comparison.receive(message, from, nowMs);
        return;
      case 'behind':
        this.#pullRange(from, message, nowMs);
        return;
      case 'confirm':
        if (this.#parts.isPeer(from)) this.confirmation.asked(message, from, nowMs);
        else this.#parts.outbox.count('endpoint_stranger');
        return;
      case 'confirmed':
        this.confirmation.confirmed(message.id, message.by);
        return;
      default:
        this.#parts.outbox.count('user_message_unexpected');
    }
  }

  /** Applies a broadcast. Forwards a new delta, unless its owner sent the delta to all members. */
  #hear(
    { delta, isDirect }: Extract<EndpointMessage, { delta: Delta }>,
    payload: Uint8Array,
    from: PeerAddress,
    nowMs: number,
  ): void {
    const { result, news } = this.#apply(delta, nowMs);
    if (result === 'applied') this.#lastApplied = new Uint8Array(payload);
    if (news && isDirect !== true) this.#passOn(delta, payload, nowMs);
    if (result === 'gap') this.#ask(delta.node, from, nowMs);
  }

  /** Nobody but a member is connected to, or has one of the few places. */
  #pullRange(from: PeerAddress, range: LeafRange, nowMs: number): void {
    if (this.#parts.isPeer(from)) this.#pull.start(from, range, nowMs);
    else this.#parts.outbox.count('endpoint_stranger');
  }

  #repair(delta: Delta, nowMs: number): TableApplied {
    const applied = this.#apply(delta, nowMs);
    if (applied.news) this.#repairs++;
    return applied;
  }

  #apply(delta: Delta, nowMs: number): TableApplied {
    const { table, outbox } = this.#parts;
    table.outbid(delta);
    const applied = table.apply(delta, nowMs);
    if (applied.result === 'full') outbox.count('endpoint_table_full');
    if (applied.isUpdate && delta.atMs > 0) this.#noteLag(delta);
    if (applied.change !== undefined) outbox.event({ kind: 'endpoints', ...applied.change });
    if (applied.news) this.confirmation.applied(delta.node);
    return applied;
  }

  #noteLag({ node, atMs }: Delta): void {
    const { epochMs, tuning } = this.#parts;
    this.#lagMs.delete(node); // the longest unchanged comes first, and goes first
    this.#lagMs.set(node, Math.max(0, epochMs() - atMs));
    const [oldest] = this.#lagMs.keys();
    if (this.#lagMs.size > tuning.membersMax && oldest !== undefined) this.#lagMs.delete(oldest);
  }

  /** An epidemic: what was news here is sent on as it came. What was not would never die out. */
  #passOn({ node, generation, since, version }: Delta, payload: Uint8Array, nowMs: number): void {
    // No node of ours makes them so large. It would never be sent, and so never be done.
    if (payload.length >= this.#messageBytesMax) return;
    const message = new Uint8Array(payload.length + 1);
    message[0] = MESSAGE_TYPE.user; // was taken off by the decoder
    message.set(payload, 1);
    this.#broadcast(`${node}/${generation}/${since}-${version}`, message, nowMs);
  }

  #broadcast(name: string, message: Uint8Array, nowMs: number): void {
    const { queue, hasten } = this.#parts;
    // While there is a steady stream of news the protocol's own pace is kept.
    if (queue.size === 0) hasten(nowMs);
    queue.push(name, message);
  }

  /** Asks `from`, who has more of `node`'s record, for what is missing here. */
  #ask(node: string, from: PeerAddress, nowMs: number): void {
    if (this.#asked.has(node) || this.#asked.size >= ASKED_MAX) return;
    this.#asked.add(node);
    this.#comparison.askFor(from, [leafOf(node)], nowMs);
  }
}

/** Maximum number of members that get a change directly from its owner. */
const PEERS_MAX = 128;
/** Maximum number of direct broadcasts in a summary interval. An epidemic packs further changes into fewer packets. */
const BROADCASTS_MAX = 5;
/** Interval after a lost ping in which changes are sent twice. A link with 1 % of loss loses a ping about every minute. */
const LOSSY_MS = 300_000;

/** Dependencies of a {@link DirectBroadcast}. */
export interface DirectBroadcastParts {
  readonly tuning: GossipTuning;
  readonly table: Pick<EndpointTable, 'deltaFor'>;
  readonly messageBytesMax: number;
  /** Lists the other live members that keep endpoint tables. */
  readonly peers: () => Iterable<PeerAddress>;
  /** Returns the time at which a direct ping last went unanswered. */
  readonly lossAtMs: () => number;
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
}

/** A change that has been sent once. */
interface Repeat {
  readonly since: RecordVersion;
  readonly until: RecordVersion;
  readonly message: Uint8Array;
  readonly atMs: number;
}

/**
 * The broadcast of small changes in a small cluster: the owner sends each change to all members.
 * A member handles one packet, where an epidemic costs it sixteen. An owner that loses pings sends each change twice.
 * Summaries repair the remaining loss.
 */
export class DirectBroadcast {
  readonly #parts: DirectBroadcastParts;
  #repeat: Repeat | undefined;
  #left = BROADCASTS_MAX;

  constructor(parts: DirectBroadcastParts) {
    this.#parts = parts;
  }

  /** Time at which {@link tick} is due. */
  get nextMs(): number {
    return this.#repeat?.atMs ?? Number.POSITIVE_INFINITY;
  }

  /** Sends the changes of this node's record after `since`. @returns false if they need an epidemic */
  offer(since: RecordVersion, nowMs: number): boolean {
    const { table, tuning, messageBytesMax, peers, lossAtMs, send } = this.#parts;
    if (this.#left === 0) return false;
    // The packet also repeats the previous change.
    const delta = table.deltaFor(since.node, this.#repeat?.since ?? since);
    // The first version of a record goes out before its owner knows all members.
    if (delta === undefined || delta.since === 0) return false;
    const members = [...peers()];
    if (members.length === 0 || members.length > PEERS_MAX) return false;
    const message = encodeEndpointMessage({ kind: 'delta', delta, isDirect: true });
    if (message.length > messageBytesMax) return false;
    for (const member of members) send(member, [message]);
    this.#left--;
    const repeat = { since, until: delta, message, atMs: nowMs + tuning.gossipIntervalMs };
    this.#repeat = nowMs - lossAtMs() < LOSSY_MS ? repeat : undefined;
    return true;
  }

  /** Repeats the last change when that is due. */
  tick(nowMs: number): void {
    const repeat = this.#repeat;
    if (repeat === undefined || nowMs < repeat.atMs) return;
    this.#repeat = undefined;
    for (const member of this.#parts.peers()) this.#parts.send(member, [repeat.message]);
  }

  /** Cancels the repeat of the changes up to `version`, which all members have confirmed. */
  confirmed(version: RecordVersion): void {
    if (this.#repeat !== undefined && !isNewer(this.#repeat.until, version))
      this.#repeat = undefined;
  }

  /** Starts a summary interval. */
  renew(): void {
    this.#left = BROADCASTS_MAX;
  }
}
