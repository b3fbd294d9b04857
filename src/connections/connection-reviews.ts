import { PROTO_TCP } from '../core/net/packet.ts';
import { FlowKey } from '../routing-mesh/flow-key.ts';
import { JUDGED, STATUS } from './connection-entries.ts';
import {
  ANSWERED,
  CLOSED,
  FORBIDDEN,
  IS_ORIGIN,
  isLive,
  isUnconfirmed,
  NEEDS_ANSWER,
  NEW,
  STATE_MASK,
} from './connection-status.ts';
import { type ConnectionTable, NO_CONNECTION } from './connection-table.ts';
import type { ConnectionTracker } from './connection-tracker.ts';
import { type FlowEnd, FlowEvent } from './flow-event.ts';
import { type FlowJudge, FlowParties, Judgment } from './flow-judge.ts';

/** Listener for a connection that the rules have ended. `key` is that of the client's packets. */
export type ForbiddenListener = (flow: FlowParties, key: FlowKey) => void;

/** Passes over all connections: for timeouts, for changed rules and for removed endpoints. */
export class ConnectionReviews {
  readonly #tracker: ConnectionTracker;
  readonly #flow = new FlowParties();
  readonly #key = new FlowKey();
  readonly #judgment = new Judgment();

  constructor(tracker: ConnectionTracker) {
    this.#tracker = tracker;
  }

  /** Reports unanswered flows, removes idle ones and releases memory. One thread calls this. */
  sweep(): void {
    const { table, log } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      const hasExpired = log.hasExpired(slot);
      if (!hasExpired && !log.isOverdue(slot)) continue;
      if (hasExpired) this.#tracker.leaveFastPath(slot);
      table.lock();
      if (table.isUsed(slot) && log.hasExpired(slot)) log.expire(slot);
      else if (table.isUsed(slot) && log.isOverdue(slot)) log.overdue(slot);
      table.unlock();
    }
    table.releasePages();
  }

  /** Marks all connections as judged by no rules of this agent. Call before other threads start. */
  forgetJudgments(): void {
    const { table } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      table.entries.set(slot, JUDGED, -1);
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
    const tracker = this.#tracker;
    const { table } = tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      if (isAffected !== undefined) {
        table.entries.readParties(slot, this.#flow);
        if (!isAffected(this.#flow)) continue;
      }
      table.lock();
      const isOutdated =
        table.isUsed(slot) && table.entries.get(slot, JUDGED) < tracker.rulesVersion;
      const mustEnd = isOutdated && this.#judge(slot, judge);
      table.unlock();
      if (mustEnd) this.#forbid(slot, onForbidden);
      // Another thread may have added an entry of the fast path while the connection ended.
      if (table.isUsed(slot) && this.#stateOf(slot) === FORBIDDEN) tracker.leaveFastPath(slot);
    }
  }

  /**
   * Ends the connections that have lost an endpoint, for which `endOf` returns a reason.
   *
   * @param mayResume - Selects the connections that may become dormant.
   */
  endOrphans(
    endOf: (flow: FlowParties) => FlowEnd,
    mayResume: (flow: FlowParties) => boolean,
  ): void {
    const { table, log } = this.#tracker;
    for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
      const startMs = table.entries.startMs(slot);
      table.entries.readParties(slot, this.#flow);
      const end = endOf(this.#flow);
      if (end === 'none') continue;
      this.#tracker.leaveFastPath(slot);
      table.lock();
      if (table.isUsed(slot) && table.entries.startMs(slot) === startMs) {
        if (mayResume(this.#flow)) log.orphan(slot, end);
        else log.remove(slot, end);
      }
      table.unlock();
    }
  }

  /** Judges one entry under the lock. Returns true for a connection that `#forbid` must end. */
  #judge(slot: number, judge: FlowJudge): boolean {
    const { table, log, rulesVersion } = this.#tracker;
    const judgment = this.#judgment;
    const state = this.#stateOf(slot);
    const isOpen = isLive(state);
    if (!isOpen && state !== CLOSED && state !== FORBIDDEN) return false;
    table.entries.set(slot, JUDGED, rulesVersion);
    table.entries.readParties(slot, this.#flow);
    judgment.reset();
    judge.judge(this.#flow, judgment, isOpen);
    if (judgment.isPending) return false;
    if (isOpen || !judgment.isAllowed) log.judged(slot, judgment);
    // A TCP connection that was reset stays ended, even if the rules allow the connection again.
    const mayResume = state === FORBIDDEN && this.#flow.protocol !== PROTO_TCP;
    if (judgment.isAllowed && mayResume) table.remove(slot);
    return state !== FORBIDDEN && !judgment.isAllowed;
  }

  #forbid(slot: number, onForbidden: ForbiddenListener): void {
    const { table, log } = this.#tracker;
    const startMs = table.entries.startMs(slot);
    this.#tracker.leaveFastPath(slot); // Collect the fast path's counts for the last event.
    table.lock();
    const isSame = table.isUsed(slot) && table.entries.startMs(slot) === startMs;
    const isEnded = isSame && isLive(this.#stateOf(slot));
    if (isEnded) log.forbid(slot);
    table.entries.readKey(slot, this.#key);
    // A closed connection still passes packets. Another thread may have closed it just now.
    if (isSame && this.#stateOf(slot) === CLOSED) log.forbidClosed(slot);
    table.unlock();
    if (isEnded) onForbidden(this.#flow, this.#key);
  }

  #stateOf(slot: number): number {
    return this.#tracker.table.entries.get(slot, STATUS) & STATE_MASK;
  }
}

/**
 * Calls `visit` for each live connection that this node is the origin of. Takes no lock, and omits
 * a connection that is replaced while it is read. Also omits one that awaits its client's ACK.
 */
export function listConnections(
  table: ConnectionTable,
  nowMs: number,
  visit: (flow: FlowEvent) => void,
): void {
  const { entries } = table;
  const flow = new FlowEvent();
  flow.timeMs = nowMs;
  for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
    const status = entries.get(slot, STATUS);
    if (!isLive(status) || (status & IS_ORIGIN) === 0 || isUnconfirmed(status)) continue;
    if ((status & STATE_MASK) === ANSWERED && entries.protocol(slot) === PROTO_TCP) continue;
    const startMs = entries.startMs(slot);
    entries.readEvent(slot, flow);
    if (!table.isUsed(slot) || entries.startMs(slot) !== startMs) continue;
    flow.id = slot;
    flow.kind =
      (status & (STATE_MASK | NEEDS_ANSWER)) === (NEW | NEEDS_ANSWER) ? 'unanswered' : 'open';
    visit(flow);
  }
}
