import { type Packet, TCP_RST, TCP_SYN } from '../../core/net/packet.ts';
import {
  CONNECT,
  JUDGED,
  LAST_SEEN,
  NEVER_JUDGED,
  RULE,
  STATUS,
  TRIAL_RULE,
} from './connection-records.ts';
import {
  awaitsAck,
  CLOSED,
  ESTABLISHED,
  FORBIDDEN,
  HAS_NAT,
  IS_DOUBTED,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_SERVER_FIRST,
  IS_TCP,
  IS_TRYING,
  isLive,
  isMapped,
  mayRepeatSyn,
  NEW,
  nextStatus,
  opensFlow,
  PARTIES,
  REFUSED,
  STATE_MASK,
  SYN_RETRY_TICKS,
  withState,
} from './connection-status.ts';
import {
  CLIENT_SIDE,
  type ConnectionTable,
  NO_CONNECTION,
  SERVER_SIDE,
  type Snapshot,
} from './connection-table.ts';
import { ConnectionWriter, type ConnectionWriterDeps } from './connection-writer.ts';
import type { FlowRefusal } from './flow-event.ts';
import { FlowParties, Judgment } from './flow-judge.ts';
import { FlowKey, protocolOf, scopeOf } from './flow-key.ts';
import { toTicks } from './ticks.ts';

/**
 * Time after which datagrams to a closed port are a new flow. The time is shorter than the timeout
 * of the closed record, so that the reply of a server that has just started never opens the flow.
 */
const REOPEN_TICKS = toTicks(5_000);

/** Fate of a packet: part of a known connection, of a forbidden one, of none, or a surplus SYN. */
export type Following = 'known' | 'forbidden' | 'unknown' | 'duplicate';

/** First packet of a flow, as {@link ConnectionTracker} needs it. The object is reused. */
export class NewFlow extends FlowParties {
  /** Key of the client's packets after NAT. */
  readonly key: FlowKey = new FlowKey();
  /** Key of the client's packets before NAT. */
  readonly original: FlowKey = new FlowKey();
  /** First status, with the flags that repeat the fields of {@link FlowParties}. */
  status = 0;
  /** Size of the packet's frame. */
  bytes = 0;

  /** Sets the parties from the key, as for a flow without NAT. */
  setEnds(): void {
    const { owner, source, destination, ports } = this.key;
    this.original.copy(this.key);
    this.scope = scopeOf(owner);
    this.protocol = protocolOf(owner);
    this.client.copy(source);
    this.clientPort = ports >>> 16;
    this.server.copy(destination);
    this.serverPort = ports & 0xffff;
    this.hasVip = false;
  }
}

/** Result of a lookup without the lock. */
export interface Found extends Snapshot {
  readonly slot: number;
  readonly side: number;
  readonly status: number;
}

/** A packet thread's way from packets to connections. The methods take the lock. Allocates nothing. */
export class ConnectionTracker {
  readonly table: ConnectionTable;
  readonly writer: ConnectionWriter;
  /** Rules of the current packet's connection. */
  readonly judgment: Judgment = new Judgment();
  /** Fate of the current packet. Undefined until {@link follow} has seen the packet. */
  following: Following | undefined = undefined;
  /** Slot of the current packet's connection, or NO_CONNECTION. */
  slot: number = NO_CONNECTION;
  isFromClient = true;
  /** Number of changes of the rules that this thread has applied. */
  rulesVersion = 0;
  /** Number of allowed packets that found no room in the table. */
  untracked = 0;
  /** Number of segments of open TCP connections that this thread has followed. It wraps. */
  segments = 0;
  /** Minimum time after which a repeated SYN passes, and leaves a silent backend. */
  synRetryTicks: number = SYN_RETRY_TICKS;

  constructor(table: ConnectionTable, deps?: ConnectionWriterDeps) {
    this.table = table;
    this.writer = new ConnectionWriter(table, deps);
  }

  /** Starts a packet. */
  begin(nowMs: number): void {
    this.table.setTime(nowMs);
    this.following = undefined;
    this.slot = NO_CONNECTION;
  }

  /** Copies the record that has packets with `key`, with the fast path's news. */
  read(key: FlowKey, found: Found): void {
    const { table, writer } = this;
    table.read(key, found);
    if (found.slot === NO_CONNECTION || !writer.hasEntries(found.slot)) return;
    table.lock();
    found.read(table.records, writer.find(key, true), table.side);
    table.unlock();
  }

  /** Accounts for a packet with `key` in its record. Takes no lock unless the status changes. */
  follow(key: FlowKey, found: Found, packet: Packet): Following {
    this.slot = found.slot;
    this.isFromClient = found.side !== SERVER_SIDE;
    const following = found.slot === NO_CONNECTION ? 'unknown' : this.#follow(key, found, packet);
    const isJudged = this.table.records.get(found.slot, JUDGED) !== NEVER_JUDGED;
    this.following = isJudged ? following : 'unknown';
    return this.following;
  }

  /** Accounts for a server's packet that the client will not see. */
  skip({ slot }: Found, bytes: number): void {
    this.table.records.touch(slot, false, bytes, this.table.nowTicks);
    this.slot = slot;
    this.following = 'known';
  }

  /** Accounts for the switch's own reply to the echo request with `key`. */
  answerPing(key: FlowKey, bytes: number): void {
    const { table, writer } = this;
    table.lock();
    const slot = writer.find(key, false);
    table.records.touch(slot, false, bytes, table.nowTicks);
    if (slot !== NO_CONNECTION) writer.advance(slot, 0, false);
    table.unlock();
  }

  /** Sets {@link judgment} to the rules of the current packet's connection. */
  recallRules(): void {
    this.judgment.rule = this.table.records.get(this.slot, RULE);
    this.judgment.trialRule = this.table.records.get(this.slot, TRIAL_RULE);
  }

  /**
   * Records a flow that {@link judgment} allows.
   *
   * @param isDirect - True if a local task opens the flow, without NAT.
   * @returns false if another thread has just given such a flow's ports to a flow with NAT
   */
  open(flow: NewFlow, isDirect = false): boolean {
    const { table, writer } = this;
    table.lock();
    const known = writer.find(flow.key, false);
    const status = writer.status(known);
    if (isDirect && (status & HAS_NAT) !== 0 && table.side === CLIENT_SIDE) {
      table.unlock();
      return false;
    }
    if (known === NO_CONNECTION) this.#add(flow);
    else if (table.records.get(known, JUDGED) === NEVER_JUDGED) this.#admit(known, flow);
    // Another thread may have added the flow since this thread's lookup.
    else if (known !== this.slot && isLive(status)) this.slot = known;
    else if (this.#outlastsSyn(known, flow)) {
      if (this.isFromClient) table.setStatus(known, status | IS_DOUBTED);
      table.records.touch(known, this.isFromClient, flow.bytes, table.nowTicks);
    } else if (isMapped(status)) {
      writer.renew(known, flow.status & (IS_TRYING | IS_PICKED_UP | IS_SERVER_FIRST));
      table.records.count(known, this.isFromClient, 1, flow.bytes);
      this.#admit(known, flow);
    } else {
      writer.remove(known, 'replaced');
      this.#add(flow);
    }
    table.unlock();
    return true;
  }

  /** Reports a refused flow, unless the flow was reported recently. */
  refuse(flow: NewFlow, reason: FlowRefusal): void {
    const { table, writer } = this;
    const { records } = table;
    table.lock();
    let known = writer.find(flow.key, false);
    const state = writer.status(known) & STATE_MASK;
    const isUnjudged = records.get(known, JUDGED) === NEVER_JUDGED;
    if (known !== NO_CONNECTION && (state === CLOSED || isUnjudged)) {
      writer.remove(known, 'replaced');
      known = NO_CONNECTION;
    }
    if (known === NO_CONNECTION || state !== REFUSED) {
      const status = withState(flow.status, REFUSED);
      // The scratch slot describes a flow whose key belongs to a connection.
      const slot = known === NO_CONNECTION ? writer.insert(flow.key, status) : NO_CONNECTION;
      if (slot === NO_CONNECTION) records.start(slot, flow.key, table);
      records.set(slot, STATUS, status);
      this.#describe(slot, flow);
      records.set(slot, JUDGED, this.rulesVersion);
      writer.judged(slot, this.judgment);
      writer.refused(slot, reason);
    }
    table.unlock();
    this.slot = NO_CONNECTION;
  }

  /**
   * Checks whether an ICMP error belongs to a connection that is not refused.
   *
   * @param key - Key of the replies to the quoted packet.
   * @param isPortClosed - True if the error says that nothing listens on the quoted port.
   */
  followError(key: FlowKey, isPortClosed: boolean): boolean {
    const { table, writer } = this;
    table.lock();
    const slot = writer.find(key, true);
    const state = slot === NO_CONNECTION ? REFUSED : writer.status(slot) & STATE_MASK;
    if (isPortClosed && state === NEW && table.side === SERVER_SIDE)
      writer.close(slot, 'port-closed');
    table.unlock();
    return state <= CLOSED;
  }

  /** Accounts for a later fragment in the first one's connection. Returns false if that is forbidden. */
  followFragment(slot: number, isFromClient: boolean, bytes: number): boolean {
    if (!this.table.isUsed(slot)) return true;
    if ((this.writer.status(slot) & STATE_MASK) === FORBIDDEN) return false;
    this.table.records.count(slot, isFromClient, 1, bytes);
    return true;
  }

  #follow(key: FlowKey, found: Found, packet: Packet): Following {
    const { table, writer, isFromClient } = this;
    const { slot, status } = found;
    const { tcpFlags } = packet;
    const state = status & STATE_MASK;
    if (opensFlow(packet)) {
      if (!isFromClient) return 'unknown';
      if (tcpFlags !== 0 && this.#isDuplicateSyn(status)) return 'duplicate';
      if (tcpFlags !== 0 && (state >= ESTABLISHED || (status & IS_PICKED_UP) !== 0))
        return 'unknown';
    }
    if (state > CLOSED) {
      if (state === REFUSED) return 'unknown';
      // The server's packets do not prolong the record, because the server may open flows of its own.
      if (isFromClient) table.records.set(slot, LAST_SEEN, table.nowTicks);
      return 'forbidden';
    }
    const mayReopen = state === CLOSED && isFromClient && (status & IS_TCP) === 0;
    if (mayReopen && writer.closedTicks(slot) >= REOPEN_TICKS) return 'unknown';
    table.records.touch(slot, isFromClient, packet.length, table.nowTicks);
    if (state === ESTABLISHED && tcpFlags !== 0) this.segments = (this.segments + 1) | 0;
    const mayRenew = (status & IS_DOUBTED) !== 0 && (tcpFlags & TCP_SYN) !== 0;
    const isQuiet = state !== CLOSED && !mayRenew;
    if (isQuiet && nextStatus(status, tcpFlags, isFromClient) === status) return 'known';
    table.lock();
    if (writer.find(key, true) === slot) {
      // The programs can follow a handshake only if they see all of it, and must know of a reset.
      const isHandshake = state < ESTABLISHED && (status & IS_TCP) !== 0;
      if (isHandshake || (tcpFlags & TCP_RST) !== 0) writer.leaveFastPath(slot);
      writer.advance(slot, tcpFlags, isFromClient);
    }
    table.unlock();
    return 'known';
  }

  /** Checks whether the current SYN follows its connection's last packet too soon. */
  #isDuplicateSyn(status: number): boolean {
    const { table, slot } = this;
    const isRecent = Math.abs(table.idleTicks(slot)) < this.synRetryTicks;
    if (!isRecent || !mayRepeatSyn(status)) return false;
    const sent = table.records.packets(slot, true);
    // A server repeats its SYN-ACK at about the times at which a client without one repeats its SYN.
    const isAnswerRepeated = awaitsAck(status) && table.records.packets(slot, false) > sent;
    return sent > 0 && !isAnswerRepeated;
  }

  /** Checks whether a connection stays until its server accepts the SYN that has its key. */
  #outlastsSyn(slot: number, flow: NewFlow): boolean {
    const status = this.writer.status(slot);
    if (!isLive(status) || (flow.status & IS_TCP) === 0) return false;
    const isCertain = (status & (STATE_MASK | IS_PICKED_UP)) === ESTABLISHED;
    return isMapped(status) || (isCertain && this.table.side === CLIENT_SIDE);
  }

  #add(flow: NewFlow): void {
    this.slot = this.writer.insert(flow.key, flow.status);
    this.isFromClient = (flow.status & IS_SERVER_FIRST) === 0;
    if (this.slot === NO_CONNECTION) this.untracked += 1;
    else {
      this.#describe(this.slot, flow);
      this.#admit(this.slot, flow);
    }
  }

  #describe(slot: number, flow: NewFlow): void {
    const { records } = this.table;
    records.setOriginal(slot, flow.original);
    records.count(slot, (flow.status & IS_SERVER_FIRST) === 0, 1, flow.bytes);
  }

  #admit(slot: number, flow: NewFlow): void {
    const { table, writer } = this;
    const status = writer.status(slot) | (flow.status & PARTIES);
    this.slot = slot;
    table.setStatus(slot, status);
    table.records.set(slot, JUDGED, this.rulesVersion);
    const isTimed = (status & (STATE_MASK | IS_ORIGIN | IS_PICKED_UP)) === (NEW | IS_ORIGIN);
    if (isTimed) table.records.set(slot, CONNECT, writer.nowUs() || -1);
    writer.judged(slot, this.judgment);
  }
}
