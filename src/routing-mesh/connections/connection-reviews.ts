import { PROTO_TCP } from '../../core/net/packet.ts';
import { JUDGED, LAST_SEEN, NEVER_JUDGED, STATUS } from './connection-records.ts';
import {
  awaitsBackend,
  CLOSED,
  crowdedIdleLimit,
  FORBIDDEN,
  IS_ORIGIN,
  IS_SEARCHING,
  idleLimit,
  isLive,
  isMapped,
  isOpen,
  isUnconfirmed,
  NEEDS_ANSWER,
  NEW,
  REFUSED,
  REPEAT_TICKS_MAX,
  SAID_OPEN,
  STATE_MASK,
  SYN_RETRY_TICKS,
} from './connection-status.ts';
import { type ConnectionTable, NO_CONNECTION } from './connection-table.ts';
import type { ConnectionTracker } from './connection-tracker.ts';
import { type FlowEnd, FlowEvent } from './flow-event.ts';
import { type FlowJudge, FlowParties, Judgment } from './flow-judge.ts';
import { FlowKey } from './flow-key.ts';
import { toTicks } from './ticks.ts';

/** Idle time after which a SYN's client has backed off. Its first retransmission is due after 1 s. */
const BACKOFF_TICKS = toTicks(1_500);

/** Listener for a connection that the rules have ended. `key` is that of the client's packets. */
export type ForbiddenListener = (flow: FlowParties, key: FlowKey) => void;

/** Function that tells which endpoint a connection has lost, or returns `none`. */
export type EndOfOrphan = (flow: FlowParties, hasMapping: boolean) => FlowEnd;

/** Passes over all connections: for timeouts, for changed rules and for removed endpoints. */
export class ConnectionReviews {
  readonly #tracker: ConnectionTracker;
  readonly #flow = new FlowParties();
  readonly #key = new FlowKey();
  readonly #judgment = new Judgment();

  constructor(tracker: ConnectionTracker) {
    this.#tracker = tracker;
  }

  /**
   * Reports unanswered flows, removes idle ones and releases memory. One thread calls this.
   *
   * @param onStuck - Gets each record of a SYN or search that has had no answer and no repetition.
   */
  sweep(onStuck?: (slot: number) => void): void {
    const { table, writer } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      const isDue = this.#hasExpired(slot) || writer.isOverdue(slot) || this.#isAbandoned(slot);
      if (!isDue && !this.#isStuck(slot)) continue;
      table.lock();
      if (table.isUsed(slot)) {
        if (this.#isStuck(slot)) onStuck?.(slot);
        this.#review(slot);
      }
      table.unlock();
    }
    table.releasePages();
  }

  /** Marks all connections as judged by no rules of this agent. Call before other threads start. */
  forgetJudgments(): void {
    const { table } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      table.records.set(slot, JUDGED, Math.min(-1, table.records.get(slot, JUDGED)));
    }
  }

  /**
   * Judges the connections that older rules have judged. Every thread does so after a change, and
   * the last thread finds the connections that slower threads have added in the meantime.
   *
   * @param isAffected - Selects the connections whose judgment can have changed. Default: all.
   */
  judgeAgain(
    judge: FlowJudge,
    onForbidden: ForbiddenListener,
    isAffected?: (flow: FlowParties) => boolean,
  ): void {
    const { table, writer, rulesVersion } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      if (isAffected !== undefined) {
        table.records.readParties(slot, this.#flow);
        if (!isAffected(this.#flow)) continue;
      }
      table.lock();
      const version = table.isUsed(slot) ? table.records.get(slot, JUDGED) : NEVER_JUDGED;
      const isOutdated = version !== NEVER_JUDGED && version < rulesVersion;
      const isEnded = isOutdated && this.#judge(slot, judge) && writer.forbid(slot);
      if (isEnded) table.records.readKey(slot, this.#key);
      table.unlock();
      if (isEnded) onForbidden(this.#flow, this.#key);
    }
  }

  /**
   * Ends the connections that have lost an endpoint, for which `endOf` returns a reason.
   *
   * @param mayResume - Selects the connections that may become dormant.
   * @param onLostSyn - Gets each record whose SYN another backend may take, before its removal.
   */
  endOrphans(
    endOf: EndOfOrphan,
    mayResume: (flow: FlowParties) => boolean,
    onLostSyn: (slot: number) => void,
  ): void {
    const { table, writer } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      if (this.#endOf(slot, endOf) === 'none') continue;
      table.lock();
      const end = table.isUsed(slot) ? this.#endOf(slot, endOf) : 'none';
      if (end === 'server-gone') {
        writer.leaveFastPath(slot); // The fast path may have noted an answer.
        if (awaitsBackend(writer.status(slot))) onLostSyn(slot);
      }
      if (end !== 'none') writer.orphan(slot, end, mayResume(this.#flow));
      table.unlock();
    }
  }

  #endOf(slot: number, endOf: EndOfOrphan): FlowEnd {
    const { table, writer } = this.#tracker;
    table.records.readParties(slot, this.#flow);
    return endOf(this.#flow, isMapped(writer.status(slot)));
  }

  #review(slot: number): void {
    const { writer } = this.#tracker;
    if (writer.hasEntries(slot)) writer.fastPath?.collect(slot);
    if (this.#hasExpired(slot)) writer.expire(slot);
    else if (this.#isAbandoned(slot)) writer.evict(slot);
    else if (writer.isOverdue(slot)) writer.overdue(slot);
  }

  #hasExpired(slot: number): boolean {
    const { table, writer } = this.#tracker;
    const idleTicks = table.idleTicks(slot);
    // Reset a future timestamp, from an agent with another clock, which would keep a dead flow.
    if (idleTicks < 0) table.records.set(slot, LAST_SEEN, table.nowTicks);
    return idleTicks > idleLimit(writer.status(slot));
  }

  #isStuck(slot: number): boolean {
    const { table, writer } = this.#tracker;
    const status = writer.status(slot);
    const idleTicks = table.idleTicks(slot);
    if (!isLive(status) || idleTicks >= REPEAT_TICKS_MAX) return false;
    if (awaitsBackend(status)) return idleTicks >= BACKOFF_TICKS;
    const isDue = (status & IS_SEARCHING) !== 0 && idleTicks >= SYN_RETRY_TICKS;
    return isDue && table.records.packets(slot, true) === 1;
  }

  /** Checks whether an idle connection must leave a crowded table. No flood of SYNs crowds it. */
  #isAbandoned(slot: number): boolean {
    const { table, writer } = this.#tracker;
    const status = writer.status(slot);
    return table.isCrowded && isOpen(status) && table.idleTicks(slot) > crowdedIdleLimit(status);
  }

  /** Judges one record under the lock. Returns true for a connection that must become forbidden. */
  #judge(slot: number, judge: FlowJudge): boolean {
    const { table, writer, rulesVersion } = this.#tracker;
    const judgment = this.#judgment;
    if (writer.hasEntries(slot)) writer.fastPath?.collect(slot);
    const state = writer.status(slot) & STATE_MASK;
    if (state === REFUSED) return false;
    table.records.set(slot, JUDGED, rulesVersion);
    table.records.readParties(slot, this.#flow);
    judgment.reset();
    judge.judge(this.#flow, judgment, isLive(state));
    if (judgment.isPending) return false;
    if (isLive(state) || !judgment.isAllowed) writer.judged(slot, judgment);
    // A TCP connection that was reset stays ended, even if the rules allow the connection again.
    const mayResume = state === FORBIDDEN && this.#flow.protocol !== PROTO_TCP;
    if (judgment.isAllowed && mayResume) table.remove(slot);
    return state !== FORBIDDEN && !judgment.isAllowed;
  }
}

/** Selects the open or unanswered connections that this node is the origin of. */
export function isOwnAndOpen(status: number): boolean {
  const isOwn = (status & IS_ORIGIN) !== 0 && !isUnconfirmed(status);
  return isOwn && (isOpen(status) || isUnanswered(status));
}

/** Selects the connections that a server has answered, also after their end. */
export function wasAnswered(status: number): boolean {
  return (status & SAID_OPEN) !== 0 && (status & STATE_MASK) <= CLOSED;
}

function isUnanswered(status: number): boolean {
  return (status & (STATE_MASK | NEEDS_ANSWER)) === (NEW | NEEDS_ANSWER);
}

/**
 * Calls `visit` for each connection whose status `isListed` selects. Takes no lock, and omits a
 * connection that is replaced while it is read.
 */
export function listConnections(
  table: ConnectionTable,
  nowMs: number,
  visit: (flow: FlowEvent) => void,
  isListed: (status: number) => boolean = isOwnAndOpen,
): void {
  const { records } = table;
  const flow = new FlowEvent();
  flow.timeMs = nowMs;
  for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
    const status = records.get(slot, STATUS);
    if (!isListed(status)) continue;
    const startMs = records.startMs(slot);
    records.readEvent(slot, flow);
    if (!table.isUsed(slot) || records.startMs(slot) !== startMs) continue;
    flow.id = slot;
    flow.kind = isUnanswered(status) ? 'unanswered' : 'open';
    visit(flow);
  }
}
