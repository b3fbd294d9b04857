import type { Random } from '../core/capabilities.ts';
import type { GossipTuning } from './config.ts';
import type { Outbox } from './effects.ts';
import { isLive, type Member } from './member.ts';
import type { MemberTable } from './member-table.ts';
import { formatPeer, type PeerAddress } from './peer-address.ts';
import { Periodic } from './periodic.ts';

/** Maximum number of remembered seeds. A further one evicts the one supplied longest ago. */
export const SEEDS_MAX = 64;

export interface ReconnectorParts {
  readonly tuning: GossipTuning;
  readonly random: Random;
  readonly table: MemberTable;
  readonly outbox: Outbox;
  /** Returns the failed members that have left the member table and wait for a reconnect. */
  readonly failed: () => Iterable<Member>;
}

/**
 * Chooses gossip peers to contact so that partitions heal. An isolated node contacts its seeds. Any
 * other node contacts failed members, and seeds that are not live members.
 */
export class Reconnector {
  readonly #parts: ReconnectorParts;
  /** Seeds, least recently supplied first. BOUNDED by {@link SEEDS_MAX}. */
  readonly #seeds = new Map<string, PeerAddress>();
  /** Latest list of seeds, kept to recognize new ones. BOUNDED by {@link SEEDS_MAX}. */
  #listed: ReadonlySet<string> = new Set();
  #joinTurn: Periodic;
  readonly #reconnectTurn: Periodic;

  constructor(parts: ReconnectorParts, nowMs: number) {
    const { tuning, random } = parts;
    this.#parts = parts;
    this.#joinTurn = new Periodic(nowMs + tuning.joinRetryMs);
    this.#reconnectTurn = new Periodic(nowMs + random.next() * tuning.reconnectIntervalMs);
  }

  /** Time of the next join attempt. Infinity with live peers: the probe timer then reconnects. */
  get nextMs(): number {
    return this.#parts.table.liveCount <= 1 ? this.#joinTurn.nextMs : Number.POSITIVE_INFINITY;
  }

  /**
   * Updates the seeds, and returns the new ones to contact now. All members get the same list, so
   * only a few random members contact each new seed.
   */
  list(seeds: readonly PeerAddress[], nowMs: number): PeerAddress[] {
    const { tuning, table, random } = this.#parts;
    const before = this.#listed;
    this.#listed = new Set(seeds.slice(0, SEEDS_MAX).map(formatPeer));
    const added = this.add(seeds).filter((seed) => !before.has(formatPeer(seed)));
    const share = tuning.gossipNodes / table.liveCount;
    const chosen = before.size === 0 ? added : added.filter(() => random.next() < share);
    if (chosen.length > 0) this.#joinTurn = new Periodic(nowMs + tuning.joinRetryMs);
    // One response is enough to join. If this node stays alone, the retry contacts all seeds.
    return chosen.slice(0, tuning.gossipNodes);
  }

  /** Remembers the seeds, and returns those that belong to no live member. */
  add(seeds: readonly PeerAddress[]): PeerAddress[] {
    if (seeds.length > SEEDS_MAX) this.#parts.outbox.count('seeds_full');
    for (const seed of seeds.slice(0, SEEDS_MAX)) {
      this.#seeds.delete(formatPeer(seed));
      this.#seeds.set(formatPeer(seed), seed);
    }
    for (const oldest of this.#seeds.keys()) {
      if (this.#seeds.size > SEEDS_MAX) this.#seeds.delete(oldest);
    }
    return this.#lostSeeds().filter((seed) => seeds.includes(seed));
  }

  /** Returns the peers that are due for a push/pull to join or reconnect. */
  tick(nowMs: number): PeerAddress[] {
    const { tuning, table } = this.#parts;
    const isAlone = table.liveCount <= 1;
    const joins = this.#joinTurn.take(nowMs, tuning.joinRetryMs);
    const reconnects = this.#reconnectTurn.take(nowMs, tuning.reconnectIntervalMs);
    if (isAlone) return joins ? this.#lostSeeds() : [];
    return reconnects ? this.#pickLostPeer() : [];
  }

  /**
   * Picks at most one random failed member or non-live seed to reconnect to. The cluster as a whole
   * tries each such peer about once per reconnect interval (serf `reconnect`).
   */
  #pickLostPeer(): PeerAddress[] {
    const { random, table, failed } = this.#parts;
    const dead = [...table.troubled()].filter(({ state }) => state === 'dead');
    const lost = [...dead, ...failed(), ...this.#lostSeeds()];
    if (random.next() >= lost.length / table.liveCount) return [];
    const peer = lost[Math.floor(random.next() * lost.length)];
    return peer === undefined ? [] : [peer];
  }

  /** Returns the gossip seed addresses that belong to no live member. */
  #lostSeeds(): PeerAddress[] {
    const lost = new Map(this.#seeds);
    if (lost.size === 0) return [];
    for (const member of this.#parts.table.values()) {
      if (isLive(member)) lost.delete(formatPeer(member));
    }
    return [...lost.values()];
  }
}
