import { ENTRY_PAIR } from '../routing-mesh/connections/connection-records.ts';
import {
  isOwnAndOpen,
  listConnections,
  wasAnswered,
} from '../routing-mesh/connections/connection-reviews.ts';
import {
  ConnectionTable,
  type ConnectionTableOptions,
} from '../routing-mesh/connections/connection-table.ts';
import type { FlowEvent, FlowSource } from '../routing-mesh/connections/flow-event.ts';
import { FlowEventRing } from '../routing-mesh/connections/flow-event-ring.ts';
import type { TableClock } from '../routing-mesh/connections/table-clock.ts';
import { FlowReader } from '../routing-mesh/flow-reader.ts';
import { EntryCounts, type EntryTable, PROBE_ENTRY } from './fast-path/bpf/entry-table.ts';

/** Traffic of a connection on the fast path. A direction without an entry is absent. */
export interface RecordTraffic {
  readonly toBackend?: EntryCounts;
  readonly toClient?: EntryCounts;
  readonly isBusy: boolean;
}

/** The control thread's reader of the flow events and of the connection table. */
export class ConnectionReader implements FlowSource {
  /** Clock of all times in the events and records. */
  readonly clock: TableClock;
  readonly #events: FlowEventRing;
  readonly #options: ConnectionTableOptions;
  readonly #entries: EntryTable | undefined;
  readonly #collect: () => Promise<unknown>;
  readonly #counts = new EntryCounts();
  #isClosed = false;
  #table: ConnectionTable | undefined;

  /** @param collect - Makes the packet threads add the fast path's news to the table. */
  constructor(
    events: SharedArrayBuffer,
    { memory, capacity, hashKey }: Pick<ConnectionTableOptions, 'memory' | 'capacity' | 'hashKey'>,
    entries: EntryTable | undefined,
    collect: () => Promise<unknown>,
    clock: TableClock,
  ) {
    this.clock = clock;
    this.#events = new FlowEventRing(events);
    this.#options = { memory, capacity, hashKey, sharing: 'further' };
    this.#entries = entries;
    this.#collect = collect;
  }

  get capacity(): number {
    return this.#options.capacity;
  }

  /** Reader of the live records. The table is empty once the data plane has closed. */
  get records(): FlowReader {
    return new FlowReader(this.#join());
  }

  get lost(): number {
    return this.#events.lost;
  }

  next(event: FlowEvent): boolean {
    return this.#events.next(event);
  }

  wait(): Promise<void> {
    return this.#events.wait();
  }

  listOpen(visit: (flow: FlowEvent) => void): Promise<void> {
    return this.#list(visit, isOwnAndOpen);
  }

  /** Visits the answered flows of all origins. An ended flow usually stays for 10 s. */
  listRecent(visit: (flow: FlowEvent) => void): Promise<void> {
    return this.#list(visit, wasAnswered);
  }

  /**
   * Copies the record of the flow with an event's `id` into `flow`. Returns false for a free slot.
   * Takes no lock, so the caller must compare the flow's start.
   */
  peek(id: number, flow: FlowEvent): boolean {
    if (this.#isClosed) return false;
    const table = this.#join();
    if (!table.isUsed(id)) return false;
    table.records.readEvent(id, flow);
    const number = this.#entryOf(id) + 1;
    if (number === PROBE_ENTRY) return true;
    // The server's first data shows that it works, long before the next sweep.
    this.#entries?.peekCounts(number, this.#counts);
    flow.serverPackets += this.#counts.packets;
    flow.serverBytes += this.#counts.bytes;
    return true;
  }

  /** Returns the traffic of the entries of the record in `slot`, and whether some of it is new. */
  fastPathOf(slot: number): RecordTraffic | undefined {
    const number = this.#entryOf(slot);
    const entries = this.#entries;
    if (number === 0 || entries === undefined) return undefined;
    const [toBackend, toClient] = [entries.traffic(number), entries.traffic(number + 1)];
    const isBusy = entries.unreported(number) !== 0 || entries.unreported(number + 1) !== 0;
    return { isBusy, ...(toBackend && { toBackend }), ...(toClient && { toClient }) };
  }

  /** Makes later listings empty. */
  close(): void {
    this.#isClosed = true;
  }

  async #list(visit: (flow: FlowEvent) => void, isListed: typeof isOwnAndOpen): Promise<void> {
    if (this.#isClosed) return;
    await this.#collect();
    if (this.#isClosed) return;
    listConnections(this.#join(), this.clock.nowMs(), visit, isListed);
  }

  /** Joins the table, which the first packet thread has initialized by the first call. */
  #join(): ConnectionTable {
    this.#table ??= new ConnectionTable(this.#options);
    return this.#table;
  }

  /** Returns the number of the entry for a record's client, or 0. */
  #entryOf(slot: number): number {
    const pair = this.#join().records.get(slot, ENTRY_PAIR);
    return this.#entries?.ownerOf(pair) === slot ? pair * 2 : 0;
  }
}
