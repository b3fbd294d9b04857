import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SYN } from '../../core/net/packet.ts';
import { saveAnswer } from '../../routing-mesh/client-segment.ts';
import { ENTRY_PAIR, LAST_SEEN } from '../../routing-mesh/connections/connection-records.ts';
import {
  HAS_NAT,
  IS_DOUBTED,
  IS_TCP,
  IS_TRYING,
  isLive,
  USED_FAST_PATH,
} from '../../routing-mesh/connections/connection-status.ts';
import {
  type ConnectionTable,
  NO_CONNECTION,
} from '../../routing-mesh/connections/connection-table.ts';
import type {
  ConnectionWriter,
  RecordEntries,
} from '../../routing-mesh/connections/connection-writer.ts';
import { ticksBetween, toTicks } from '../../routing-mesh/connections/ticks.ts';
import { VXLAN_HEADER_BYTES } from '../../vxlan/header.ts';
import { type Counters, trafficIndex } from '../counters.ts';
import { peerCounterIndex } from '../peer-counters.ts';
import type { Peers } from '../peers.ts';
import { LAYOUT } from './bpf/bytecode.ts';
import { Entry, type EntrySide } from './bpf/entry.ts';
import {
  CHUNK_PAIRS,
  EntryCounts,
  type EntryTable,
  NO_PAIR,
  PROBE_ENTRY,
} from './bpf/entry-table.ts';
import type { TableChanges } from './bpf/table-changes.ts';

/** Time for which a closed connection keeps its entries, for its last segments. */
const LINGER_TICKS: number = toTicks(1_000);
/** Time for which the table keeps a chunk that it no longer needs. */
const SURPLUS_TICKS: number = toTicks(10_000);

const END_NOTES = LAYOUT.noteFin | LAYOUT.noteRst;
const PACKETS = trafficIndex('fast-path-packets');
const BYTES = trafficIndex('fast-path-bytes');
const FULL = trafficIndex('fast-path-full');

/** Indexes of the counters for one side of the switch. */
interface SideCounters {
  readonly frames: number;
  readonly frameBytes: number;
  readonly datagrams: number;
  readonly datagramBytes: number;
  readonly peerDatagrams: number;
  readonly peerBytes: number;
}

const INBOUND = sideCounters('in');
const OUTBOUND = sideCounters('out');

export interface FastPathEntriesDeps {
  readonly table: EntryTable;
  readonly writer: ConnectionWriter;
  readonly peers: Peers;
  readonly counters: Counters;
  /** Asks the control thread to add or release chunks. */
  readonly onResize: () => void;
}

/**
 * A packet thread's access to the entries of the fast path. Entries belong to a connection's record.
 * Their notes pass the record's state machine as the packets themselves would, and their traffic
 * joins its counts. The connection table's lock also guards the entries.
 */
export class FastPathEntries implements RecordEntries {
  readonly #deps: FastPathEntriesDeps;
  readonly #table: EntryTable;
  readonly #writer: ConnectionWriter;
  readonly #connections: ConnectionTable;
  readonly #entry = new Entry();
  readonly #counts = new EntryCounts();
  /** Time and number of chunks of this thread's last request for another chunk. */
  #request = -1;
  /** Time at which the table last needed all its chunks. */
  #neededAt = 0;

  constructor(deps: FastPathEntriesDeps) {
    this.#deps = deps;
    this.#table = deps.table;
    this.#writer = deps.writer;
    this.#connections = deps.writer.table;
  }

  /**
   * Gives one side of the record in `slot` an entry. If that side has another one, both sides lose
   * theirs, because the programs read the notes of a pair together. Needs the lock.
   */
  add(slot: number, isFromClient: boolean, entry: Entry): void {
    const table = this.#table;
    const side = isFromClient ? 0 : 1;
    const known = this.#pairOf(slot);
    if (known !== NO_PAIR && table.isUsed(known * 2 + side)) {
      if (entry.isOpen && table.holds(known * 2 + side, entry)) return;
      this.#remove(known);
    }
    const pair = this.#pairOf(slot) || this.#claim(slot);
    if (pair === NO_PAIR || !table.add(pair * 2 + side, entry)) this.#deps.counters.add(FULL, 1);
  }

  /** Runs `send` while an entry exists that belongs to no connection. Its traffic is not counted. */
  withEntry(entry: Entry, send: () => void): void {
    this.#connections.lock();
    this.#table.remove(PROBE_ENTRY);
    this.#table.add(PROBE_ENTRY, entry);
    this.#connections.unlock();
    send();
    this.#connections.lock();
    this.#table.remove(PROBE_ENTRY);
    this.#connections.unlock();
  }

  collect(slot: number): void {
    const pair = this.#pairOf(slot);
    if (pair !== NO_PAIR) this.#collect(pair, slot);
  }

  collectNoted(): void {
    this.#table.takeNews(this.#collectPair);
  }

  remove(slot: number): void {
    this.#remove(this.#pairOf(slot));
    this.#connections.records.set(slot, ENTRY_PAIR, NO_PAIR);
  }

  /** Passes the programs' new notes on to their records. Takes the lock. */
  collectNews(nowMs: number): void {
    this.#connections.setTime(nowMs);
    this.#table.takeNews(this.#visit);
  }

  /** Removes the entries that `changes` affect, or all entries without `changes`. */
  removeOutdated(nowMs: number, changes?: TableChanges): void {
    const table = this.#table;
    this.#connections.setTime(nowMs);
    for (let pair = table.pairAfter(0); pair !== NO_PAIR; pair = table.pairAfter(pair)) {
      this.#connections.lock();
      const isOutdated =
        changes === undefined ||
        this.#isAffected(pair * 2, changes) ||
        this.#isAffected(pair * 2 + 1, changes);
      if (isOutdated) this.#remove(pair);
      this.#connections.unlock();
    }
  }

  /** Collects all traffic, and frees the entries of closed connections. One thread calls this. */
  sweep(nowMs: number): void {
    const table = this.#table;
    let pairs = 0;
    this.collectNews(nowMs);
    for (let pair = table.pairAfter(0); pair !== NO_PAIR; pair = table.pairAfter(pair)) {
      if (table.unreported(pair * 2) !== 0 || table.unreported(pair * 2 + 1) !== 0)
        this.#visit(pair);
      if (!this.#hasEnded(pair)) pairs += 1;
      else {
        this.#connections.lock();
        if (this.#hasEnded(pair)) this.#remove(pair);
        this.#connections.unlock();
      }
    }
    const now = this.#connections.nowTicks;
    if (!table.hasSurplus(pairs)) this.#neededAt = now;
    else if (Math.abs(ticksBetween(this.#neededAt, now)) >= SURPLUS_TICKS) this.#shrink();
  }

  /** Empties the last chunk. Its connections get other entries with their next packets. */
  #shrink(): void {
    const table = this.#table;
    const { chunks } = table;
    this.#connections.lock();
    const first = (chunks - 1) * CHUNK_PAIRS;
    for (let pair = table.pairAfter(first - 1); pair !== NO_PAIR; pair = table.pairAfter(pair)) {
      this.#remove(pair);
    }
    table.resize(chunks, chunks - 1);
    this.#connections.unlock();
    this.#deps.onResize();
  }

  readonly #visit = (pair: number): void => {
    this.#connections.lock();
    this.#collectPair(pair);
    this.#connections.unlock();
  };

  readonly #collectPair = (pair: number): void => {
    if (this.#table.ownerOf(pair) !== NO_CONNECTION) this.#collect(pair, this.#slotOf(pair));
  };

  #claim(slot: number): number {
    const table = this.#table;
    const pair = table.claim(slot);
    this.#connections.records.set(slot, ENTRY_PAIR, pair);
    if (pair !== NO_PAIR)
      this.#connections.setStatus(slot, this.#writer.status(slot) | USED_FAST_PATH);
    // Repeat a request about once per second, because the kernel may have refused.
    const request = (this.#connections.nowTicks & ~127) ^ table.chunks;
    if (table.needsChunk && this.#request !== request) {
      this.#request = request;
      this.#deps.onResize();
    }
    return pair;
  }

  /** Returns a record's pair. Both must name each other, because only one may survive a restart. */
  #pairOf(slot: number): number {
    const pair = this.#connections.records.get(slot, ENTRY_PAIR);
    return this.#table.ownerOf(pair) === slot ? pair : NO_PAIR;
  }

  #slotOf(pair: number): number {
    const slot = this.#table.ownerOf(pair);
    return this.#connections.isUsed(slot) && this.#pairOf(slot) === pair ? slot : NO_CONNECTION;
  }

  #hasEnded(pair: number): boolean {
    const slot = this.#slotOf(pair);
    if (slot === NO_CONNECTION || isLive(this.#writer.status(slot))) return false;
    return this.#writer.closedTicks(slot) >= LINGER_TICKS;
  }

  #isAffected(number: number, changes: TableChanges): boolean {
    if (!this.#table.isUsed(number)) return false;
    this.#table.read(number, this.#entry);
    return changes.affect(this.#entry);
  }

  #remove(pair: number): void {
    const table = this.#table;
    if (table.ownerOf(pair) === NO_CONNECTION) return;
    const slot = this.#slotOf(pair);
    table.remove(pair * 2);
    table.remove(pair * 2 + 1);
    this.#collect(pair, slot);
    table.release(pair); // Until here, the next agent would find the notes.
    this.#connections.records.set(slot, ENTRY_PAIR, NO_PAIR);
  }

  /** Counts a pair's new traffic, and advances its record, if `slot` is one. */
  #collect(pair: number, slot: number): void {
    // Each side's notes depend on earlier ones of the other, so both must be of one moment.
    let client: number;
    let server: number;
    do {
      client = this.#table.notes(pair * 2);
      server = this.#table.notes(pair * 2 + 1);
    } while (client !== this.#table.notes(pair * 2));
    const hasClientSent = this.#collectTraffic(pair * 2, slot);
    const hasServerSent = this.#collectTraffic(pair * 2 + 1, slot);
    const status = this.#writer.status(slot);
    if (slot === NO_CONNECTION || !isLive(status)) return;
    if ((status & IS_TCP) !== 0) this.#replay(pair, slot, client, server);
    else {
      if (hasServerSent) this.#writer.advance(slot, 0, false);
      if (hasClientSent) this.#writer.advance(slot, 0, true);
    }
  }

  /** Passes the noted segments to the state machine. Those that it has seen change nothing. */
  #replay(pair: number, slot: number, client: number, server: number): void {
    const table = this.#table;
    const writer = this.#writer;
    const number = pair * 2 + 1;
    const status = writer.status(slot);
    if ((server & LAYOUT.noteSynAck) !== 0 && (status & (IS_TRYING | IS_DOUBTED)) === IS_TRYING) {
      if ((status & HAS_NAT) !== 0)
        saveAnswer(writer.table.records, slot, table.get(number, LAYOUT.sequence));
      writer.advance(slot, TCP_SYN | TCP_ACK, false, table.get(number, LAYOUT.answeredUs));
    }
    if ((client & LAYOUT.noteAck) !== 0) writer.advance(slot, TCP_ACK, true);
    if (((client | server) & END_NOTES) === 0) return;
    // The end has the time of the last note.
    let ageMs = Math.max(0, writer.table.records.ageMs(slot, writer.table));
    if ((client & END_NOTES) !== 0) ageMs = Math.min(ageMs, this.#noteAgeMs(pair * 2));
    if ((server & END_NOTES) !== 0) ageMs = Math.min(ageMs, this.#noteAgeMs(number));
    writer.table.shiftTime(-ageMs | 0); // V8 would box a negative zero.
    if ((client & LAYOUT.noteFin) !== 0) writer.advance(slot, TCP_FIN | TCP_ACK, true);
    if ((server & LAYOUT.noteFin) !== 0) writer.advance(slot, TCP_FIN | TCP_ACK, false);
    if ((client & LAYOUT.noteRst) !== 0) writer.advance(slot, TCP_RST, true);
    if ((server & LAYOUT.noteRst) !== 0) writer.advance(slot, TCP_RST, false);
    writer.table.shiftTime(ageMs);
  }

  #noteAgeMs(number: number): number {
    const ageUs = (this.#writer.nowUs() - this.#table.get(number, LAYOUT.notedUs)) | 0;
    return (Math.max(0, ageUs) / 1_000) | 0;
  }

  /** Adds an entry's new traffic to the counters and to its record. Returns false without traffic. */
  #collectTraffic(number: number, slot: number): boolean {
    const { counters } = this.#deps;
    const counts = this.#counts;
    if (this.#table.unreported(number) === 0) return false;
    this.#table.takeCounts(number, counts);
    this.#table.read(number, this.#entry);
    counters.add(PACKETS, counts.packets);
    counters.add(BYTES, counts.bytes);
    this.#count(this.#entry.from, INBOUND);
    this.#count(this.#entry.to, OUTBOUND);
    const { records, nowTicks } = this.#connections;
    records.count(slot, (number & 1) === 0, counts.packets, counts.bytes);
    records.set(slot, LAST_SEEN, nowTicks);
    return true;
  }

  #count({ ifindex, vtep }: EntrySide, indexes: SideCounters): void {
    const { counters, peers } = this.#deps;
    const { packets, bytes } = this.#counts;
    if (ifindex !== 0) {
      counters.add(indexes.frames, packets);
      counters.add(indexes.frameBytes, bytes);
      return;
    }
    const datagramBytes = bytes + packets * VXLAN_HEADER_BYTES;
    counters.add(indexes.datagrams, packets);
    counters.add(indexes.datagramBytes, datagramBytes);
    const peer = peers.findOuter(vtep);
    peer?.count(indexes.peerDatagrams, packets);
    peer?.count(indexes.peerBytes, datagramBytes);
  }
}

function sideCounters(direction: 'in' | 'out'): SideCounters {
  return {
    frames: trafficIndex(`port-frames-${direction}`),
    frameBytes: trafficIndex(`port-bytes-${direction}`),
    datagrams: trafficIndex(`underlay-datagrams-${direction}`),
    datagramBytes: trafficIndex(`underlay-bytes-${direction}`),
    peerDatagrams: peerCounterIndex(`datagrams-${direction}`),
    peerBytes: peerCounterIndex(`bytes-${direction}`),
  };
}
