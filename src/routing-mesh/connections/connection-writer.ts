import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../core/net/packet.ts';
import {
  CLOSED_AT,
  CONNECT,
  type ConnectionRecords,
  ENTRY_PAIR,
  JUDGED,
  LAST_SEEN,
  NEVER_JUDGED,
  RULE,
  STATUS,
  TRIAL_RULE,
} from './connection-records.ts';
import {
  ANSWERED,
  BACKEND_PENDING,
  BRIEF_TICKS,
  CLIENT_FIN,
  CLOSED,
  closedStatus,
  dormantStatus,
  ESTABLISHED,
  FORBIDDEN,
  firstStatus,
  HAS_NAT,
  IS_DOUBTED,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_SERVER_FIRST,
  IS_TCP,
  IS_TIMED,
  IS_TRYING,
  idleLimit,
  isClosing,
  isDormant,
  isExpendable,
  isFinished,
  isLive,
  isMapped,
  isPing,
  isUnconfirmed,
  MAPPING,
  NEEDS_ANSWER,
  NEW,
  nextStatus,
  opensConnection,
  REFUSED,
  renewedStatus,
  SAID_OPEN,
  SAID_UNANSWERED,
  SERVER_FIN,
  STATE_MASK,
  USED_FAST_PATH,
  withState,
} from './connection-status.ts';
import { CLIENT_SIDE, type ConnectionTable, NO_CONNECTION } from './connection-table.ts';
import {
  FLOW_ENDS,
  FLOW_EVENT_KINDS,
  FLOW_REFUSALS,
  type FlowEnd,
  type FlowRefusal,
} from './flow-event.ts';
import type { FlowEventRing } from './flow-event-ring.ts';
import { type Judgment, NO_RULE } from './flow-judge.ts';
import { type FlowKey, protocolOf } from './flow-key.ts';
import { ticksBetween } from './ticks.ts';

/** Number of later ends after which a finished record goes, so that short flows take little memory. */
const LINGERING_MAX = 2048;
/** Maximum number of records that one new flow examines for eviction. */
const EVICTION_STEPS = 32;
/** Time without a reply before a flow is reported. The first repeated SYN is due after 1 s. */
const UNANSWERED_MS = 900;
/** Maximum time by which a connect time may exceed its record's age. More shows another clock. */
const CLOCK_SLACK_MS = 1_000;

const OPEN = FLOW_EVENT_KINDS.indexOf('open');
const UNANSWERED = FLOW_EVENT_KINDS.indexOf('unanswered');
const REFUSAL = FLOW_EVENT_KINDS.indexOf('refused');
const WOULD_REFUSE = FLOW_EVENT_KINDS.indexOf('would-refuse');
const END = FLOW_EVENT_KINDS.indexOf('end');

/** Entries of the fast path, which belong to records. The methods run under the lock. */
export interface RecordEntries {
  /** Adds the packets that a record's entries have forwarded to the record. */
  collect(slot: number): void;
  /** Does that for all records whose entries have noted a change of state. */
  collectNoted(): void;
  /** Collects and removes a record's entries. */
  remove(slot: number): void;
}

export interface ConnectionWriterDeps {
  readonly events?: FlowEventRing;
  /** Returns microseconds of CLOCK_MONOTONIC, modulo 2^32. */
  readonly nowUs?: () => number;
}

/**
 * Changes of single connections, with the events that the changes cause. The caller of every method
 * must hold the table's lock, unless the method says otherwise. Allocates nothing.
 */
export class ConnectionWriter {
  readonly table: ConnectionTable;
  readonly nowUs: () => number;
  /** Entries of the records. Undefined without a fast path. */
  fastPath: RecordEntries | undefined = undefined;
  /** Number of live connections that this thread has evicted. */
  evictions = 0;
  /** Number of TCP handshakes that this thread has seen complete, on either path. It wraps. */
  handshakes = 0;
  readonly #records: ConnectionRecords;
  readonly #events: FlowEventRing | undefined;
  /** Ring of the slots whose flows this thread has last ended or refused. */
  readonly #lingering = new Int32Array(LINGERING_MAX);
  #oldest = 0;
  #evictionHand = 0;

  constructor(table: ConnectionTable, { events, nowUs = () => 0 }: ConnectionWriterDeps = {}) {
    this.table = table;
    this.nowUs = nowUs;
    this.#records = table.records;
    this.#events = events;
  }

  /** Returns a record's status, which may lag behind the fast path. Needs no lock. */
  status(slot: number): number {
    return this.#records.get(slot, STATUS);
  }

  /** Works like {@link ConnectionTable.find}, and adds the fast path's news to the record. */
  find(key: FlowKey, isBeforeNat: boolean): number {
    const slot = this.table.find(key, isBeforeNat);
    if (slot !== NO_CONNECTION && this.hasEntries(slot)) this.fastPath?.collect(slot);
    return slot;
  }

  /** Checks whether a record may have entries of the fast path. Needs no lock. */
  hasEntries(slot: number): boolean {
    return (this.status(slot) & USED_FAST_PATH) !== 0 && this.#records.get(slot, ENTRY_PAIR) !== 0;
  }

  /** Removes a record's entries. Their last news can change the status. */
  leaveFastPath(slot: number): void {
    if (this.hasEntries(slot)) this.fastPath?.remove(slot);
  }

  /** Adds a record for a new key. Returns {@link NO_CONNECTION} if no record can make room. */
  insert(key: FlowKey, status: number): number {
    const oldest = this.#lingering[this.#oldest] ?? NO_CONNECTION;
    if (this.table.isUsed(oldest) && isFinished(this.status(oldest))) this.evict(oldest);
    this.#lingering[this.#oldest] = NO_CONNECTION;
    const slot = this.table.insert(key, status);
    return slot === NO_CONNECTION && this.#evict() ? this.table.insert(key, status) : slot;
  }

  /**
   * Returns the record that gets a new mapping, or {@link NO_CONNECTION}. A record with the same key
   * stays if it holds a refusal, or the earlier copies of this SYN.
   *
   * @param key - Key of the client's packets as the server sees them.
   * @param original - Key of the same packets as they arrive.
   */
  forMapping(key: FlowKey, original: FlowKey, tcpFlags: number): number {
    const known = this.find(key, false);
    if (known !== NO_CONNECTION) {
      this.leaveFastPath(known);
      const status = this.status(known);
      const state = status & STATE_MASK;
      const isSyn = opensConnection(tcpFlags);
      const isRepeated =
        isSyn &&
        (status & (STATE_MASK | IS_TRYING)) === (NEW | IS_TRYING) &&
        this.#records.hasOriginal(known, original);
      const stays = isRepeated || state === REFUSED || (state === FORBIDDEN && !isSyn);
      if (stays && this.table.side === CLIENT_SIDE) {
        this.table.setStatus(known, status & ~MAPPING);
        return known;
      }
      this.remove(known, 'replaced');
    }
    return this.insert(key, firstStatus(protocolOf(key.owner), tcpFlags));
  }

  /**
   * Takes a record's mapping away, and ends its connection. A SYN that has only moved on stays live,
   * so that its backend's silence is reported.
   */
  unmap(slot: number, end: FlowEnd): void {
    this.leaveFastPath(slot);
    if (this.#records.get(slot, JUDGED) === NEVER_JUDGED) {
      this.table.remove(slot);
      return;
    }
    if (end !== 'replaced' || (this.status(slot) & IS_TRYING) === 0) this.close(slot, end);
    const status = this.status(slot);
    this.table.setStatus(slot, status & ~(isLive(status) ? MAPPING : MAPPING | IS_TRYING));
  }

  /** Sets or clears flags that change the fate of a connection's packets. */
  mark(slot: number, flags: number, isSet: boolean): void {
    this.leaveFastPath(slot);
    const status = this.status(slot);
    this.table.setStatus(slot, isSet ? status | flags : status & ~flags);
  }

  /**
   * Advances a connection by a packet of either path.
   *
   * @param atUs - Time at which the fast path has forwarded a SYN-ACK. Default: now.
   */
  advance(slot: number, tcpFlags: number, isFromClient: boolean, atUs = 0): void {
    const isAnswer = !isFromClient && (tcpFlags & (TCP_SYN | TCP_ACK)) === (TCP_SYN | TCP_ACK);
    if (!isLive(this.status(slot))) this.#resume(slot, tcpFlags, isFromClient);
    else if (isAnswer && (this.status(slot) & IS_DOUBTED) !== 0) this.renew(slot, 0);
    const status = this.status(slot);
    if (!isLive(status)) return;
    const next = nextStatus(status, tcpFlags, isFromClient);
    if (next === status) return;
    if (!isLive(next)) this.#end(slot, endOf(status, tcpFlags, isFromClient));
    this.table.setStatus(slot, next);
    const isOpening = (status & STATE_MASK) === ANSWERED && (next & STATE_MASK) === ESTABLISHED;
    if (isOpening && tcpFlags !== 0) this.handshakes = (this.handshakes + 1) | 0;
    if ((status & STATE_MASK) === NEW && isLive(next) && (next & STATE_MASK) !== NEW) {
      this.#time(slot, atUs);
      this.opened(slot);
    }
  }

  /** Gives a record and its mapping to a new connection, which starts with `flags`. */
  renew(slot: number, flags: number): void {
    this.close(slot, 'replaced');
    this.table.setStatus(slot, renewedStatus(this.status(slot)) | flags);
    this.#records.restart(slot, this.table);
  }

  /** Stores the rules of a judgment, and reports a trial rule that is new for the connection. */
  judged(slot: number, { isAllowed, rule, trialRule }: Judgment): void {
    const records = this.#records;
    const isNews = trialRule !== NO_RULE && trialRule !== records.get(slot, TRIAL_RULE);
    records.set(slot, RULE, rule);
    records.set(slot, TRIAL_RULE, trialRule);
    if (isNews && isAllowed && !isDormant(this.status(slot))) this.#sayAtOrigin(slot, WOULD_REFUSE);
  }

  refused(slot: number, reason: FlowRefusal): void {
    const code = REFUSAL | (FLOW_REFUSALS.indexOf(reason) << 8);
    this.#linger(slot);
    this.#events?.write(this.#records, slot, code, this.table);
  }

  /** Reports a connection as open, once. */
  opened(slot: number): void {
    if (this.#addFlag(slot, SAID_OPEN)) this.#sayAtOrigin(slot, OPEN);
  }

  /** Ends a connection unless it has ended, and keeps its record for the last packets. */
  close(slot: number, end: FlowEnd): void {
    this.leaveFastPath(slot);
    if (!isLive(this.status(slot))) return;
    this.#end(slot, end);
    this.table.setStatus(slot, closedStatus(this.status(slot)));
  }

  /** Makes a record refuse both directions. Returns true if that has ended a live connection. */
  forbid(slot: number): boolean {
    this.leaveFastPath(slot);
    const status = this.status(slot);
    if (isLive(status) && (status & IS_ORIGIN) !== 0) this.#end(slot, 'rule');
    else if (isLive(status) && !isDormant(status)) this.refused(slot, 'rule');
    this.table.setStatus(slot, withState(status & ~(BACKEND_PENDING | IS_TRYING), FORBIDDEN));
    this.#records.set(slot, LAST_SEEN, this.table.nowTicks);
    return isLive(status);
  }

  /** Removes a record. Reports `end` if the connection was live. */
  remove(slot: number, end: FlowEnd): void {
    this.close(slot, end);
    this.table.remove(slot);
  }

  /**
   * Ends a flow whose endpoint has gone. TCP keeps its NAT, so that the client's next segment gets
   * a reset. An established connection without a mapping becomes dormant if it `mayResume`.
   */
  orphan(slot: number, end: FlowEnd, mayResume: boolean): void {
    this.leaveFastPath(slot);
    const status = this.status(slot);
    const hasNat = (status & (HAS_NAT | IS_TCP | IS_TRYING)) === (HAS_NAT | IS_TCP);
    const stays = mayResume && !isMapped(status);
    if (hasNat && end === 'server-gone') {
      this.close(slot, end);
      if (isLive(status)) this.#records.set(slot, LAST_SEEN, this.table.nowTicks);
    } else if (stays && (status & (STATE_MASK | IS_TCP)) === (ESTABLISHED | IS_TCP)) {
      this.#end(slot, end);
      this.table.setStatus(slot, dormantStatus(status));
      this.#records.restart(slot, this.table);
    } else if (!stays || !isDormant(status)) this.remove(slot, end);
  }

  /** Ends a connection that has timed out. A SYN or datagram leaves its mapping for longer. */
  expire(slot: number): void {
    const status = this.status(slot);
    const isUnanswered = (status & (STATE_MASK | NEEDS_ANSWER)) === (NEW | NEEDS_ANSWER);
    this.close(slot, isUnanswered ? 'no-answer' : 'idle');
    this.#records.set(slot, CLOSED_AT, this.#records.get(slot, LAST_SEEN));
    const mayStay = isMapped(status) && this.table.idleTicks(slot) <= idleLimit(this.status(slot));
    if (!mayStay) this.table.remove(slot);
  }

  /** Removes a record to make room. */
  evict(slot: number): void {
    if (isLive(this.status(slot))) this.evictions += 1;
    this.remove(slot, 'evicted');
  }

  /** Checks whether a flow has waited for a reply so long that an event is due. Needs no lock. */
  isOverdue(slot: number): boolean {
    const watched = STATE_MASK | IS_PICKED_UP | SAID_OPEN | SAID_UNANSWERED;
    if ((this.status(slot) & watched) !== NEW) return false;
    return this.#records.ageMs(slot, this.table) >= UNANSWERED_MS;
  }

  /** Reports a flow for which {@link ConnectionWriter.isOverdue} holds. */
  overdue(slot: number): void {
    if ((this.status(slot) & NEEDS_ANSWER) === 0) this.opened(slot);
    else if (this.#addFlag(slot, SAID_UNANSWERED)) this.#sayAtOrigin(slot, UNANSWERED);
  }

  /** Returns the time since a connection's end. Needs no lock. */
  closedTicks(slot: number): number {
    return Math.abs(ticksBetween(this.#records.get(slot, CLOSED_AT), this.table.nowTicks));
  }

  /** Starts a closed connection again if a packet shows that it goes on. */
  #resume(slot: number, tcpFlags: number, isFromClient: boolean): void {
    const { table } = this;
    const status = this.status(slot);
    if ((status & STATE_MASK) !== CLOSED || isPing(status)) return;
    if ((tcpFlags & TCP_RST) !== 0) table.setStatus(slot, status & ~(IS_TRYING | IS_DOUBTED));
    else if (!isClosing(status)) {
      if (!isFromClient) this.renew(slot, 0);
    } else if ((tcpFlags & TCP_FIN) !== 0) {
      // The end is still under way, so the acknowledgment of this FIN does not contradict it.
      this.#records.set(slot, CLOSED_AT, table.nowTicks);
      table.setStatus(slot, (status & ~IS_DOUBTED) | (isFromClient ? CLIENT_FIN : SERVER_FIN));
    } else if ((tcpFlags & TCP_SYN) === 0 && this.closedTicks(slot) >= BRIEF_TICKS) {
      const first = isFromClient ? 0 : IS_SERVER_FIRST;
      const other = first ^ IS_SERVER_FIRST;
      const isAgreed = (status & (IS_DOUBTED | IS_SERVER_FIRST)) === (IS_DOUBTED | other);
      if (isAgreed) this.renew(slot, IS_PICKED_UP | other);
      else table.setStatus(slot, (status & ~IS_SERVER_FIRST) | IS_DOUBTED | first);
    }
  }

  /** Evicts the next ended record, or else the oldest of the next few unconfirmed ones. */
  #evict(): boolean {
    const { table } = this;
    let victim = NO_CONNECTION;
    for (let step = 0; step < EVICTION_STEPS; step++) {
      const slot = table.expendable.after(this.#evictionHand) || table.expendable.after(0);
      if (slot === NO_CONNECTION || slot === victim) break;
      this.#evictionHand = slot;
      if (this.hasEntries(slot)) this.fastPath?.collect(slot);
      const status = this.status(slot);
      if (!isExpendable(status)) continue;
      const isOlder = victim === NO_CONNECTION || table.idleTicks(slot) > table.idleTicks(victim);
      if (isOlder || !isLive(status)) victim = slot;
      if (!isLive(status)) break;
    }
    if (victim !== NO_CONNECTION) this.evict(victim);
    return victim !== NO_CONNECTION;
  }

  /** Turns the time of the first packet into the connect time. */
  #time(slot: number, atUs: number): void {
    const records = this.#records;
    const startUs = records.get(slot, CONNECT);
    if (startUs === 0) return;
    const connectUs = Math.max(0, ((atUs || this.nowUs()) - startUs) | 0);
    if (connectUs / 1_000 > records.ageMs(slot, this.table) + CLOCK_SLACK_MS) return;
    records.set(slot, CONNECT, connectUs);
    this.#addFlag(slot, IS_TIMED);
  }

  #end(slot: number, end: FlowEnd): void {
    const status = this.status(slot);
    this.#records.set(slot, CLOSED_AT, this.table.nowTicks);
    this.#linger(slot);
    if (isDormant(status) || (isUnconfirmed(status) && end !== 'rule')) return;
    this.#sayAtOrigin(slot, END | (FLOW_ENDS.indexOf(end) << 8));
  }

  #linger(slot: number): void {
    this.#lingering[this.#oldest] = slot;
    this.#oldest = (this.#oldest + 1) % LINGERING_MAX;
  }

  #sayAtOrigin(slot: number, code: number): void {
    if ((this.status(slot) & IS_ORIGIN) === 0) return;
    this.#events?.write(this.#records, slot, code, this.table);
  }

  /** Sets a flag that no count depends on. Returns false if the flag was already set. */
  #addFlag(slot: number, flag: number): boolean {
    const status = this.status(slot);
    this.#records.set(slot, STATUS, status | flag);
    return (status & flag) === 0;
  }
}

function endOf(status: number, tcpFlags: number, isFromClient: boolean): FlowEnd {
  if ((tcpFlags & TCP_RST) === 0) return 'fin';
  if (isFromClient) return 'client-reset';
  return (status & STATE_MASK) === NEW ? 'port-closed' : 'server-reset';
}
