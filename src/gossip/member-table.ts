import type { Random } from '../core/capabilities.ts';
import type { GossipTuning } from './config.ts';
import { isLive, type Member } from './member.ts';
import { NameIndex } from './name-index.ts';

/** Maximum number of random draws per pick before a full scan (memberlist `kRandomNodes`). */
const DRAWS_PER_PICK = 16;

/**
 * Table of the known gossip members and the order in which SWIM probes them. Lookups, updates and
 * random picks take constant time in large clusters. The table is BOUNDED by `membersMax`, which
 * the caller enforces.
 */
export class MemberTable {
  readonly #random: Random;
  #index = new NameIndex();
  #bySlot: (Member | undefined)[] = [];
  /** Members that are suspect, dead or left. Timers need to scan only these few members. */
  readonly #troubled = new Map<string, Member>();
  /** Indexes of all members in probe order, reshuffled after each round. */
  #ring = new Int32Array(16);
  #ringSize = 0;
  #ringNext = 0;
  #live = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  adopt(other: MemberTable): void {
    this.#index = other.#index.clone();
    this.#bySlot = other.#bySlot.slice();
    this.#ring = other.#ring.slice();
    this.#ringSize = other.#ringSize;
    this.#ringNext = this.#ringSize; // The next probe reshuffles the probe order.
    this.#live = other.#live;
    this.#troubled.clear();
    for (const member of other.#troubled.values()) this.#troubled.set(member.name, member);
  }

  get size(): number {
    return this.#index.size;
  }

  /** Number of members that are alive or suspect. */
  get liveCount(): number {
    return this.#live;
  }

  get(name: string): Member | undefined {
    const slot = this.#index.get(name);
    return slot === undefined ? undefined : this.#bySlot[slot];
  }

  *values(): Generator<Member, void, undefined> {
    for (const member of this.#bySlot) if (member !== undefined) yield member;
  }

  /** Returns the suspect, dead and left members. The table may change during the iteration. */
  troubled(): Iterable<Member> {
    return this.#troubled.values();
  }

  /** Adds a member, or replaces the member of the same name. */
  put(member: Member): void {
    const { name } = member;
    const known = this.#index.get(name);
    const slot = known ?? this.#index.add(name);
    const before = this.#bySlot[slot];
    this.#bySlot[slot] = member;
    if (before !== undefined && isLive(before)) this.#live--;
    if (isLive(member)) this.#live++;
    if (member.state === 'alive') this.#troubled.delete(name);
    else this.#troubled.set(name, member);
    if (known === undefined) this.#enterRing(slot);
  }

  delete(name: string): void {
    const member = this.get(name);
    const slot = this.#index.delete(name);
    if (member === undefined || slot === undefined) return;
    this.#bySlot[slot] = undefined;
    this.#troubled.delete(name);
    if (isLive(member)) this.#live--;
    const place = this.#ring.subarray(0, this.#ringSize).indexOf(slot);
    this.#ring.copyWithin(place, place + 1, this.#ringSize);
    this.#ringSize--;
    if (place < this.#ringNext) this.#ringNext--;
  }

  /** Returns the next member to probe, so that each gets one probe per round (SWIM section 4.3). */
  nextOnRing(accept: (member: Member) => boolean): Member | undefined {
    for (let looked = 0; looked <= this.#ringSize; looked++) {
      if (this.#ringNext >= this.#ringSize) {
        this.#shuffle();
        this.#ringNext = 0;
      }
      const member = this.#bySlot[this.#ring[this.#ringNext++] ?? -1];
      if (member !== undefined && accept(member)) return member;
    }
    return undefined;
  }

  /** Picks up to `count` distinct random members that satisfy `accept`. */
  pick(count: number, accept: (member: Member) => boolean): Member[] {
    const picked: Member[] = [];
    // In a large cluster, draw at random first. Scanning all members for each packet is too slow.
    const isLarge = this.#ringSize > count * DRAWS_PER_PICK * 2;
    for (let draw = 0; isLarge && draw < count * DRAWS_PER_PICK; draw++) {
      if (picked.length === count) return picked;
      const member = this.#bySlot[this.#ring[this.#below(this.#ringSize)] ?? -1];
      const isNew = member !== undefined && !picked.includes(member);
      if (isNew && accept(member)) picked.push(member);
    }
    return picked.length === count ? picked : this.#pickByScan(count, accept);
  }

  #pickByScan(count: number, accept: (member: Member) => boolean): Member[] {
    const candidates: Member[] = [];
    for (const member of this.#bySlot) {
      if (member !== undefined && accept(member)) candidates.push(member);
    }
    for (let place = 0; place < Math.min(count, candidates.length); place++) {
      const other = place + this.#below(candidates.length - place);
      const [a, b] = [candidates[place], candidates[other]];
      if (a !== undefined && b !== undefined) {
        candidates[place] = b;
        candidates[other] = a;
      }
    }
    return candidates.slice(0, count);
  }

  /** Inserts a new member at a random position, so that it is not always probed last. */
  #enterRing(slot: number): void {
    if (this.#ringSize === this.#ring.length) {
      const grown = new Int32Array(this.#ring.length * 2);
      grown.set(this.#ring);
      this.#ring = grown;
    }
    const place = this.#below(this.#ringSize + 1);
    this.#ring[this.#ringSize++] = this.#ring[place] ?? slot;
    this.#ring[place] = slot;
  }

  /** Shuffles the probe order (Fisher-Yates). */
  #shuffle(): void {
    const ring = this.#ring;
    for (let place = 0; place < this.#ringSize; place++) {
      const other = place + this.#below(this.#ringSize - place);
      const slot = ring[place] ?? 0;
      ring[place] = ring[other] ?? 0;
      ring[other] = slot;
    }
  }

  #below(limit: number): number {
    return Math.floor(this.#random.next() * limit);
  }
}

/**
 * Failed members that were removed from the member table but are remembered for reconnect attempts,
 * as in serf. The list is BOUNDED by `membersMax`; a full list evicts its oldest member.
 */
export class FailedMembers {
  readonly #tuning: Pick<GossipTuning, 'membersMax' | 'reconnectTimeoutMs'>;
  readonly #members = new Map<string, Member>();

  constructor(tuning: Pick<GossipTuning, 'membersMax' | 'reconnectTimeoutMs'>) {
    this.#tuning = tuning;
  }

  get(name: string): Member | undefined {
    return this.#members.get(name);
  }

  /** Returns the failed members, oldest first. */
  values(): Iterable<Member> {
    return this.#members.values();
  }

  add(member: Member): void {
    this.#members.set(member.name, member);
    const [oldest] = this.#members.keys();
    const isFull = this.#members.size > this.#tuning.membersMax;
    if (isFull && oldest !== undefined) this.#members.delete(oldest);
  }

  delete(name: string): boolean {
    return this.#members.delete(name);
  }

  /** Removes members that failed more than `reconnectTimeoutMs` ago. */
  expire(nowMs: number): void {
    for (const [name, { stateChangedMs }] of this.#members) {
      if (stateChangedMs + this.#tuning.reconnectTimeoutMs < nowMs) this.#members.delete(name);
    }
  }
}
