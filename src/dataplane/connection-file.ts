import { listConnections } from '../connections/connection-reviews.ts';
import {
  CONNECTION_CAPACITY,
  ConnectionTable,
  connectionHeaderBytes,
  connectionTableBytes,
} from '../connections/connection-table.ts';
import type { FlowEvent, FlowSource } from '../connections/flow-event.ts';
import { FlowEventRing } from '../connections/flow-event-ring.ts';
import { mapFile, releaseMapped, releaseMapping } from '../io/linux/mapped-file.ts';
import type { FlowSharing } from '../routing-mesh/flow-table.ts';

/** Size of the connection table's file. Only the pages in use take memory. */
export const CONNECTION_FILE_BYTES: number = connectionTableBytes(CONNECTION_CAPACITY);

/** Returns the path of the connection table, which lies beside the flow table. */
export function connectionFileOf(flowFile: string): string {
  return `${flowFile}.connections`;
}

/** Maps the connection table for a packet thread. The first thread adopts or creates the table. */
export function openConnectionTable(
  flowFile: string,
  hashKey: Uint8Array,
  sharing: FlowSharing,
): ConnectionTable {
  const memory = mapConnections(flowFile);
  const release = (offset: number, bytes: number): void => releaseMapped(memory, offset, bytes);
  return new ConnectionTable({ memory, capacity: CONNECTION_CAPACITY, hashKey, sharing, release });
}

/** The control thread's reader of the flow events and of the connection table. */
export class ConnectionReader implements FlowSource {
  readonly #events: FlowEventRing;
  readonly #flowFile: string;
  readonly #collect: () => Promise<unknown>;
  #isClosed = false;
  #mapped: { readonly memory: Uint8Array; readonly table: ConnectionTable } | undefined;

  /** @param collect - Makes the packet threads add the fast path's counts to the table. */
  constructor(events: SharedArrayBuffer, flowFile: string, collect: () => Promise<unknown>) {
    this.#events = new FlowEventRing(events);
    this.#flowFile = flowFile;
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
    this.#mapped ??= this.#map();
    listConnections(this.#mapped.table, Date.now(), visit);
  }

  /**
   * Copies the entry of the flow with an event's `id` into `flow`. Returns false for a free slot.
   * Takes no lock, so the caller must compare the flow's start. Counts of the fast path lag.
   */
  peek(id: number, flow: FlowEvent): boolean {
    if (this.#isClosed) return false;
    this.#mapped ??= this.#map();
    const { table } = this.#mapped;
    if (!table.isUsed(id)) return false;
    table.entries.readEvent(id, flow);
    return true;
  }

  /** Releases the file. Later listings are empty. */
  close(): void {
    this.#isClosed = true;
    if (this.#mapped !== undefined) releaseMapping(this.#mapped.memory);
  }

  #map(): { memory: Uint8Array; table: ConnectionTable } {
    const memory = mapConnections(this.#flowFile);
    const options = { memory, capacity: CONNECTION_CAPACITY, hashKey: new Uint8Array(0) };
    return { memory, table: new ConnectionTable({ ...options, sharing: 'further' }) };
  }
}

function mapConnections(flowFile: string): Uint8Array {
  const reserved = connectionHeaderBytes(CONNECTION_CAPACITY);
  return mapFile(connectionFileOf(flowFile), CONNECTION_FILE_BYTES, reserved);
}
