import { invariant } from '../core/invariant.ts';
import type { Awareness } from './awareness.ts';
import type { BroadcastQueue } from './broadcast-queue.ts';
import { bytesEqual } from './bytes.ts';
import type { GossipTuning } from './config.ts';
import type { MemberChange, Outbox } from './effects.ts';
import { aliveOf, isLive, type Member, newMember, viewMember } from './member.ts';
import { FailedMembers, type MemberTable } from './member-table.ts';
import { movedAtMs } from './member-tags.ts';
import { type Alive, encodeMessage, type MemberUpdate, type SuspectOrDead } from './messages.ts';
import { formatPeer, type PeerAddress } from './peer-address.ts';
import type { PushPullNode } from './push-pull.ts';
import { RateLimiter } from './rate-limiter.ts';
import { Suspicion, suspicionMinMs } from './suspicion.ts';

/** Maximum incarnation, which has 32 bits on the wire. A node at this value cannot refute. */
const INCARNATION_MAX = 0xffff_ffff;
/** Minimum interval between conflict events about a member, or between corrections to a peer. */
const RATE_LIMIT_MS = 1_000;

/**
 * Interval between direct reminders to a SWIM suspect that it must refute, in probe intervals.
 * Without reminders, a lost suspect message or refutation could get a healthy member declared dead.
 * memberlist notifies a suspect only when probing it.
 */
const NOTIFY_INTERVALS = 2;

export interface MembershipParts {
  readonly tuning: GossipTuning;
  readonly table: MemberTable;
  readonly queue: BroadcastQueue;
  readonly awareness: Awareness;
  readonly outbox: Outbox;
  readonly sendDirect: (to: PeerAddress, update: MemberUpdate) => void;
  /** See {@link Sharing}. */
  readonly share?: ((member: Member) => Member) | undefined;
}

/**
 * Merges membership messages into the member table by SWIM's precedence rules (section 4.2). A
 * higher incarnation wins. At equal incarnations, dead overrides suspect, and suspect overrides
 * alive. Messages that change the table are rebroadcast, and suspect or dead messages about this
 * node are refuted. Mirrors memberlist state.go (`aliveNode`, `suspectNode`, `deadNode`) branch by
 * branch.
 */
export class Membership {
  readonly #parts: MembershipParts;
  readonly #selfName: string;
  /** Limit on conflict events by member name, and on unicast corrections by peer address. */
  readonly #rateLimiter = new RateLimiter(RATE_LIMIT_MS);
  readonly #failed: FailedMembers;
  /** Last known addresses by banned name. BOUNDED by the caller of {@link ban}. */
  #banned = new Map<string, string | undefined>();
  #leaving = false;
  /** Cached result of {@link nextDeadlineMs}. Undefined if it must be recomputed. */
  #deadlineMs: number | undefined;

  constructor(parts: MembershipParts, self: Member) {
    this.#parts = parts;
    this.#failed = new FailedMembers(parts.tuning);
    this.#selfName = self.name;
    parts.table.put(self);
    this.#broadcast(aliveOf(self));
  }

  get self(): Member {
    const self = this.#parts.table.get(this.#selfName);
    invariant(self !== undefined, 'a node is a member to itself');
    return self;
  }

  get leaving(): boolean {
    return this.#leaving;
  }

  failed(): Iterable<Member> {
    return this.#failed.values();
  }

  /** Finds a member, even a failed one that is remembered only for reconnects. */
  find(name: string): Member | undefined {
    return this.#parts.table.get(name) ?? this.#failed.get(name);
  }

  /** Marks a failed member as left after a serf leave intent, which stops reconnect attempts. */
  declareLeft(name: string): void {
    const member = this.find(name);
    if (member?.state !== 'dead') return;
    const left = { ...member, state: 'left' } as const;
    if (this.#parts.table.get(name) !== undefined) this.#put(left);
    this.#failed.delete(name);
    this.#report('left', left);
  }

  /**
   * Sets the names that cannot be members. Such a member leaves at once. Nothing is broadcast,
   * because it would refute that. Specific to weft.
   */
  ban(names: readonly string[]): void {
    const before = this.#banned;
    this.#banned = new Map();
    for (const name of names) {
      if (name === this.#selfName) continue;
      const member = this.find(name);
      this.#banned.set(name, member?.address ?? before.get(name));
      if (member === undefined) continue;
      this.#parts.table.delete(name);
      this.#failed.delete(name);
      this.#deadlineMs = undefined;
      if (member.state !== 'left') this.#report('left', { ...member, state: 'left' });
    }
  }

  hasBannedAt(address: string): boolean {
    return [...this.#banned.values()].includes(address);
  }

  /** @param from - Source address, if the message arrived in a packet. */
  apply(update: MemberUpdate, nowMs: number, from?: PeerAddress): void {
    if (update.kind === 'alive') this.#alive(update, nowMs);
    else {
      if (from !== undefined) this.#correct(update, from, nowMs);
      if (update.kind === 'suspect') this.#suspect(update, nowMs);
      else this.#dead(update, nowMs);
    }
  }

  /**
   * Resends the refutation to a peer that suspects an old incarnation of this node. memberlist
   * ignores such messages. The peer then keeps suspecting until a push/pull, or declares this node
   * dead.
   */
  #correct({ node, incarnation }: SuspectOrDead, from: PeerAddress, nowMs: number): void {
    const { self } = this;
    const isOld = node === self.name && incarnation < self.incarnation && isLive(self);
    if (isOld && this.#rateLimiter.allow(formatPeer(from), nowMs))
      this.#parts.sendDirect(from, aliveOf(self));
  }

  /**
   * Merges the members of a push/pull. A member that the peer lists as dead is only suspected here,
   * so that it can refute (memberlist `mergeState`).
   */
  merge(nodes: readonly PushPullNode[], nowMs: number): void {
    for (const { state, ...node } of nodes) {
      const { incarnation, node: name } = node;
      if (state === 'alive') this.#alive({ kind: 'alive', ...node }, nowMs);
      else if (state === 'left') {
        this.#dead({ kind: 'dead', incarnation, node: name, from: name }, nowMs);
      } else {
        this.#suspect({ kind: 'suspect', incarnation, node: name, from: this.#selfName }, nowMs);
      }
    }
  }

  /**
   * Returns an alive, suspect or dead message about the member `name`, or undefined if the member
   * is unknown. A failed member is reported as suspect, so that it can refute.
   */
  updateOf(name: string): MemberUpdate | undefined {
    const member = this.find(name);
    if (member === undefined) return undefined;
    const { state, incarnation } = member;
    if (isLive(member)) return aliveOf(member);
    if (state === 'left') return { kind: 'dead', incarnation, node: name, from: name };
    return { kind: 'suspect', incarnation, node: name, from: this.#selfName };
  }

  /** Broadcasts the leave. Afterwards this node no longer refutes suspect or dead messages. */
  leave(nowMs: number): void {
    if (this.#leaving) return;
    this.#leaving = true;
    const { name, incarnation } = this.self;
    this.#dead({ kind: 'dead', incarnation, node: name, from: name }, nowMs);
  }

  /** Declares timed-out suspects dead, notifies the others, and reaps long-dead members. */
  expire(nowMs: number): void {
    const { tuning, table } = this.#parts;
    for (const member of table.troubled()) {
      if (member.suspicion !== undefined && member.suspicion.deadlineMs <= nowMs) {
        const { name, incarnation } = member;
        const dead: SuspectOrDead = { kind: 'dead', incarnation, node: name, from: this.#selfName };
        this.#dead(dead, nowMs);
      } else if (member.suspicion?.takeNotification(nowMs) === true) {
        this.#deadlineMs = undefined;
        this.#notifySuspect(member);
      } else if (!isLive(member) && member.stateChangedMs + tuning.gossipToTheDeadMs < nowMs) {
        this.#reap(member);
      }
    }
    this.#failed.expire(nowMs);
    this.#rateLimiter.expire(nowMs);
  }

  /** Returns the time of the next timeout or reminder, or Infinity if no member is suspect. */
  nextDeadlineMs(): number {
    if (this.#deadlineMs !== undefined) return this.#deadlineMs;
    let deadlineMs = Number.POSITIVE_INFINITY;
    for (const { suspicion } of this.#parts.table.troubled()) {
      if (suspicion !== undefined) deadlineMs = Math.min(deadlineMs, suspicion.nextMs);
    }
    this.#deadlineMs = deadlineMs;
    return deadlineMs;
  }

  #alive(update: Alive, nowMs: number): void {
    const isSelf = update.node === this.#selfName;
    if (isSelf && this.#leaving) return;
    if (this.#banned.has(update.node)) {
      this.#banned.set(update.node, update.address);
      return;
    }
    if (!versionsValid(update.versions)) {
      this.#parts.outbox.count('bad_versions');
      return;
    }
    const known = this.#parts.table.get(update.node);
    if (known === undefined) {
      this.#addMember(update);
      return;
    }
    const moved = update.address !== known.address || update.port !== known.port;
    const laterMs = moved ? movedAtMs(update.meta) - movedAtMs(known.meta) : 0;
    if (laterMs < 0) {
      // The alive message is outdated: it carries a previous address of the member.
      if (isSelf) this.#aliveAboutSelf(update);
      return;
    }
    const reclaimed = moved && ((laterMs > 0 && !isSelf) || this.#mayReclaim(known, nowMs));
    if (moved && !reclaimed) {
      this.#conflict(known, update, nowMs);
    } else if (isSelf) {
      this.#aliveAboutSelf(update);
    } else if (update.incarnation > known.incarnation || reclaimed) {
      this.#update(known, update);
    } else if (known.state === 'dead' && this.#rateLimiter.allow(known.name, nowMs)) {
      // Another node sees this dead member alive. Notify it, so that it can refute at once.
      this.#notifySuspect({ ...known, address: update.address, port: update.port });
    }
  }

  #notifySuspect({ name: node, incarnation, address, port }: Member): void {
    const from = this.#selfName;
    this.#parts.sendDirect({ address, port }, { kind: 'suspect', incarnation, node, from });
  }

  #addMember(update: Alive): void {
    const { table, tuning, outbox } = this.#parts;
    if (update.incarnation === 0) return; // Incarnations start at 1. memberlist also ignores 0.
    if (table.size >= tuning.membersMax && !this.#makeRoom()) {
      outbox.count('members_full');
      return;
    }
    const returned = this.#failed.delete(update.node);
    const member = this.#put(newMember(update));
    this.#broadcast(update);
    this.#report(returned ? 'returned' : 'joined', member);
  }

  #update(before: Member, update: Alive): void {
    const { state, address, port, meta } = before;
    const updated =
      address !== update.address || port !== update.port || !bytesEqual(meta, update.meta);
    this.#broadcast(update);
    const versions = update.versions.length > 0 ? update.versions : before.versions;
    const member = this.#put(newMember({ ...update, versions }));
    if (state === 'dead') this.#report('returned', member);
    else if (state === 'left') this.#report('joined', member);
    else if (state === 'suspect') this.#report('refuted', member);
    if (updated && isLive({ state })) this.#report('updated', member);
  }

  /** Refutes a conflicting message, which may come from an earlier run of this node. */
  #aliveAboutSelf(update: Alive): void {
    const { self } = this;
    const same =
      update.incarnation === self.incarnation &&
      bytesEqual(update.meta, self.meta) &&
      bytesEqual(update.versions, self.versions);
    if (update.incarnation >= self.incarnation && !same) this.#refute(update.incarnation);
  }

  #suspect(update: SuspectOrDead, nowMs: number): void {
    const member = this.#parts.table.get(update.node);
    if (member === undefined || update.incarnation < member.incarnation) return;
    if (member.suspicion !== undefined) {
      // Independent confirmations shorten the timeout, so rebroadcast each one.
      if (member.suspicion.confirm(update.from)) {
        this.#broadcast(update);
        this.#deadlineMs = undefined;
      }
      return;
    }
    if (member.state !== 'alive') return;
    if (member.name === this.#selfName) {
      this.#refute(update.incarnation);
      return;
    }
    this.#broadcast(update);
    const { incarnation, from } = update;
    const suspicion = this.#newSuspicion(from, nowMs);
    const suspect = { ...member, incarnation, suspicion, stateChangedMs: nowMs };
    this.#report('suspected', this.#put({ ...suspect, state: 'suspect' }));
  }

  #newSuspicion(from: string, nowMs: number): Suspicion {
    const { tuning, table } = this.#parts;
    const wanted = tuning.suspicionMult - 2;
    const others = table.size - 2; // Neither this node nor the suspect can confirm the suspicion.
    const minMs = suspicionMinMs(tuning.suspicionMult, table.size, tuning.probeIntervalMs);
    return new Suspicion(from, nowMs, {
      confirmationsWanted: others < wanted ? 0 : wanted,
      minMs,
      maxMs: minMs * tuning.suspicionMaxTimeoutMult,
      notifyIntervalMs: NOTIFY_INTERVALS * tuning.probeIntervalMs,
    });
  }

  #dead(update: SuspectOrDead, nowMs: number): void {
    const member = this.#parts.table.get(update.node);
    if (member === undefined || update.incarnation < member.incarnation) return;
    if (!isLive(member)) return;
    const isSelf = member.name === this.#selfName;
    if (isSelf && !this.#leaving) {
      this.#refute(update.incarnation);
      return;
    }
    this.#broadcast(update);
    const { incarnation, node, from } = update;
    const state = node === from ? 'left' : 'dead';
    const gone = { ...member, incarnation, state, stateChangedMs: nowMs } as const;
    this.#put({ ...gone, suspicion: undefined });
    if (!isSelf) this.#report(state === 'left' ? 'left' : 'failed', gone);
  }

  #put(member: Member): Member {
    const { table, share } = this.#parts;
    const kept = member.state === 'alive' && share !== undefined ? share(member) : member;
    if (table.get(member.name)?.state !== 'alive' || member.state !== 'alive') {
      this.#deadlineMs = undefined;
    }
    table.put(kept);
    return kept;
  }

  /** Broadcasts an alive message with an incarnation above `accused`. */
  #refute(accused: number): void {
    const { self } = this;
    const incarnation = Math.min(INCARNATION_MAX, Math.max(self.incarnation, accused) + 1);
    this.#parts.awareness.apply(1);
    this.#broadcast(aliveOf(this.#put({ ...self, incarnation })));
  }

  #mayReclaim(member: Member, nowMs: number): boolean {
    const { deadNodeReclaimMs } = this.#parts.tuning;
    if (member.state === 'left') return true;
    const deadForMs = nowMs - member.stateChangedMs;
    return member.state === 'dead' && deadNodeReclaimMs > 0 && deadForMs > deadNodeReclaimMs;
  }

  #conflict(member: Member, claimed: PeerAddress, nowMs: number): void {
    this.#parts.outbox.count('name_conflict');
    if (!this.#rateLimiter.allow(member.name, nowMs)) return;
    const { address, port } = claimed;
    this.#parts.outbox.event({
      kind: 'conflict',
      member: viewMember(member),
      claimed: { address, port },
    });
  }

  /** Removes the member that failed or left longest ago. Returns false if there is none. */
  #makeRoom(): boolean {
    let oldest: Member | undefined;
    for (const member of this.#parts.table.troubled()) {
      if (isLive(member) || member.name === this.#selfName) continue;
      if (oldest === undefined || member.stateChangedMs < oldest.stateChangedMs) oldest = member;
    }
    if (oldest !== undefined) this.#reap(oldest);
    return oldest !== undefined;
  }

  /** Removes a member, as memberlist does. Remembers a dead one for reconnects, as serf does. */
  #reap(member: Member): void {
    if (member.name === this.#selfName) return;
    this.#parts.table.delete(member.name);
    if (member.state === 'dead') this.#failed.add(member);
  }

  #broadcast(update: MemberUpdate): void {
    this.#parts.queue.push(update.node, encodeMessage(update));
  }

  #report(change: MemberChange, member: Member): void {
    this.#parts.outbox.event({ kind: 'member', change, member: viewMember(member) });
  }
}

function versionsValid(versions: Uint8Array): boolean {
  if (versions.length < 3) return true; // memberlist protocol 1 sends no version numbers.
  const [min = 0, max = 0] = versions;
  return min > 0 && max > 0 && min <= max;
}
