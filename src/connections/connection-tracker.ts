import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP, PROTO_UDP, TCP_RST } from '../core/net/packet.ts';
import { FlowKey, packOwner, packPorts, protocolOf, scopeOf } from '../routing-mesh/flow-key.ts';
import { SYN_RETRY_TICKS } from '../routing-mesh/tcp-tracking.ts';
import { ticksBetween, toTicks } from '../routing-mesh/ticks.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import { CONNECT, JUDGED, LAST_SEEN, RULE, STATUS, TRIAL_RULE } from './connection-entries.ts';
import { ConnectionLog } from './connection-log.ts';
import {
  CLOSED,
  ESTABLISHED,
  FORBIDDEN,
  FRAGMENTS,
  HAS_OTHER_PORT,
  HAS_VIP,
  IS_FROM_HOST,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_ROUTED,
  IS_SERVER_FIRST,
  isLive,
  mayRepeatSyn,
  NEW,
  nextStatus,
  REFUSED,
  STATE_MASK,
  USED_FAST_PATH,
} from './connection-status.ts';
import { type ConnectionTable, NO_CONNECTION } from './connection-table.ts';
import type { FlowEnd, FlowRefusal } from './flow-event.ts';
import type { FlowEventRing } from './flow-event-ring.ts';
import { FlowParties, Judgment } from './flow-judge.ts';

/**
 * Time after which datagrams to a closed port are a new flow. The time is shorter than the timeout
 * of the closed entry, so that the reply of a server that has just started never opens the flow.
 */
const REOPEN_TICKS = toTicks(5_000);
const TRANSLATED = HAS_VIP | HAS_OTHER_PORT;

/** Fate of a packet: part of a known connection, of a forbidden one, of none, or a surplus SYN. */
export type Following = 'known' | 'forbidden' | 'unknown' | 'duplicate';

/** First packet of a flow, as {@link ConnectionTracker} needs it. The object is reused. */
export class NewFlow extends FlowParties {
  /** Key of the client's packets after NAT. */
  readonly key: FlowKey = new FlowKey();
  /** Flags of the status, including those that repeat the fields of {@link FlowParties}. */
  flags = 0;
  /** Size of the packet's frame. */
  bytes = 0;

  /** Sets the parties from the key, as for a flow without NAT. */
  setEnds({ owner, source, destination, ports }: FlowKey): void {
    this.scope = scopeOf(owner);
    this.protocol = protocolOf(owner);
    this.client.copy(source);
    this.clientPort = ports >>> 16;
    this.server.copy(destination);
    this.serverPort = ports & 0xffff;
    this.hasVip = false;
  }
}

/**
 * Returns the ports of a ping in a connection's key. The identifier is the client's port, and the
 * server has port 0. Two tasks can thus ping each other with the same identifier.
 */
export function pingPorts(identifier: number, isRequest: boolean): number {
  return isRequest ? packPorts(identifier, 0) : identifier;
}

export interface ConnectionTrackerDeps {
  readonly table: ConnectionTable;
  readonly events: FlowEventRing;
  /** Returns microseconds modulo 2^32, on a clock that all threads share. */
  readonly nowUs: () => number;
}

/** Remover of the fast path's entries. */
export interface FastPathRemover {
  /** Removes the entries of both directions, and counts their traffic. Takes the flow table's lock. */
  lockAndRemove(key: FlowKey): void;
}

/**
 * A packet thread's access to the connection table. The methods take the table's lock where they
 * need it. A caller may hold the flow table's lock only for {@link countFast},
 * {@link enterFastPath} and {@link hasDirect}. Allocates nothing.
 */
export class ConnectionTracker {
  readonly table: ConnectionTable;
  readonly log: ConnectionLog;
  /** Rules of the current packet's connection. */
  readonly judgment: Judgment = new Judgment();
  /** Slot of the current packet's connection, or NO_CONNECTION. */
  slot: number = NO_CONNECTION;
  /** Number of changes of the rules that this thread has applied. */
  rulesVersion = 0;
  /** Number of allowed packets that found no room in the table. */
  untracked = 0;
  /** Minimum time since a connection's last packet after which a repeated SYN passes. */
  synRetryTicks: number = SYN_RETRY_TICKS;
  fastPath: FastPathRemover | undefined = undefined;
  readonly #nowUs: () => number;
  readonly #key = new FlowKey();
  readonly #parties = new FlowParties();

  constructor({ table, events, nowUs }: ConnectionTrackerDeps) {
    this.table = table;
    this.log = new ConnectionLog(table, events);
    this.#nowUs = nowUs;
  }

  /** Checks whether `key` belongs to a current or recent flow between tasks that has no NAT. */
  hasDirect(key: FlowKey): boolean {
    const { table } = this;
    if (table.find(key) === NO_CONNECTION) return false;
    return (table.status & (TRANSLATED | IS_FROM_HOST | IS_ROUTED)) === 0;
  }

  /**
   * Accounts for an ordinary packet that changes no status, as most packets do. The packet must be
   * no SYN, FIN, reset or echo request. Takes no lock if the connection exists.
   *
   * @param isDirect - True for a SYN or datagram that the routing mesh has left alone.
   * @returns false if the packet needs {@link follow}
   */
  followQuickly(key: FlowKey, bytes: number, isDirect: boolean): boolean {
    const { table } = this;
    const slot = table.find(key);
    if (slot === NO_CONNECTION || (isDirect && this.#isOfNatClient())) return false;
    const state = table.status & (STATE_MASK | IS_SERVER_FIRST);
    const isOneWay = state === NEW && table.isFromClient;
    if ((state & STATE_MASK) !== ESTABLISHED && !isOneWay) return false;
    table.entries.touch(slot, table.isFromClient, bytes, this.log.nowTicks);
    this.slot = slot;
    return true;
  }

  /**
   * Accounts for a packet of a known connection. Takes no lock unless the status changes.
   *
   * @param opens - True for a SYN or an echo request, which only a client sends.
   */
  follow(key: FlowKey, tcpFlags: number, opens: boolean, bytes: number): Following {
    const { table } = this;
    const slot = table.find(key);
    this.slot = slot;
    if (slot === NO_CONNECTION) return 'unknown';
    const { entries, status, isFromClient } = table;
    this.judgment.rule = entries.get(slot, RULE);
    this.judgment.trialRule = entries.get(slot, TRIAL_RULE);
    if (opens && tcpFlags !== 0 && this.#isDuplicateSyn()) return 'duplicate';
    if (opens && !(isFromClient && continuesOpening(status, key))) return 'unknown';
    if (!isLive(status)) return this.#followEnded(key, status, isFromClient);
    entries.touch(slot, isFromClient, bytes, this.log.nowTicks);
    // A repeated SYN does not show that the client has received the reply.
    if (opens && tcpFlags !== 0) return 'known';
    if (nextStatus(status, tcpFlags, isFromClient) !== status) this.#advance(key, tcpFlags);
    return 'known';
  }

  /**
   * Ends a connection whose NAT flow has gone, because a direct flow now sends a SYN
   * or datagram with its `key`. The direct flow needs its own entry for {@link hasDirect}.
   */
  yieldToDirect(key: FlowKey): void {
    const { table } = this;
    if (table.find(key) === NO_CONNECTION || !this.#isOfNatClient()) return;
    table.lock();
    const slot = table.findLocked(key);
    if (slot !== NO_CONNECTION && this.#isOfNatClient()) this.log.remove(slot, 'replaced');
    table.unlock();
  }

  /** Adds the connection of a flow that {@link judgment} allows. Replaces one with the same key. */
  open(flow: NewFlow): void {
    const { table, log } = this;
    if (this.slot !== NO_CONNECTION) this.leaveFastPath(this.slot);
    table.lock();
    const known = table.findLocked(flow.key);
    // Another thread may have added the flow since this thread's lookup.
    if (known !== NO_CONNECTION && known !== this.slot && isLive(table.status)) this.slot = known;
    else {
      if (known !== NO_CONNECTION) log.remove(known, 'replaced');
      this.slot = this.#insert(flow, NEW);
      if (this.slot === NO_CONNECTION) this.untracked += 1;
      else log.judged(this.slot, this.judgment);
    }
    table.unlock();
  }

  /** Reports a refused flow, unless the flow was reported recently. */
  refuse(flow: NewFlow, reason: FlowRefusal): void {
    const { table, log } = this;
    table.lock();
    const known = table.findLocked(flow.key);
    const state = known === NO_CONNECTION ? CLOSED : table.status & STATE_MASK;
    if (state !== REFUSED) {
      if (state === CLOSED && known !== NO_CONNECTION) table.remove(known);
      const slot = state === CLOSED ? this.#insert(flow, REFUSED) : this.#describe(flow);
      log.judged(slot, this.judgment);
      log.refused(slot, reason);
      log.linger(slot);
    }
    table.unlock();
    this.slot = NO_CONNECTION;
  }

  /** Ends the live connection with `key`, if there is one. */
  close(key: FlowKey, end: FlowEnd): void {
    const { table } = this;
    const slot = table.find(key);
    if (slot === NO_CONNECTION) return;
    this.leaveFastPath(slot);
    table.lock();
    if (table.findLocked(key) === slot && isLive(table.status)) this.log.close(slot, end);
    table.unlock();
    this.leaveFastPath(slot); // Another thread may have added an entry before the lock.
  }

  /**
   * Checks whether an ICMP error belongs to a connection that is not refused.
   *
   * @param key - Key of the replies to the quoted packet.
   * @param isPortClosed - True if the error says that nothing listens on the quoted port.
   */
  followError(key: FlowKey, isPortClosed: boolean): boolean {
    const { table } = this;
    const state = table.find(key) === NO_CONNECTION ? REFUSED : table.status & STATE_MASK;
    if (isPortClosed && state === NEW && !table.isFromClient) this.close(key, 'port-closed');
    return state <= CLOSED;
  }

  /** Follows a connection to the source port that NAT has chosen instead. */
  move(from: FlowKey, to: FlowKey): void {
    const { table } = this;
    table.lock();
    const slot = table.findLocked(from);
    const taken = table.findLocked(to);
    if (slot !== NO_CONNECTION && slot !== taken) {
      if (taken !== NO_CONNECTION) this.log.remove(taken, 'replaced');
      table.move(slot, to);
    }
    table.unlock();
  }

  /**
   * Notes the fate of a first fragment for the later fragments of its datagram.
   *
   * @param datagram - Key with the IP identification in place of the ports.
   */
  noteFragments(datagram: FlowKey, isAllowed: boolean): void {
    const { table, log } = this;
    const isFromClient = table.isFromClient;
    table.lock();
    const known = table.findLocked(datagram);
    if (known !== NO_CONNECTION) log.remove(known, 'replaced');
    const slot = this.#insertKey(datagram, FRAGMENTS);
    table.entries.set(slot, RULE, this.judgment.rule);
    table.entries.set(slot, CONNECT, isAllowed ? this.slot * 2 + Number(isFromClient) : -1);
    log.linger(slot);
    table.unlock();
  }

  /** Accounts for a later fragment, by the note of {@link noteFragments}. */
  followFragment(datagram: FlowKey, bytes: number): Following {
    const { table } = this;
    const note = table.find(datagram);
    const isNote = (table.status & STATE_MASK) === FRAGMENTS && table.isFromClient;
    if (note === NO_CONNECTION || !isNote) return 'unknown';
    this.judgment.rule = table.entries.get(note, RULE);
    const side = table.entries.get(note, CONNECT);
    if (side < 0) return 'forbidden';
    const slot = side >> 1;
    if (!table.isUsed(slot)) return 'known';
    if ((table.entries.get(slot, STATUS) & STATE_MASK) === FORBIDDEN) return 'forbidden';
    table.entries.count(slot, (side & 1) !== 0, 1, bytes);
    return 'known';
  }

  /**
   * Notes that the current packet's connection gets an entry of the fast path. The caller holds the
   * flow table's lock until the entry exists, so that {@link leaveFastPath} cannot miss the entry.
   *
   * @returns false without a live connection, because changed rules would not find that entry
   */
  enterFastPath(): boolean {
    const { table, slot } = this;
    table.lock();
    const status = table.isUsed(slot) ? table.entries.get(slot, STATUS) : CLOSED;
    if (isLive(status)) table.entries.set(slot, STATUS, status | USED_FAST_PATH);
    table.unlock();
    return isLive(status);
  }

  /** Checks whether the current packet has a connection that never had an entry of the fast path. */
  stayedInUserspace(): boolean {
    const { table, slot } = this;
    return table.isUsed(slot) && (table.entries.get(slot, STATUS) & USED_FAST_PATH) === 0;
  }

  /** Removes a connection's entries from the fast path. The caller must hold no lock. */
  leaveFastPath(slot: number): void {
    const { entries } = this.table;
    if ((entries.get(slot, STATUS) & USED_FAST_PATH) === 0) return;
    const key = this.#key;
    const flow = this.#parties;
    entries.readKey(slot, key);
    entries.readParties(slot, flow);
    const isPing = flow.protocol === PROTO_ICMP || flow.protocol === PROTO_ICMPV6;
    // The fast path has a ping's identifier in both ports.
    if (isPing) key.ports = packPorts(flow.clientPort, flow.clientPort);
    this.fastPath?.lockAndRemove(key);
    if (!flow.hasVip && !flow.isFromHost && flow.clientPort === key.ports >>> 16) return;
    const owner = packOwner(flow.isFromHost ? HOST_SCOPE : flow.scope, flow.protocol);
    const ports = packPorts(flow.clientPort, key.ports & 0xffff);
    key.set(owner, flow.client, flow.hasVip ? flow.vip : flow.server, ports);
    this.fastPath?.lockAndRemove(key);
  }

  /**
   * Adds traffic of the fast path to a connection. Returns false without a live connection.
   *
   * @param isClientOnly - True to ignore a connection whose server sends packets with `key`.
   */
  countFast(
    key: FlowKey,
    { packets, bytes }: { packets: number; bytes: number },
    isClientOnly: boolean,
  ): boolean {
    const { table } = this;
    const slot = table.find(key);
    const { entries, status, isFromClient } = table;
    if (slot === NO_CONNECTION || !isLive(status) || (isClientOnly && !isFromClient)) return false;
    entries.count(slot, isFromClient, packets, bytes);
    entries.set(slot, LAST_SEEN, this.log.nowTicks);
    if (nextStatus(status, 0, isFromClient) !== status) this.#advance(key, 0);
    return true;
  }

  /** Checks whether the last lookup had the key of a client's packets after NAT. */
  #isOfNatClient(): boolean {
    return this.table.isFromClient && (this.table.status & TRANSLATED) !== 0;
  }

  /** Checks whether the current SYN follows its connection's last packet too soon. */
  #isDuplicateSyn(): boolean {
    const { entries, status, isFromClient } = this.table;
    const idleTicks = ticksBetween(entries.get(this.slot, LAST_SEEN), this.log.nowTicks);
    return isFromClient && mayRepeatSyn(status) && Math.abs(idleTicks) < this.synRetryTicks;
  }

  #followEnded(key: FlowKey, status: number, isFromClient: boolean): Following {
    const state = status & STATE_MASK;
    if (state === CLOSED && !isFromClient && protocolOf(key.owner) === PROTO_UDP) this.#reopen(key);
    if (state === CLOSED) return isFromClient && this.#mayReopen() ? 'unknown' : 'known';
    if (state !== FORBIDDEN) return 'unknown';
    // The server's packets do not prolong the entry, because the server may open flows of its own.
    if (isFromClient) this.table.entries.set(this.slot, LAST_SEEN, this.log.nowTicks);
    return 'forbidden';
  }

  /** Checks whether the client of a closed flow without a handshake may start a new flow. */
  #mayReopen(): boolean {
    const { entries } = this.table;
    if (entries.protocol(this.slot) === PROTO_TCP) return false;
    return ticksBetween(entries.get(this.slot, LAST_SEEN), this.log.nowTicks) >= REOPEN_TICKS;
  }

  /** Resumes a UDP flow whose closed port has opened, so that the server's datagrams stay replies. */
  #reopen(key: FlowKey): void {
    const { table } = this;
    table.lock();
    const slot = table.findLocked(key);
    if (slot !== NO_CONNECTION && (table.status & STATE_MASK) === CLOSED) this.log.reopen(slot);
    table.unlock();
  }

  /** Changes the status of the connection that the last lookup found. */
  #advance(key: FlowKey, tcpFlags: number): void {
    const { table, log } = this;
    const { status: seen, isFromClient } = table;
    const ends = !isLive(nextStatus(seen, tcpFlags, isFromClient));
    // Collect the fast path's counts for the last event.
    if (ends && (seen & USED_FAST_PATH) !== 0) this.leaveFastPath(this.slot);
    table.lock();
    const slot = table.findLocked(key);
    const { status } = table;
    if (slot !== NO_CONNECTION && isLive(status)) {
      const next = nextStatus(status, tcpFlags, isFromClient);
      const wasNew = (status & STATE_MASK) === NEW;
      if (!isLive(next)) log.close(slot, endOf(status, tcpFlags, isFromClient));
      else table.entries.set(slot, STATUS, next);
      if (wasNew && isLive(next) && (next & STATE_MASK) !== NEW) this.#answered(slot, next);
    }
    table.unlock();
    // Another thread may have added an entry of the fast path before the lock.
    if (ends && slot !== NO_CONNECTION) this.leaveFastPath(slot);
  }

  #answered(slot: number, status: number): void {
    if ((status & (IS_ORIGIN | IS_PICKED_UP)) === IS_ORIGIN) this.log.timed(slot, this.#nowUs());
    this.log.opened(slot);
  }

  #insert(flow: NewFlow, state: number): number {
    const slot = this.#insertKey(flow.key, state | flow.flags);
    this.#fill(slot, flow);
    return slot;
  }

  #insertKey(key: FlowKey, status: number): number {
    const { table, log } = this;
    const slot = table.insert(key, status, log);
    return slot === NO_CONNECTION && log.evict() ? table.insert(key, status, log) : slot;
  }

  /** Describes a refused flow in the scratch slot, because a connection has the flow's key. */
  #describe(flow: NewFlow): number {
    const { entries } = this.table;
    entries.start(NO_CONNECTION, flow.key, this.log);
    entries.set(NO_CONNECTION, STATUS, REFUSED | flow.flags);
    this.#fill(NO_CONNECTION, flow);
    return NO_CONNECTION;
  }

  #fill(slot: number, flow: NewFlow): void {
    const { entries } = this.table;
    const isFromClient = (flow.flags & IS_SERVER_FIRST) === 0;
    entries.setOriginal(slot, flow);
    entries.set(slot, JUDGED, this.rulesVersion);
    if (flow.isOrigin) entries.set(slot, CONNECT, this.#nowUs());
    entries.count(slot, isFromClient, 1, flow.bytes);
    this.table.isFromClient = isFromClient;
  }
}

/** Checks whether a client's SYN or echo request belongs to the connection that has its key. */
function continuesOpening(status: number, key: FlowKey): boolean {
  if (protocolOf(key.owner) !== PROTO_TCP) return true;
  return (status & STATE_MASK) < ESTABLISHED && (status & IS_PICKED_UP) === 0;
}

function endOf(status: number, tcpFlags: number, isFromClient: boolean): FlowEnd {
  if ((tcpFlags & TCP_RST) === 0) return 'fin';
  if (isFromClient) return 'client-reset';
  return (status & STATE_MASK) === NEW ? 'port-closed' : 'server-reset';
}
