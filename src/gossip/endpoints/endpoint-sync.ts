import type { Random } from '../../core/capabilities.ts';
import type { BroadcastQueue } from '../broadcast-queue.ts';
import { bytesEqual } from '../bytes.ts';
import type { GossipTuning } from '../config.ts';
import type { Outbox } from '../effects.ts';
import { MESSAGE_TYPE } from '../messages.ts';
import type { PeerAddress } from '../peer-address.ts';
import { AntiEntropy } from './anti-entropy.ts';
import { decodeEndpointMessage } from './endpoint-decoder.ts';
import { type Delta, isNewer, type RecordVersion } from './endpoint-delta.ts';
import { encodeEndpointMessage, encodeEndpointPayload } from './endpoint-encoder.ts';
import { ALL_LEAVES, type EndpointMessage, type LeafRange } from './endpoint-messages.ts';
import { encodeDeltas } from './endpoint-packing.ts';
import { EndpointPull } from './endpoint-pull.ts';
import type { EndpointTable, TableApplied } from './endpoint-table.ts';
import { leafOf } from './hash-tree.ts';
import { RecordConfirmation } from './record-confirmation.ts';

/** Room for memberlist's CRC and compound headers around a user message. */
const PACKET_OVERHEAD_BYTES = 16;
/** Maximum number of packets for one broadcast. Peers fetch the rest through anti-entropy. */
const BROADCAST_PACKETS_MAX = 8;
/** Maximum number of nodes whose missed changes are requested per anti-entropy round. */
const GAP_REQUESTS_MAX = 256;

/** Maximum number of peers that get changes directly. Larger clusters use epidemic gossip. */
const DIRECT_PEERS_MAX = 128;
/** Maximum number of direct updates per anti-entropy round. Epidemic gossip batches the rest. */
const DIRECT_BROADCASTS_MAX = 5;
/**
 * Period after a lost SWIM ping during which this node sends its endpoint updates to each member
 * twice. A link with 1 % loss drops a ping about every minute.
 */
const LOSSY_MS = 300_000;

export interface EndpointSyncParts {
  readonly tuning: GossipTuning;
  readonly random: Random;
  readonly table: EndpointTable;
  readonly outbox: Outbox;
  readonly epochMs: () => number;
  /** Queue of broadcasts that piggyback on the membership protocol's packets. */
  readonly queue: BroadcastQueue;
  /** Gossips ahead of the regular interval. Called when a broadcast enters an empty queue. */
  readonly hasten: (nowMs: number) => void;
  /** Sends encoded memberlist user messages to a peer, one per UDP packet. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Sends this node's view of a member's SWIM state, such as alive or dead, to a peer. */
  readonly sendMemberState: (to: PeerAddress, node: string) => void;
  /** Checks whether a source address belongs to a live member. Any other may be forged. */
  readonly isPeer: (peer: PeerAddress) => boolean;
  /** Lists the other live members that run weft. */
  readonly peers: () => Iterable<PeerAddress & { readonly name: string }>;
  readonly lossAtMs: () => number;
  /** Sends a memberlist user message to a peer over TCP, as a request that expects a response. */
  readonly ask: (to: PeerAddress, payload: Uint8Array) => void;
}

export interface SyncStats {
  /** Number of times that a peer's root hash of the endpoint table differed from this node's. */
  readonly mismatches: number;
  /** Number of updates that were missed as broadcasts and received through anti-entropy. */
  readonly repairs: number;
  /** Propagation delay of each node's latest change to this node, including the clock skew. */
  readonly lagMs: ReadonlyMap<string, number>;
}

interface DirectBroadcastParts {
  readonly tuning: GossipTuning;
  readonly table: Pick<EndpointTable, 'deltaFor'>;
  readonly messageBytesMax: number;
  /** Lists the other live members that run weft. */
  readonly peers: () => Iterable<PeerAddress>;
  readonly lossAtMs: () => number;
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
}

/** Update that has been sent to all members once and will be sent again in case of loss. */
interface Repeat {
  readonly since: RecordVersion;
  readonly until: RecordVersion;
  readonly message: Uint8Array;
  readonly atMs: number;
}

/**
 * Synchronizes the endpoint tables of all nodes. Changes are broadcast as 'delta' messages.
 * {@link AntiEntropy} finds lost changes and fetches them from any peer (Scuttlebutt
 * reconciliation; van Renesse et al., 2008). A node that is far behind pulls over TCP with
 * {@link EndpointPull}.
 */
export class EndpointSync {
  readonly confirmation: RecordConfirmation;
  readonly #parts: EndpointSyncParts;
  readonly #direct: DirectBroadcast;
  readonly #pull: EndpointPull;
  readonly #antiEntropy: AntiEntropy;
  readonly #messageBytesMax: number;
  /** Latest version of this node's endpoint record that has been broadcast. */
  #flushed: Omit<RecordVersion, 'node'>;
  /** Nodes whose missed changes this round has requested. BOUNDED by {@link GAP_REQUESTS_MAX}. */
  readonly #requestedGaps = new Set<string>();
  /** Last broadcast that was fully applied. Its duplicates are dropped without decoding. */
  #lastApplied: Uint8Array | undefined;
  #repairs = 0;
  /** Propagation delay of the latest change, by originating node. BOUNDED by `membersMax`. */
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
      this.#requestGap(node, from, nowMs);
    const onConfirmed = (version: RecordVersion): void => this.#direct.confirmed(version);
    const firstId = Math.floor(parts.random.next() * 2 ** 32);
    this.confirmation = new RecordConfirmation({ ...parts, fetch, onConfirmed }, firstId);
    this.#antiEntropy = new AntiEntropy({
      ...parts,
      messageBytesMax: this.#messageBytesMax,
      pull: (from, range, nowMs) => this.#pullRange(from, range, nowMs),
    });
  }

  get stats(): SyncStats {
    const { mismatches } = this.#antiEntropy;
    return { mismatches, repairs: this.#repairs, lagMs: this.#lagMs };
  }

  /** Time at which {@link tick} must run. */
  get nextMs(): number {
    return Math.min(this.confirmation.nextMs, this.#direct.nextMs);
  }

  get isInSync(): boolean {
    return this.#antiEntropy.isInSync;
  }

  /** Retransmits the updates and confirmation requests that are due. */
  tick(nowMs: number): void {
    this.#direct.tick(nowMs);
    this.confirmation.tick(nowMs);
  }

  /** Broadcasts the changes to this node's endpoints since the last call. */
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

  /** Marks this node's endpoints as already broadcast, after a restore from a snapshot. */
  restored(): void {
    this.#flushed = this.#parts.table.ownVersion;
    this.#parts.queue.clear();
  }

  sendSummaries(peers: readonly PeerAddress[]): void {
    this.#requestedGaps.clear();
    this.#lastApplied = undefined; // Accept a repeated broadcast, as its endpoints may be gone.
    this.#direct.renew();
    this.#antiEntropy.start(peers);
  }

  /** Handles an endpoint table message, given as the payload of a memberlist user message. */
  receive(payload: Uint8Array, from: PeerAddress, nowMs: number): void {
    if (this.#lastApplied !== undefined && bytesEqual(payload, this.#lastApplied)) return;
    const message = decodeEndpointMessage(payload);
    if (typeof message === 'string') this.#parts.outbox.count(`user_message_${message}`);
    else this.#handle(message, payload, from, nowMs);
  }

  /** Answers a TCP request. Returns undefined if `payload` is not a {@link PullRequest}. */
  serve(payload: Uint8Array): Uint8Array | undefined {
    const message = decodeEndpointMessage(payload);
    if (typeof message === 'string' || message.kind !== 'pull') return undefined;
    for (const version of message.versions) this.#parts.table.outbid(version);
    return this.#pull.serve(message);
  }

  answered(to: PeerAddress, payload: Uint8Array, nowMs: number): void {
    if (!this.#pull.answered(to, payload, nowMs)) this.#parts.outbox.count('pull_malformed');
  }

  unanswered(to: PeerAddress): void {
    this.#pull.unanswered(to);
  }

  /** Returns the table's root hash, encoded as application state for a push/pull. */
  state(): Uint8Array {
    return encodeEndpointPayload({ kind: 'summary', summary: this.#parts.table.summary() });
  }

  /** Checks whether a push/pull's state comes from a weft node with a different table. */
  differsFrom(userState: Uint8Array): boolean {
    if (userState.length === 0) return false;
    const state = decodeEndpointMessage(userState);
    if (typeof state === 'string') this.#parts.outbox.count(`user_state_${state}`);
    else if (state.kind === 'summary') return state.summary !== this.#parts.table.summary();
    return false;
  }

  /** Fetches all endpoint changes that this node lacks from a peer, over TCP. */
  pullFrom(to: PeerAddress, nowMs: number): void {
    this.#pull.start(to, ALL_LEAVES, nowMs);
  }

  #handle(message: EndpointMessage, payload: Uint8Array, from: PeerAddress, nowMs: number): void {
    switch (message.kind) {
      case 'delta':
        this.#receiveBroadcast(message, payload, from, nowMs);
        return;
      case 'repair':
        if (this.#repair(message.delta, nowMs).result === 'gap')
          this.#requestGap(message.delta.node, from, nowMs);
        return;
      case 'summary':
      case 'branches':
      case 'leaves':
      case 'digest':
        this.#antiEntropy.receive(message, from, nowMs);
        return;
      case 'behind':
        this.#pullRange(from, message, nowMs);
        return;
      case 'confirm':
        if (this.#parts.isPeer(from)) this.confirmation.requested(message, from, nowMs);
        else this.#parts.outbox.count('endpoint_stranger');
        return;
      case 'confirmed':
        this.confirmation.confirmed(message.id, message.by);
        return;
      default:
        this.#parts.outbox.count('user_message_unexpected');
    }
  }

  /** Applies a change, and forwards a new one unless its node sent it to all members itself. */
  #receiveBroadcast(
    { delta, isDirect }: Extract<EndpointMessage, { delta: Delta }>,
    payload: Uint8Array,
    from: PeerAddress,
    nowMs: number,
  ): void {
    const { result, news } = this.#apply(delta, nowMs);
    if (result === 'applied') this.#lastApplied = new Uint8Array(payload);
    if (news && isDirect !== true) this.#rebroadcast(delta, payload, nowMs);
    if (result === 'gap') this.#requestGap(delta.node, from, nowMs);
  }

  /** Pulls only from a live member. Strangers must not trigger connections or use up transfers. */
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
    if (applied.isRestart) outbox.event({ kind: 'restarted', node: delta.node });
    if (applied.change !== undefined) outbox.event({ kind: 'endpoints', ...applied.change });
    if (applied.news) this.confirmation.applied(delta.node);
    return applied;
  }

  #noteLag({ node, atMs }: Delta): void {
    const { epochMs, tuning } = this.#parts;
    this.#lagMs.delete(node); // Reinsert the node to keep the map ordered by last update.
    this.#lagMs.set(node, Math.max(0, epochMs() - atMs));
    const [oldest] = this.#lagMs.keys();
    if (this.#lagMs.size > tuning.membersMax && oldest !== undefined) this.#lagMs.delete(oldest);
  }

  /** Rebroadcasts an update as is. Call only for new ones, or the broadcast would never end. */
  #rebroadcast(
    { node, generation, since, version }: Delta,
    payload: Uint8Array,
    nowMs: number,
  ): void {
    // An older agent's update may fit no packet, and would stay queued. Anti-entropy spreads it.
    if (payload.length >= this.#messageBytesMax) return;
    const message = new Uint8Array(payload.length + 1);
    message[0] = MESSAGE_TYPE.user; // The decoder stripped memberlist's type byte.
    message.set(payload, 1);
    this.#broadcast(`${node}/${generation}/${since}-${version}`, message, nowMs);
  }

  #broadcast(name: string, message: Uint8Array, nowMs: number): void {
    const { queue, hasten } = this.#parts;
    // Only the first broadcast goes early. Further ones wait for the gossip interval.
    if (queue.size === 0) hasten(nowMs);
    queue.push(name, message);
  }

  /** Requests the missed changes of one node from a peer that has a newer copy. */
  #requestGap(node: string, from: PeerAddress, nowMs: number): void {
    if (this.#requestedGaps.has(node) || this.#requestedGaps.size >= GAP_REQUESTS_MAX) return;
    this.#requestedGaps.add(node);
    this.#antiEntropy.askFor(from, [leafOf(node)], nowMs);
  }
}

/**
 * Sends this node's small endpoint changes directly to every member of a small cluster. Each member
 * then handles one packet instead of sixteen with epidemic gossip. A node that has recently lost
 * SWIM pings sends each change twice. Anti-entropy repairs the remaining loss.
 */
class DirectBroadcast {
  readonly #parts: DirectBroadcastParts;
  #repeat: Repeat | undefined;
  #left = DIRECT_BROADCASTS_MAX;

  constructor(parts: DirectBroadcastParts) {
    this.#parts = parts;
  }

  /** Time at which {@link tick} must resend the last update, or Infinity. */
  get nextMs(): number {
    return this.#repeat?.atMs ?? Number.POSITIVE_INFINITY;
  }

  /** Sends the changes after `since` to all members. Returns false if they must use gossip. */
  offer(since: RecordVersion, nowMs: number): boolean {
    const { table, tuning, messageBytesMax, peers, lossAtMs, send } = this.#parts;
    if (this.#left === 0) return false;
    // Include the previous change if it still awaits its second transmission.
    const delta = table.deltaFor(since.node, this.#repeat?.since ?? since);
    // A first announcement uses epidemic gossip, because the node does not know all members yet.
    if (delta === undefined || delta.since === 0) return false;
    const members = [...peers()];
    if (members.length === 0 || members.length > DIRECT_PEERS_MAX) return false;
    const message = encodeEndpointMessage({ kind: 'delta', delta, isDirect: true });
    if (message.length > messageBytesMax) return false;
    for (const member of members) send(member, [message]);
    this.#left--;
    const repeat = { since, until: delta, message, atMs: nowMs + tuning.gossipIntervalMs };
    this.#repeat = nowMs - lossAtMs() < LOSSY_MS ? repeat : undefined;
    return true;
  }

  /** Resends the last endpoint change to all members if its second transmission is due. */
  tick(nowMs: number): void {
    const repeat = this.#repeat;
    if (repeat === undefined || nowMs < repeat.atMs) return;
    this.#repeat = undefined;
    for (const member of this.#parts.peers()) this.#parts.send(member, [repeat.message]);
  }

  /** Cancels the second transmission of changes that all members have confirmed. */
  confirmed(version: RecordVersion): void {
    if (this.#repeat !== undefined && !isNewer(this.#repeat.until, version))
      this.#repeat = undefined;
  }

  /** Resets the limit on direct updates, once per anti-entropy round. */
  renew(): void {
    this.#left = DIRECT_BROADCASTS_MAX;
  }
}
