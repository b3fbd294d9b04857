import type { Random } from '../../../core/capabilities.ts';
import { farthestMs, type RoundTripOf } from '../../../core/distance.ts';
import { bytesEqual } from '../../../gossip/bytes.ts';

/** Timeouts count ticks, so an agent that stalls does not blame its peers for the lost time. */
export const TICK_MS = 250;
/** Numbers of unanswered checks after which a peer is late, and after which a peer has failed. */
const LATE_CHECKS = 2;
const FAILED_CHECKS = 5;
/** Maximum number of unanswered checks of a peer that counts as reachable. */
const REACHABLE_CHECKS = 2;
/** Length of a reachability check in ticks. It outlasts {@link FAILED_CHECKS}. */
const REACH_CHECK_TICKS = 8;
/** Number of ticks after which the answers to a reachability check count. */
const REACH_CHECK_WAIT_TICKS = 2;
export const NONCE_BYTES = 8;

/**
 * Part of the cluster that a node reaches:
 * - `managers`: most of the managers
 * - `peers`: too few managers, but so many nodes that the managers are probably down
 * - `isolated`: too few nodes, so the node is probably on the small side of a partition
 */
export type Reach = 'managers' | 'peers' | 'isolated';

/** Nodes that a reachability check asks. The lists may include this node. */
export interface Witnesses {
  readonly managers: readonly string[];
  readonly workers: readonly string[];
}

export interface Check {
  readonly node: string;
  readonly nonce: Uint8Array;
}

interface Peer {
  /** Value of the checks since the last answer. A replayed answer thus counts for nothing. */
  nonce: Uint8Array;
  /** Number of checks that have been unanswered for a whole tick. */
  missed: number;
  isAsked: boolean;
  hasAnswered: boolean;
}

/**
 * Failure detector for the few peers that matter to this node's floating addresses. After a sign of
 * trouble, a reachability check among witnesses tells the failure of a peer from this node's own
 * isolation.
 */
export class PeerLiveness {
  readonly #random: Random;
  readonly #self: string;
  /** Peers that get checks. The map is BOUNDED by the nodes of the cluster. */
  #peers = new Map<string, Peer>();
  #witnesses: Witnesses = { managers: [], workers: [] };
  /**
   * Witnesses that failed while this node reached enough others. Reachability checks do not count
   * them, so the last of several nodes that fail in turn is not isolated. The set is BOUNDED by the
   * witnesses.
   */
  #excused = new Set<string>();
  #reach: Reach = 'isolated';
  /**
   * Whole ticks in the round trip to the farthest witness. They lengthen all timeouts alike, so that
   * a reachability check still ends before a peer counts as failed.
   */
  #distanceTicks = 0;
  /** Ticks since the start of the current reachability check, and until its end. */
  #reachCheck: { age: number; left: number } | undefined;

  constructor(random: Random, self: string) {
    this.#random = random;
    this.#self = self;
  }

  get reach(): Reach {
    return this.#reach;
  }

  setWitnesses(witnesses: Witnesses): void {
    this.#witnesses = witnesses;
    this.#excused = new Set(this.#allWitnesses.filter((node) => this.#excused.has(node)));
  }

  /** Adapts the timeouts to the current round-trip times. */
  measure(roundTripOf: RoundTripOf): void {
    this.#distanceTicks = Math.floor(farthestMs(this.#allWitnesses, roundTripOf) / TICK_MS);
  }

  /** Starts a reachability check, or prolongs the current one. */
  checkReach(): void {
    this.#reachCheck = {
      age: this.#reachCheck?.age ?? 0,
      left: REACH_CHECK_TICKS + this.#distanceTicks,
    };
  }

  /** Counts the checks that are still unanswered, and judges the reachability check. */
  advance(): void {
    for (const peer of this.#peers.values()) if (peer.isAsked) peer.missed += 1;
    const reachCheck = this.#reachCheck;
    if (reachCheck === undefined) return;
    if (reachCheck.age >= REACH_CHECK_WAIT_TICKS + this.#distanceTicks) this.#judge();
    if (reachCheck.left === 0) this.#reachCheck = undefined;
  }

  /** Returns this tick's checks of `partners`, and of the witnesses of a reachability check. */
  checks(partners: ReadonlySet<string>): Check[] {
    if ([...partners].some((node) => this.isLate(node))) this.checkReach();
    const nodes = new Set(partners);
    if (this.#reachCheck !== undefined) {
      this.#reachCheck.age += 1;
      this.#reachCheck.left -= 1;
      for (const node of this.#allWitnesses) nodes.add(node);
    }
    nodes.delete(this.#self);
    this.#peers = new Map([...nodes].map((id) => [id, this.#peers.get(id) ?? this.#newPeer()]));
    return [...this.#peers].map(([node, peer]) => {
      peer.isAsked = true;
      return { node, nonce: peer.nonce };
    });
  }

  /** Takes the answer to a check. Ignores an unknown nonce. */
  answered(nonce: Uint8Array): void {
    for (const [node, peer] of this.#peers) {
      if (!bytesEqual(peer.nonce, nonce)) continue;
      this.#peers.set(node, { ...this.#newPeer(), hasAnswered: true });
      this.#excused.delete(node);
      return;
    }
  }

  /** Checks whether a peer has answered recently. */
  isReachable(node: string): boolean {
    const peer = this.#peers.get(node);
    return node === this.#self || (peer?.hasAnswered === true && !this.#isOverdue(peer));
  }

  isLate(node: string): boolean {
    return (this.#peers.get(node)?.missed ?? 0) >= LATE_CHECKS;
  }

  hasFailed(node: string): boolean {
    return (this.#peers.get(node)?.missed ?? 0) >= FAILED_CHECKS + this.#distanceTicks;
  }

  #isOverdue({ missed }: Peer): boolean {
    return missed > REACHABLE_CHECKS + this.#distanceTicks;
  }

  get #allWitnesses(): readonly string[] {
    return [...this.#witnesses.managers, ...this.#witnesses.workers];
  }

  #newPeer(): Peer {
    const nonce = this.#random.bytes(NONCE_BYTES);
    return { nonce, missed: 0, isAsked: false, hasAnswered: false };
  }

  #judge(): void {
    const wasIsolated = this.#reach === 'isolated';
    this.#reach = this.#count();
    if (this.#reach === 'isolated') return;
    // Silence during this node's own isolation says nothing about a peer.
    for (const peer of wasIsolated ? this.#peers.values() : []) {
      if (this.#isOverdue(peer)) Object.assign(peer, { missed: 0, hasAnswered: false });
    }
    for (const node of this.#allWitnesses) if (this.hasFailed(node)) this.#excused.add(node);
  }

  #count(): Reach {
    const { managers, workers } = this.#witnesses;
    const reached = (nodes: readonly string[]): number =>
      nodes.filter((node) => this.isReachable(node)).length;
    if (2 * reached(managers) > managers.length) return 'managers';
    const voters = this.#allWitnesses.filter((node) => !this.#excused.has(node));
    if (2 * reached(voters) >= voters.length) return 'peers';
    const hasAllWorkers = workers.every((id) => this.#excused.has(id) || this.isReachable(id));
    return hasAllWorkers && !managers.includes(this.#self) ? 'peers' : 'isolated';
  }
}
