import { Flow } from './flow-entry.ts';
import { FlowKey } from './flow-key.ts';
import { type FlowRecord, readFlow } from './flow-listing.ts';
import { FLOW_HASH_KEY_BYTES, FlowTable } from './flow-table.ts';
import { addFlowUsage, type UsageScan } from './flow-usage.ts';
import { toTicks } from './ticks.ts';

/** Maximum number of attempts to read a flow table entry that a packet thread is changing. */
const TRIES = 3;

/**
 * Read-only view of a flow table that packet threads are changing. With only one packet thread the
 * table has no locking, so the reader reads each entry twice. Two equal copies show that the read
 * was not torn.
 */
export class FlowTableReader {
  readonly capacity: number;
  readonly #table: FlowTable;

  /** @throws {Error} if `memory` holds no flow table with `capacity` slots */
  constructor(memory: Uint8Array, capacity: number) {
    this.capacity = capacity;
    const hashKey = new Uint8Array(FLOW_HASH_KEY_BYTES); // Ignored: the table has a hash key.
    this.#table = new FlowTable({ memory, capacity, hashKey, sharing: 'further' });
  }

  /** Returns undefined if the slot is free or changes too fast. `nowMs` is wall-clock time. */
  read(slot: number, nowMs: number): FlowRecord | undefined {
    this.#table.now = toTicks(nowMs);
    for (let turn = 0; turn < TRIES; turn++) {
      const first = readFlow(this.#table, slot);
      if (first === undefined) return undefined;
      const second = readFlow(this.#table, slot);
      if (second !== undefined && areAlike(first, second)) return second;
    }
    return undefined;
  }

  /** Yields the entries in some slots that `isWanted` selects. The others cost no allocation. */
  *select(
    first: number,
    end: number,
    nowMs: number,
    isWanted: (key: FlowKey, flow: Flow) => boolean,
  ): Generator<FlowRecord> {
    const table = this.#table;
    const [key, flow] = [new FlowKey(), new Flow()];
    for (let slot = first; slot < Math.min(end, this.capacity); slot++) {
      if (!table.isUsed(slot) || !table.readSlot(slot, key, flow) || !isWanted(key, flow)) continue;
      const record = this.read(slot, nowMs);
      if (record !== undefined) yield record;
    }
  }

  /** Measures the flows in some slots. See {@link addFlowUsage}. A torn read miscounts one flow. */
  addUsage(first: number, end: number, nowMs: number, scan: UsageScan): void {
    this.#table.now = toTicks(nowMs);
    addFlowUsage(this.#table, first, Math.min(end, this.capacity), scan);
  }
}

/** Compares two copies of an entry, except for the idle time, which any packet changes. */
function areAlike(first: FlowRecord, second: FlowRecord): boolean {
  const names = Object.keys(first) as (keyof FlowRecord)[];
  return names.every((name) => name === 'idleMs' || first[name] === second[name]);
}
