import type { Json } from '../core/store.ts';
import type { MemberView } from './member.ts';
import type { PeerAddress } from './peer-address.ts';

/**
 * Kind of change to a member:
 * - 'joined': first seen, or back after leaving
 * - 'updated': new metadata or address
 * - 'suspected', 'refuted': a suspicion started, or the member refuted it
 * - 'failed', 'left': declared dead, or left gracefully
 * - 'returned': alive again after a failure
 */
export type MemberChange =
  | 'joined'
  | 'updated'
  | 'suspected'
  | 'refuted'
  | 'failed'
  | 'left'
  | 'returned';

/** Entry of the endpoint table. The agent defines the meaning of the value. */
export interface Endpoint {
  readonly key: string;
  readonly value: Json;
}

/** Change to the visible endpoints of one node. */
export interface EndpointChange {
  readonly node: string;
  readonly added: readonly Endpoint[];
  readonly changed: readonly Endpoint[];
  readonly removed: readonly string[];
}

/**
 * Event that gossip reports to the agent. 'conflict' means that a node at another address claims
 * the name of `member`.
 */
export type GossipEvent =
  | { readonly kind: 'member'; readonly change: MemberChange; readonly member: MemberView }
  | { readonly kind: 'conflict'; readonly member: MemberView; readonly claimed: PeerAddress }
  | ({ readonly kind: 'endpoints' } & EndpointChange)
  /**
   * Request from the peer `to` for a confirmation once the agent has applied all earlier events.
   */
  | { readonly kind: 'confirm'; readonly to: PeerAddress; readonly id: number }
  /** Result of a confirmation request. All members except `missing` have applied the records. */
  | { readonly kind: 'settled'; readonly id: number; readonly missing: readonly string[] }
  | { readonly kind: 'leaveFinished' };

/**
 * Instruction to start a push/pull: connect, write `bytes`, read the peer's state, and pass it to
 * `Gossip.pushPullReply`. `Wire` encodes and decodes the stream.
 */
export interface PushPullEffect {
  readonly kind: 'pushPull';
  readonly to: PeerAddress;
  /** Complete stream message, to be passed to {@link Wire.sealStream}. */
  readonly bytes: Uint8Array;
  /** Reason for the push/pull: 'join' contacts a seed or a lost member, and 'sync' is periodic. */
  readonly purpose: 'join' | 'sync';
}

/** Instruction to ping a member over TCP because the member does not respond over UDP. */
export interface StreamPingEffect {
  readonly kind: 'streamPing';
  readonly to: PeerAddress;
  readonly bytes: Uint8Array;
  /** Sequence number that the ack must carry. */
  readonly sequence: number;
  /** Timeout for the ack to the TCP ping. */
  readonly timeoutMs: number;
}

/**
 * Instruction to send a request over TCP: write `bytes`, read one user message, and pass its
 * payload back to `Gossip`.
 */
export interface AskEffect {
  readonly kind: 'ask';
  readonly to: PeerAddress;
  /** Complete stream message, to be passed to {@link Wire.sealStream}. */
  readonly bytes: Uint8Array;
}

/** Action that the caller must perform, in order. The gossip code performs no I/O itself. */
export type Effect =
  | { readonly kind: 'send'; readonly to: PeerAddress; readonly bytes: Uint8Array }
  | PushPullEffect
  | StreamPingEffect
  | AskEffect
  | { readonly kind: 'event'; readonly event: GossipEvent };

/** Collector for the effects and drop counters of all parts of one gossip state machine. */
export class Outbox {
  #effects: Effect[] = [];
  #settled = 0;
  /** Counters by drop reason. BOUNDED: the source code has a fixed set of reasons. */
  readonly #counters = new Map<string, number>();

  push(effect: Effect): void {
    this.#effects.push(effect);
  }

  event(event: GossipEvent): void {
    this.#effects.push({ kind: 'event', event });
  }

  count(name: string): void {
    this.#counters.set(name, (this.#counters.get(name) ?? 0) + 1);
  }

  /** Returns the effects added since the last call or {@link drain}, without removing them. */
  unsettled(): Effect[] {
    const effects = this.#effects.slice(this.#settled);
    this.#settled = this.#effects.length;
    return effects;
  }

  /** Removes and returns all effects. */
  drain(): Effect[] {
    const effects = this.#effects;
    this.#effects = [];
    this.#settled = 0;
    return effects;
  }

  counters(): Record<string, number> {
    return Object.fromEntries(this.#counters);
  }
}
