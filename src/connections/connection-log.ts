import { PROTO_TCP } from '../core/net/packet.ts';
import { ticksBetween, toTicks } from '../routing-mesh/ticks.ts';
import { CONNECT, LAST_SEEN, RULE, STATUS, TRIAL_RULE } from './connection-entries.ts';
import {
  ANSWERED,
  CLOSED,
  dormantStatus,
  ESTABLISHED,
  FORBIDDEN,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_TIMED,
  idleLimit,
  isDormant,
  isLive,
  isUnconfirmed,
  mayEvict,
  NEEDS_ANSWER,
  NEW,
  SAID_OPEN,
  SAID_UNANSWERED,
  STATE_MASK,
  withState,
} from './connection-status.ts';
import { type ConnectionTable, NO_CONNECTION } from './connection-table.ts';
import {
  FLOW_ENDS,
  FLOW_EVENT_KINDS,
  FLOW_REFUSALS,
  type FlowEnd,
  type FlowRefusal,
} from './flow-event.ts';
import type { FlowEventRing } from './flow-event-ring.ts';
import { type Judgment, NO_RULE } from './flow-judge.ts';

/**
 * Maximum number of closed, refused and fragment entries that one thread keeps. Many short
 * connections would otherwise take memory until their entries time out.
 */
const LINGERING_MAX = 2048;
/** Maximum number of slots that one new flow examines for eviction. */
const EVICTION_STEPS = 64;
/** Time without a reply before a flow is reported. The first repeated SYN is due after 1 s. */
const UNANSWERED_MS = 900;

const OPEN = FLOW_EVENT_KINDS.indexOf('open');
const UNANSWERED = FLOW_EVENT_KINDS.indexOf('unanswered');
const REFUSAL = FLOW_EVENT_KINDS.indexOf('refused');
const WOULD_REFUSE = FLOW_EVENT_KINDS.indexOf('would-refuse');
const END = FLOW_EVENT_KINDS.indexOf('end');

/**
 * Changes of single connections, with the events that the changes cause. The caller of every method
 * must hold the table's lock, unless the method says otherwise. Allocates nothing.
 */
export class ConnectionLog {
  /** Wall-clock time of the packet or of the sweep, from {@link setTime}. */
  nowMs = 0;
  nowTicks = 0;
  readonly #table: ConnectionTable;
  readonly #events: FlowEventRing;
  readonly #lingering = new Int32Array(LINGERING_MAX);
  #nextLingering = 0;
  #evictionHand = 0;

  constructor(table: ConnectionTable, events: FlowEventRing) {
    this.#table = table;
    this.#events = events;
  }

  /** Sets the time of the following changes. Needs no lock. */
  setTime(nowMs: number): void {
    if (nowMs === this.nowMs) return;
    this.nowMs = nowMs;
    this.nowTicks = toTicks(nowMs);
  }

  /** Stores the rules of a judgment, and reports a trial rule that is new for the connection. */
  judged(slot: number, { isAllowed, rule, trialRule }: Judgment): void {
    const { entries } = this.#table;
    const isNews = trialRule !== NO_RULE && trialRule !== entries.get(slot, TRIAL_RULE);
    entries.set(slot, RULE, rule);
    entries.set(slot, TRIAL_RULE, trialRule);
    if (!isNews || !isAllowed || isDormant(entries.get(slot, STATUS))) return;
    this.#sayAtOrigin(slot, WOULD_REFUSE);
  }

  refused(slot: number, reason: FlowRefusal): void {
    const code = REFUSAL | (FLOW_REFUSALS.indexOf(reason) << 8);
    this.#events.write(this.#table.entries, slot, code, this);
  }

  /** Stores the connect time at the first reply. `nowUs` is on the clock of the first packet. */
  timed(slot: number, nowUs: number): void {
    const { entries } = this.#table;
    entries.set(slot, CONNECT, Math.max(0, (nowUs - entries.get(slot, CONNECT)) | 0));
    this.#addFlag(slot, IS_TIMED);
  }

  /** Reports a connection as open, once. */
  opened(slot: number): void {
    if (this.#addFlag(slot, SAID_OPEN)) this.#sayAtOrigin(slot, OPEN);
  }

  /** Ends a live connection, and keeps its entry for the last packets. */
  close(slot: number, end: FlowEnd): void {
    this.#sayEnd(slot, end);
    this.#setState(slot, CLOSED);
    this.linger(slot);
  }

  /** Starts a closed flow again, as one that its server has answered. */
  reopen(slot: number): void {
    const { entries } = this.#table;
    entries.set(slot, STATUS, withState(entries.get(slot, STATUS) & ~SAID_OPEN, ANSWERED));
    entries.restart(slot, this);
    this.opened(slot);
  }

  /** Ends a live connection that a rule forbids, and keeps its entry to refuse both directions. */
  forbid(slot: number): void {
    const { entries } = this.#table;
    const status = entries.get(slot, STATUS);
    if ((status & IS_ORIGIN) !== 0) this.#sayEnd(slot, 'rule');
    else if (!isDormant(status)) this.refused(slot, 'rule');
    this.forbidClosed(slot);
  }

  /** Does what {@link forbid} does for a connection that has had its last event. */
  forbidClosed(slot: number): void {
    this.#setState(slot, FORBIDDEN);
    this.#table.entries.set(slot, LAST_SEEN, this.nowTicks);
  }

  /** Removes an entry. Reports `end` if the connection was live. */
  remove(slot: number, end: FlowEnd): void {
    if (isLive(this.#table.entries.get(slot, STATUS))) this.#sayEnd(slot, end);
    this.#table.remove(slot);
  }

  /** Ends a flow whose endpoint has gone. An established TCP connection becomes dormant. */
  orphan(slot: number, end: FlowEnd): void {
    const { entries } = this.#table;
    const status = entries.get(slot, STATUS);
    if ((status & STATE_MASK) === ESTABLISHED && entries.protocol(slot) === PROTO_TCP) {
      this.#sayEnd(slot, end);
      entries.set(slot, STATUS, dormantStatus(status));
      entries.restart(slot, this);
    } else if (!isDormant(status)) this.remove(slot, end);
  }

  /** Notes an entry that nothing depends on, and removes the oldest such entry if there are many. */
  linger(slot: number): void {
    const table = this.#table;
    const oldest = this.#lingering[this.#nextLingering] ?? NO_CONNECTION;
    this.#lingering[this.#nextLingering] = slot;
    this.#nextLingering = (this.#nextLingering + 1) % LINGERING_MAX;
    if (oldest === slot || !table.isUsed(oldest)) return;
    const status = table.entries.get(oldest, STATUS);
    if (!isLive(status) && (status & STATE_MASK) !== FORBIDDEN) table.remove(oldest);
  }

  /** Frees a slot of the full table, if possible. Spares the flows whose replies need the entry. */
  evict(): boolean {
    const table = this.#table;
    for (let step = 0; step < EVICTION_STEPS; step++) {
      const slot = (this.#evictionHand + 1) % table.capacity;
      this.#evictionHand = slot;
      const idleTicks = ticksBetween(table.entries.get(slot, LAST_SEEN), this.nowTicks);
      if (!table.isUsed(slot) || !mayEvict(table.entries.get(slot, STATUS), idleTicks)) continue;
      this.remove(slot, 'evicted');
      return true;
    }
    return false;
  }

  /** Checks whether an entry has timed out. Needs no lock. */
  hasExpired(slot: number): boolean {
    const { entries } = this.#table;
    const now = this.nowTicks;
    const idleTicks = ticksBetween(entries.get(slot, LAST_SEEN), now);
    // Reset a future timestamp, which would keep a dead flow after the wall clock was set back.
    if (idleTicks < 0) entries.set(slot, LAST_SEEN, now);
    return idleTicks > idleLimit(entries.get(slot, STATUS), entries.protocol(slot));
  }

  /** Removes an entry that has timed out. */
  expire(slot: number): void {
    const status = this.#table.entries.get(slot, STATUS);
    const isUnanswered = (status & STATE_MASK) === NEW && (status & NEEDS_ANSWER) !== 0;
    this.remove(slot, isUnanswered ? 'no-answer' : 'idle');
  }

  /** Checks whether a flow has waited for a reply so long that an event is due. Needs no lock. */
  isOverdue(slot: number): boolean {
    const { entries } = this.#table;
    const watched = STATE_MASK | IS_PICKED_UP | SAID_OPEN | SAID_UNANSWERED;
    if ((entries.get(slot, STATUS) & watched) !== NEW) return false;
    return this.nowMs - entries.startMs(slot) >= UNANSWERED_MS;
  }

  /** Reports a flow for which {@link ConnectionLog.isOverdue} holds. */
  overdue(slot: number): void {
    if ((this.#table.entries.get(slot, STATUS) & NEEDS_ANSWER) === 0) this.opened(slot);
    else if (this.#addFlag(slot, SAID_UNANSWERED)) this.#sayAtOrigin(slot, UNANSWERED);
  }

  #sayEnd(slot: number, end: FlowEnd): void {
    const status = this.#table.entries.get(slot, STATUS);
    if (isDormant(status) || (isUnconfirmed(status) && end !== 'rule')) return;
    this.#sayAtOrigin(slot, END | (FLOW_ENDS.indexOf(end) << 8));
  }

  #sayAtOrigin(slot: number, code: number): void {
    const { entries } = this.#table;
    if ((entries.get(slot, STATUS) & IS_ORIGIN) === 0) return;
    this.#events.write(entries, slot, code, this);
  }

  #setState(slot: number, state: number): void {
    const { entries } = this.#table;
    entries.set(slot, STATUS, withState(entries.get(slot, STATUS), state));
  }

  /** Sets a flag of the status. Returns false if the flag was already set. */
  #addFlag(slot: number, flag: number): boolean {
    const { entries } = this.#table;
    const status = entries.get(slot, STATUS);
    entries.set(slot, STATUS, status | flag);
    return (status & flag) === 0;
  }
}
