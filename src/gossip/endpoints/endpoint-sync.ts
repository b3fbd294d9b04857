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

/**
 * Bytes reserved in a gossip packet for memberlist's CRC and compound headers around a user
 * message.
 */
const PACKET_OVERHEAD_BYTES = 16;
/**
 * Maximum number of packets for broadcasting one batch of this node's endpoint changes. Peers fetch
 * any further changes through anti-entropy.
 */
const BROADCAST_PACKETS_MAX = 8;
/**
 * Maximum number of nodes whose missed endpoint changes this node requests per anti-entropy round.
 */
const GAP_REQUESTS_MAX = 256;

/**
 * Maximum number of peers to which a node sends its endpoint changes directly. Larger clusters use
 * epidemic gossip.
 */
const DIRECT_PEERS_MAX = 128;
/**
 * Maximum number of endpoint updates that a node sends directly to all members per anti-entropy
 * round. Further updates use epidemic gossip, which batches them into fewer packets.
 */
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
  /** Returns the time in milliseconds since the epoch. */
  readonly epochMs: () => number;
  /** Queue of broadcasts that piggyback on the membership protocol's packets. */
  readonly queue: BroadcastQueue;
  /**
   * Moves the next gossip transmission ahead of its regular interval. Called when a broadcast
   * enters an empty queue.
   */
  readonly hasten: (nowMs: number) => void;
  /** Sends encoded memberlist user messages to a peer, one per UDP packet. */
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
  /** Sends this node's view of a member's SWIM state, such as alive or dead, to a peer. */
  readonly sendMemberState: (to: PeerAddress, node: string) => void;
  /**
   * Checks whether a packet's source address belongs to a live gossip member. Any other source
   * address may be forged.
   */
  readonly isPeer: (peer: PeerAddress) => boolean;
  /**
   * Lists the other live gossip members that run weft, and therefore replicate the endpoint table.
   */
  readonly peers: () => Iterable<PeerAddress & { readonly name: string }>;
  /** Returns the time at which a direct SWIM ping last went unanswered. */
  readonly lossAtMs: () => number;
  /** Sends a memberlist user message to a peer over TCP, as a request that expects a response. */
  readonly ask: (to: PeerAddress, payload: Uint8Array) => void;
}

/** Statistics on the synchronization of the endpoint table with other nodes. */
export interface SyncStats {
  /** Number of times that a peer's root hash of the endpoint table differed from this node's. */
  readonly mismatches: number;
  /**
   * Number of endpoint updates that this node missed as broadcasts and received through
   * anti-entropy.
   */
  readonly repairs: number;
  /**
   * Propagation delay of each node's latest endpoint change to this node, in milliseconds. Includes
   * the clock skew between the two nodes.
   */
  readonly lagMs: ReadonlyMap<string, number>;
}

interface DirectBroadcastParts {
  readonly tuning: GossipTuning;
  readonly table: Pick<EndpointTable, 'deltaFor'>;
  readonly messageBytesMax: number;
  /**
   * Lists the other live gossip members that run weft, and therefore replicate the endpoint table.
   */
  readonly peers: () => Iterable<PeerAddress>;
  /** Returns the time at which a direct SWIM ping last went unanswered. */
  readonly lossAtMs: () => number;
  readonly send: (to: PeerAddress, messages: readonly Uint8Array[]) => void;
}

/**
 * Endpoint update that has been sent to all members once and will be sent again in case of packet
 * loss.
 */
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
  /** Tracker of which members have confirmed that they applied this node's endpoint changes. */
  readonly confirmation: RecordConfirmation;
  readonly #parts: EndpointSyncParts;
  readonly #direct: DirectBroadcast;
  readonly #pull: EndpointPull;
  readonly #antiEntropy: AntiEntropy;
  readonly #messageBytesMax: number;
  /** Latest version of this node's endpoint record that has been broadcast. */
  #flushed: Omit<RecordVersion, 'node'>;
  /**
   * Nodes whose missed endpoint changes this node has requested in the current anti-entropy round.
   * The set is BOUNDED by {@link GAP_REQUESTS_MAX}.
   */
  readonly #requestedGaps = new Set<string>();
  /**
   * Payload of the last endpoint broadcast that was fully applied. Duplicates of this payload are
   * dropped without decoding.
   */
  #lastApplied: Uint8Array | undefined;
  #repairs = 0;
  /**
   * Propagation delay of the latest endpoint change, by originating node. The map is BOUNDED by
   * `membersMax`.
   */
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

  /**
   * Time at which the next endpoint update or confirmation request is due for retransmission by
   * {@link tick}.
   */
  get nextMs(): number {
    return Math.min(this.confirmation.nextMs, this.#direct.nextMs);
  }

  /** True unless the endpoint table has recently and repeatedly differed from the peers' tables. */
  get isInSync(): boolean {
    return this.#antiEntropy.isInSync;
  }

  /**
   * Retransmits this node's endpoint updates and confirmation requests whose timers have expired.
   */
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

  /**
   * Marks this node's endpoints as already broadcast, after the endpoint table was restored from a
   * snapshot.
   */
  restored(): void {
    this.#flushed = this.#parts.table.ownVersion;
    this.#parts.queue.clear();
  }

  /** Starts an anti-entropy round by sending the endpoint table's root hash to `peers`. */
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

  /**
   * Handles a peer's TCP request for the endpoint changes that the peer lacks.
   *
   * @returns the response, or undefined if `payload` is not a {@link PullRequest}
   */
  serve(payload: Uint8Array): Uint8Array | undefined {
    const message = decodeEndpointMessage(payload);
    if (typeof message === 'string' || message.kind !== 'pull') return undefined;
    for (const version of message.versions) this.#parts.table.outbid(version);
    return this.#pull.serve(message);
  }

  /** Handles a peer's response to this node's TCP request for endpoint changes. */
  answered(to: PeerAddress, payload: Uint8Array, nowMs: number): void {
    if (!this.#pull.answered(to, payload, nowMs)) this.#parts.outbox.count('pull_malformed');
  }

  /** Handles the failure of this node's TCP request for a peer's endpoint changes. */
  unanswered(to: PeerAddress): void {
    this.#pull.unanswered(to);
  }

  /**
   * Returns the endpoint table's root hash, encoded as application state for a memberlist
   * push/pull.
   */
  state(): Uint8Array {
    return encodeEndpointPayload({ kind: 'summary', summary: this.#parts.table.summary() });
  }

  /**
   * Checks whether the application state in a push/pull comes from a weft node whose endpoint table
   * differs from this node's.
   */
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

  /**
   * Applies a broadcast change of a node's endpoints. Forwards a new change, unless the originating
   * node sent it to all members itself.
   */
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

  /**
   * Starts to fetch endpoint records over TCP, but only from a live member. Unknown senders must
   * not trigger connections or use up the limit on concurrent transfers.
   */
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
    this.#lagMs.delete(node); // Reinsert the node to keep the map ordered by last update.
    this.#lagMs.set(node, Math.max(0, epochMs() - atMs));
    const [oldest] = this.#lagMs.keys();
    if (this.#lagMs.size > tuning.membersMax && oldest !== undefined) this.#lagMs.delete(oldest);
  }

  /**
   * Rebroadcasts a received endpoint update as is. Call only for updates that are new to this node,
   * or the broadcast would never end.
   */
  #rebroadcast(
    { node, generation, since, version }: Delta,
    payload: Uint8Array,
    nowMs: number,
  ): void {
    // Do not forward an oversized endpoint update, which weft never creates. It would fit no packet
    // and stay queued forever.
    if (payload.length >= this.#messageBytesMax) return;
    const message = new Uint8Array(payload.length + 1);
    message[0] = MESSAGE_TYPE.user; // The decoder stripped memberlist's type byte.
    message.set(payload, 1);
    this.#broadcast(`${node}/${generation}/${since}-${version}`, message, nowMs);
  }

  #broadcast(name: string, message: Uint8Array, nowMs: number): void {
    const { queue, hasten } = this.#parts;
    // Gossip ahead of schedule only if the broadcast queue was empty. Further broadcasts wait for
    // the gossip interval.
    if (queue.size === 0) hasten(nowMs);
    queue.push(name, message);
  }

  /**
   * Requests the missed changes of one node's endpoints from a peer that has a newer copy of them.
   */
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

  /**
   * Time at which {@link tick} must resend the last endpoint update, or Infinity if no
   * retransmission is pending.
   */
  get nextMs(): number {
    return this.#repeat?.atMs ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Sends this node's endpoint changes after version `since` directly to all members.
   *
   * @returns false if the changes must use epidemic gossip instead
   */
  offer(since: RecordVersion, nowMs: number): boolean {
    const { table, tuning, messageBytesMax, peers, lossAtMs, send } = this.#parts;
    if (this.#left === 0) return false;
    // Include the previous endpoint change in this message if that change still awaits its second
    // transmission.
    const delta = table.deltaFor(since.node, this.#repeat?.since ?? since);
    // A node's first endpoint announcement uses epidemic gossip, because the node does not know all
    // members yet.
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

  /**
   * Cancels the second transmission of endpoint changes that all members have already confirmed.
   */
  confirmed(version: RecordVersion): void {
    if (this.#repeat !== undefined && !isNewer(this.#repeat.until, version))
      this.#repeat = undefined;
  }

  /**
   * Resets the limit on endpoint updates sent directly to all members. Called once per anti-entropy
   * round.
   */
  renew(): void {
    this.#left = DIRECT_BROADCASTS_MAX;
  }
}
