import type { Random } from '../core/capabilities.ts';
import type { GossipTuning } from './config.ts';
import type { Outbox } from './effects.ts';
import { isLive, type Member } from './member.ts';
import type { MemberTable } from './member-table.ts';
import { formatPeer, type PeerAddress } from './peer-address.ts';
import { Periodic } from './periodic.ts';

/** Maximum number of remembered seeds. A further seed replaces the least recently listed one. */
export const SEEDS_MAX = 64;

export interface ReconnectorParts {
  readonly tuning: GossipTuning;
  readonly random: Random;
  readonly table: MemberTable;
  readonly outbox: Outbox;
  /** Returns the failed members that were reaped from the member table. */
  readonly failed: () => Iterable<Member>;
}

/**
 * Chooses peers to contact so that partitions heal: seeds while this node is alone, otherwise
 * failed members and lost seeds.
 */
export class Reconnector {
  readonly #parts: ReconnectorParts;
  /** Remembered seeds, least recently listed first. BOUNDED by {@link SEEDS_MAX}. */
  readonly #seeds = new Map<string, PeerAddress>();
  /** Seeds passed to the latest call of {@link list}. BOUNDED by {@link SEEDS_MAX}. */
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
   * Time at which {@link tick} is due. A node with peers needs no timer, because its probes trigger
   * ticks.
   */
  get nextMs(): number {
    return this.#parts.table.liveCount <= 1 ? this.#joinTurn.nextMs : Number.POSITIVE_INFINITY;
  }

  /**
   * Updates the list of seeds. All members get the same list, so only a random few contact each new
   * seed.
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
    // One responding seed is enough. If this node stays alone, the retry contacts all seeds.
    return chosen.slice(0, tuning.gossipNodes);
  }

  /** Remembers `seeds` and returns those that are not live members. */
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
   * Picks at most one failed member or lost seed at random. Across the cluster, each lost peer is
   * tried about once per interval (serf `reconnect`).
   */
  #pickLostPeer(): PeerAddress[] {
    const { random, table, failed } = this.#parts;
    const dead = [...table.troubled()].filter(({ state }) => state === 'dead');
    const lost = [...dead, ...failed(), ...this.#lostSeeds()];
    if (random.next() >= lost.length / table.liveCount) return [];
    const peer = lost[Math.floor(random.next() * lost.length)];
    return peer === undefined ? [] : [peer];
  }

  /** Returns the seeds that are not live members. */
  #lostSeeds(): PeerAddress[] {
    const lost = new Map(this.#seeds);
    if (lost.size === 0) return [];
    for (const member of this.#parts.table.values()) {
      if (isLive(member)) lost.delete(formatPeer(member));
    }
    return [...lost.values()];
  }
}
