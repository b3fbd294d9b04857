import { CLIENT_SIDE, type ConnectionTable } from './connections/connection-table.ts';
import { Flow } from './flow.ts';
import { type FlowRecord, readFlow } from './flow-listing.ts';
import { addFlowUsage, type UsageScan } from './flow-usage.ts';

/** Maximum number of attempts to read a record that a packet thread is changing. */
const TRIES = 3;

/**
 * Read-only view of the connection table that packet threads are changing. With only one packet
 * thread the table has no locking, so the reader reads each record twice. Two equal copies show
 * that the read was not torn. Every `nowMs` is on the `TableClock`.
 */
export class FlowReader {
  readonly capacity: number;
  readonly #table: ConnectionTable;

  /** @param table - Table that was joined with the sharing `further`. */
  constructor(table: ConnectionTable) {
    this.capacity = table.capacity;
    this.#table = table;
  }

  /** Yields the records in some slots that `isWanted` selects. The others cost no allocation. */
  *select(
    first: number,
    end: number,
    nowMs: number,
    isWanted: (flow: Flow) => boolean,
  ): Generator<FlowRecord> {
    const table = this.#table;
    const flow = new Flow();
    table.setTime(nowMs);
    for (
      let slot = table.usedAfter(first - 1);
      slot > 0 && slot < end;
      slot = table.usedAfter(slot)
    ) {
      const record = table.readSlot(slot, CLIENT_SIDE, flow) && isWanted(flow) && this.#read(slot);
      if (record) yield record;
    }
  }

  /** Measures the flows in some slots. See {@link addFlowUsage}. A torn read miscounts one flow. */
  addUsage(first: number, end: number, nowMs: number, scan: UsageScan): void {
    this.#table.setTime(nowMs);
    addFlowUsage(this.#table, first, end, scan);
  }

  /** Returns undefined if the slot is free or changes too fast. */
  #read(slot: number): FlowRecord | undefined {
    for (let turn = 0; turn < TRIES; turn++) {
      const first = readFlow(this.#table, slot);
      if (first === undefined) return undefined;
      const second = readFlow(this.#table, slot);
      if (second !== undefined && areAlike(first, second)) return second;
    }
    return undefined;
  }
}

/** Compares two copies of a record, except for the idle time, which any packet changes. */
function areAlike(first: FlowRecord, second: FlowRecord): boolean {
  const names = Object.keys(first) as (keyof FlowRecord)[];
  return names.every((name) => name === 'idleMs' || first[name] === second[name]);
}
