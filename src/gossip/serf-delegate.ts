import type { BroadcastQueue } from './broadcast-queue.ts';
import { crc32 } from './checksums.ts';
import type { GossipTuning } from './config.ts';
import type { MemberChange, Outbox } from './effects.ts';
import type { MemberState } from './member.ts';
import { MESSAGE_TYPE } from './messages.ts';
import {
  decodeSerfMessage,
  encodeIntent,
  encodeUserState,
  type Intent,
  LamportClock,
  type SerfMessage,
  type SerfState,
} from './serf-messages.ts';

/** Retention time of an intent about a node that is not a member (serf `RecentIntentTimeout`). */
const INTENT_RETENTION_MS = 300_000;
/** Room for the CRC and compound headers. A broadcast that does not fit would stay queued. */
const PACKET_OVERHEAD_BYTES = 16;

/** Number of Lamport times kept to detect duplicates (serf `EventBuffer`, `QueryBuffer`). */
export const RECENT_TIMES = 512;
/** Maximum number of messages kept per Lamport time, far above normal load. serf has no limit. */
export const RECENT_PER_TIME_MAX = 64;

export interface SerfDelegateParts {
  readonly tuning: Pick<GossipTuning, 'membersMax' | 'packetBytesMax'>;
  readonly outbox: Pick<Outbox, 'count'>;
  /** Queue of broadcasts for all members, both weft nodes and serf agents. */
  readonly queue: Pick<BroadcastQueue, 'push' | 'has'>;
  readonly self: string;
  readonly members: () => Iterable<{ readonly name: string; readonly state: MemberState }>;
  readonly stateOf: (name: string) => MemberState | undefined;
  /** Marks a failed member as left, for example after a force-leave. */
  readonly declareLeft: (name: string) => void;
}

/** Latest serf join or leave intent of a member. */
interface Status {
  /** Lamport time of the intent. */
  time: number;
  /** True if the member has announced its leave, so that its departure is not a failure. */
  leaving: boolean;
}

/**
 * Result of checking a serf event or query for duplicates. Only a 'new' message is rebroadcast.
 * 'old' means too old to check, and 'full' means that no room is left to remember the message.
 */
export type Admission = 'new' | 'seen' | 'old' | 'full';

/**
 * Implements the part of serf that every member must run (serf delegate.go, serf.go). This covers
 * the Lamport clocks and the join and leave intents. Events and queries are rebroadcast, but
 * queries get no response.
 */
export class SerfDelegate {
  readonly #parts: SerfDelegateParts;
  readonly #clock = new LamportClock();
  readonly #events = new RecentMessages();
  readonly #queries = new RecentMessages();
  /** Latest intent by member. BOUNDED by the members: {@link collect} removes former ones. */
  readonly #statuses = new Map<string, Status>();
  /** Latest intents about nodes that are not members. BOUNDED by `membersMax`. */
  readonly #intents = new Map<string, Intent & { readonly untilMs: number }>();
  #leaving = false;

  constructor(parts: SerfDelegateParts) {
    this.#parts = parts;
  }

  /** Handles the payload of a memberlist `user` message. Rebroadcasts each new message once. */
  receive(payload: Uint8Array, nowMs: number): void {
    const message = decodeSerfMessage(payload);
    if (typeof message === 'string') {
      this.#parts.outbox.count(`serf_message_${message}`);
    } else if (this.#shouldRebroadcast(message, nowMs)) {
      this.#broadcast(keyOf(message), payload);
    }
  }

  /** Encodes serf's state for a push/pull, with weft's state as an extra field. */
  wrapState(weft: Uint8Array): Uint8Array {
    const members = [...this.#parts.members()];
    const serf: SerfState = {
      time: this.#clock.time,
      statusTimes: new Map(
        members.map(({ name }) => [name, this.#statuses.get(name)?.time ?? 0] as const),
      ),
      left: members.filter(({ state }) => state === 'left').map(({ name }) => name),
      eventTime: this.#events.clock.time,
      queryTime: this.#queries.clock.time,
    };
    return encodeUserState({ serf, weft });
  }

  /** Merges serf's state from a push/pull. Call after merging the push/pull's members. */
  merge(state: SerfState, nowMs: number): void {
    // serf sends the next unused time of each clock, so subtract one.
    this.#clock.witness(Math.max(0, state.time - 1));
    this.#events.clock.witness(Math.max(0, state.eventTime - 1));
    this.#queries.clock.witness(Math.max(0, state.queryTime - 1));
    const left = new Set(state.left);
    for (const node of left) {
      // serf's state omits the time at which a member left. Assume its last intent's plus one.
      const time = Math.min((state.statusTimes.get(node) ?? 0) + 1, Number.MAX_SAFE_INTEGER);
      this.#applyIntent({ kind: 'leave', time, node }, nowMs);
    }
    for (const [node, time] of state.statusTimes) {
      if (!left.has(node) && time > 0) this.#applyIntent({ kind: 'join', time, node }, nowMs);
    }
  }

  /** Broadcasts a join intent that supersedes all known intents about this node. */
  announceJoin(): void {
    // Unlike serf, increment the Lamport clock before announcing a join. Peers may have recorded
    // this node's previous leave one Lamport tick late, and the join must be newer.
    this.#announce('join', this.#clock.increment());
  }

  /** Broadcasts a leave intent. Afterwards this node no longer refutes its leave intents. */
  announceLeave(): void {
    this.#leaving = true;
    const { time } = this.#clock;
    this.#clock.increment();
    this.#announce('leave', time);
  }

  /** True once this node's latest serf join or leave intent has used up its retransmissions. */
  get announced(): boolean {
    return !this.#parts.queue.has(intentKey(this.#parts.self));
  }

  /** Applies a member's pending intent when it joins, returns or fails. */
  memberChanged(change: MemberChange, name: string): void {
    if (change === 'joined' || change === 'returned') {
      const intent = this.#intents.get(name);
      this.#intents.delete(name);
      const status = this.#statusOf(name);
      status.leaving = intent?.kind === 'leave' && intent.time > status.time;
      status.time = Math.max(status.time, intent?.time ?? 0);
    } else if (change === 'failed' && this.#statuses.get(name)?.leaving === true) {
      this.#parts.declareLeft(name);
    }
  }

  /** Discards the serf intents of former members, and expired intents about non-members. */
  collect(nowMs: number): void {
    for (const name of this.#statuses.keys()) {
      if (this.#parts.stateOf(name) === undefined) this.#statuses.delete(name);
    }
    for (const [name, { untilMs }] of this.#intents) {
      if (untilMs <= nowMs) this.#intents.delete(name);
    }
  }

  /** Processes an intent, event or query, and returns true if it must be rebroadcast. */
  #shouldRebroadcast(message: SerfMessage, nowMs: number): boolean {
    if (message.kind !== 'event' && message.kind !== 'query')
      return this.#applyIntent(message, nowMs);
    const recent = message.kind === 'event' ? this.#events : this.#queries;
    const admission = recent.admit(message.time, keyOf(message));
    if (admission === 'old' || admission === 'full') {
      this.#parts.outbox.count(`serf_${message.kind}_${admission}`);
    }
    return admission === 'new' && (message.kind === 'event' || message.broadcast);
  }

  /** Returns true for a new intent (serf.go `handleNodeJoinIntent`, `handleNodeLeaveIntent`). */
  #applyIntent(intent: Intent, nowMs: number): boolean {
    const { kind, time, node } = intent;
    const { self, stateOf, declareLeft } = this.#parts;
    this.#clock.witness(time);
    const state = stateOf(node);
    if (state === undefined) return this.#keepIntent(intent, nowMs);
    const status = this.#statusOf(node);
    if (time <= status.time) return false;
    if (kind === 'leave' && node === self && !this.#leaving) {
      this.announceJoin();
      return false;
    }
    status.time = time;
    status.leaving = kind === 'leave';
    if (kind === 'leave' && state === 'dead') declareLeft(node);
    return true;
  }

  #keepIntent(intent: Intent, nowMs: number): boolean {
    const { node, time } = intent;
    const known = this.#intents.get(node);
    if (known !== undefined && time <= known.time) return false;
    if (known === undefined && this.#intents.size >= this.#parts.tuning.membersMax) {
      // Drop the new intent. An evicted old one would look new again and circulate forever.
      this.#parts.outbox.count('serf_intents_full');
      return false;
    }
    this.#intents.set(node, { ...intent, untilMs: nowMs + INTENT_RETENTION_MS });
    return true;
  }

  #announce(kind: Intent['kind'], time: number): void {
    const { self } = this.#parts;
    this.#clock.witness(time);
    const status = this.#statusOf(self);
    status.time = Math.max(status.time, time);
    this.#broadcast(intentKey(self), encodeIntent({ kind, time, node: self }));
  }

  #broadcast(key: string, payload: Uint8Array): void {
    if (payload.length + PACKET_OVERHEAD_BYTES > this.#parts.tuning.packetBytesMax) {
      this.#parts.outbox.count('serf_message_too_large');
      return;
    }
    const message = new Uint8Array(payload.length + 1);
    message[0] = MESSAGE_TYPE.user;
    message.set(payload, 1);
    this.#parts.queue.push(key, message);
  }

  #statusOf(name: string): Status {
    const known = this.#statuses.get(name);
    if (known !== undefined) return known;
    const status = { time: 0, leaving: false };
    this.#statuses.set(name, status);
    return status;
  }
}

/**
 * Detects duplicate serf events or queries by their Lamport time and their content or ID (serf.go
 * `handleUserEvent`, `handleQuery`). The history is BOUNDED to {@link RECENT_TIMES} Lamport times
 * with {@link RECENT_PER_TIME_MAX} messages each.
 */
export class RecentMessages {
  readonly clock: LamportClock = new LamportClock();
  readonly #slots: { time: number; keys: Set<string> }[] = [];

  /** Advances the clock past the time of an event or query, and remembers it if it is new. */
  admit(time: number, key: string): Admission {
    this.clock.witness(time);
    if (time + RECENT_TIMES < this.clock.time) return 'old';
    const slot = this.#slots[time % RECENT_TIMES];
    if (slot === undefined || slot.time < time) {
      this.#slots[time % RECENT_TIMES] = { time, keys: new Set([key]) };
      return 'new';
    }
    if (slot.time > time) return 'old';
    if (slot.keys.has(key)) return 'seen';
    if (slot.keys.size >= RECENT_PER_TIME_MAX) return 'full';
    slot.keys.add(key);
    return 'new';
  }
}

function intentKey(node: string): string {
  return `intent ${node}`;
}

/** Returns a message's identity for duplicate detection and in the broadcast queue. */
function keyOf(message: SerfMessage): string {
  switch (message.kind) {
    case 'event': {
      const { name, payload, time } = message;
      const contents = `${name.length} ${crc32(name)} ${payload.length} ${crc32(payload)}`;
      return `event ${time} ${contents}`;
    }
    case 'query':
      return `query ${message.time} ${message.id}`;
    default:
      return intentKey(message.node);
  }
}
