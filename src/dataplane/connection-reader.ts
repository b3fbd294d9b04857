import { listConnections } from '../connections/connection-reviews.ts';
import { CONNECTION_CAPACITY, ConnectionTable } from '../connections/connection-table.ts';
import type { FlowEvent, FlowSource } from '../connections/flow-event.ts';
import { FlowEventRing } from '../connections/flow-event-ring.ts';

/** The control thread's reader of the flow events and of the connection table. */
export class ConnectionReader implements FlowSource {
  readonly #events: FlowEventRing;
  readonly #memory: Uint8Array;
  readonly #collect: () => Promise<unknown>;
  #isClosed = false;
  #table: ConnectionTable | undefined;

  /** @param collect - Makes the packet threads add the fast path's counts to the table. */
  constructor(events: SharedArrayBuffer, memory: Uint8Array, collect: () => Promise<unknown>) {
    this.#events = new FlowEventRing(events);
    this.#memory = memory;
    this.#collect = collect;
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

  async listOpen(visit: (flow: FlowEvent) => void): Promise<void> {
    if (this.#isClosed) return;
    await this.#collect();
    if (this.#isClosed) return;
    listConnections(this.#join(), Date.now(), visit);
  }

  /**
   * Copies the entry of the flow with an event's `id` into `flow`. Returns false for a free slot.
   * Takes no lock, so the caller must compare the flow's start. Counts of the fast path lag.
   */
  peek(id: number, flow: FlowEvent): boolean {
    if (this.#isClosed) return false;
    const table = this.#join();
    if (!table.isUsed(id)) return false;
    table.entries.readEvent(id, flow);
    return true;
  }

  /** Makes later listings empty. */
  close(): void {
    this.#isClosed = true;
  }

  /** Joins the table, which the first packet thread has initialized by the first call. */
  #join(): ConnectionTable {
    const options = { capacity: CONNECTION_CAPACITY, hashKey: new Uint8Array(0) };
    this.#table ??= new ConnectionTable({ ...options, memory: this.#memory, sharing: 'further' });
    return this.#table;
  }
}
