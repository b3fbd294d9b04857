import type { Random } from '../core/capabilities.ts';
import type { GossipTuning } from './config.ts';
import type { Outbox } from './effects.ts';
import { isLive, type Member } from './member.ts';
import type { MemberTable } from './member-table.ts';
import { formatPeer, type PeerAddress } from './peer-address.ts';
import { Periodic } from './periodic.ts';

/**
 * Maximum number of seed addresses that gossip remembers for rejoining. A further seed evicts the
 * seed that was supplied longest ago.
 */
export const SEEDS_MAX = 64;

export interface ReconnectorParts {
  readonly tuning: GossipTuning;
  readonly random: Random;
  readonly table: MemberTable;
  readonly outbox: Outbox;
  /**
   * Returns the failed members that were removed from the member table but are remembered for
   * reconnects.
   */
  readonly failed: () => Iterable<Member>;
}

/**
 * Chooses gossip peers to contact so that partitions heal. An isolated node contacts its seeds. Any
 * other node contacts failed members, and seeds that are not live members.
 */
export class Reconnector {
  readonly #parts: ReconnectorParts;
  /**
   * Seed addresses for rejoining the gossip cluster, least recently supplied first. The map is
   * BOUNDED by {@link SEEDS_MAX}.
   */
  readonly #seeds = new Map<string, PeerAddress>();
  /**
   * Most recently supplied gossip seed addresses, kept to recognize new seeds. The set is BOUNDED
   * by {@link SEEDS_MAX}.
   */
  #listed: ReadonlySet<string> = new Set();
  #joinTurn: Periodic;
  readonly #reconnectTurn: Periodic;

  constructor(parts: ReconnectorParts, nowMs: number) {
    const { tuning, random } = parts;
    this.#parts = parts;
    this.#joinTurn = new Periodic(nowMs + tuning.joinRetryMs);
    this.#reconnectTurn = new Periodic(nowMs + random.next() * tuning.reconnectIntervalMs);
  }

  /**
   * Time of the next attempt to join the gossip cluster. Infinity while this node has live peers,
   * because the SWIM probe timer then drives reconnects.
   */
  get nextMs(): number {
    return this.#parts.table.liveCount <= 1 ? this.#joinTurn.nextMs : Number.POSITIVE_INFINITY;
  }

  /**
   * Updates the list of gossip seeds. All members get the same list, so only a few random members
   * contact each new seed.
   *
   * @returns the new seeds to start a push/pull with now
   */
  list(seeds: readonly PeerAddress[], nowMs: number): PeerAddress[] {
    const { tuning, table, random } = this.#parts;
    const before = this.#listed;
    this.#listed = new Set(seeds.slice(0, SEEDS_MAX).map(formatPeer));
    const added = this.add(seeds).filter((seed) => !before.has(formatPeer(seed)));
    const share = tuning.gossipNodes / table.liveCount;
    const chosen = before.size === 0 ? added : added.filter(() => random.next() < share);
    if (chosen.length > 0) this.#joinTurn = new Periodic(nowMs + tuning.joinRetryMs);
    // Contact only a few seeds, because one response is enough to join. If this node stays alone,
    // the retry contacts all seeds.
    return chosen.slice(0, tuning.gossipNodes);
  }

  /**
   * Remembers gossip seed addresses, and returns the given addresses that belong to no live member.
   */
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
