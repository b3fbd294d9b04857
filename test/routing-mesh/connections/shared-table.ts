import { AddressWords } from '../../../src/core/net/address-words.ts';
import { ipFromWords } from '../../../src/core/net/ip.ts';
import { PROTO_TCP, PROTO_UDP } from '../../../src/core/net/packet.ts';
import { ATTEMPT } from '../../../src/routing-mesh/connections/connection-records.ts';
import { NEW } from '../../../src/routing-mesh/connections/connection-status.ts';
import {
  BEFORE_NAT,
  CLIENT_SIDE,
  type ConnectionTable,
  NO_CONNECTION,
  SERVER_SIDE,
  type Sharing,
} from '../../../src/routing-mesh/connections/connection-table.ts';
import {
  FlowKey,
  packOwner,
  packPorts,
  scopeOf,
} from '../../../src/routing-mesh/connections/flow-key.ts';
import { TICK_MS } from '../../../src/routing-mesh/connections/ticks.ts';
import { Flow } from '../../../src/routing-mesh/flow.ts';
import { addRecord, makeTable, replyTo, sweepTable } from './records.ts';

/** Parameters of one stress test thread. */
export interface HammerTask {
  readonly memory: SharedArrayBuffer;
  readonly capacity: number;
  readonly sharing: Sharing;
  /** Random seed, different for each thread. */
  readonly seed: number;
  readonly rounds: number;
  /** Number of flows that all threads contend for. */
  readonly flows: number;
  /** Number of flows that only this thread creates and removes. */
  readonly ownFlows: number;
  /** Ticks by which the table's clock advances per round. */
  readonly ticksPerRound: number;
}

/** Counts that one stress test thread reports. */
export interface HammerResult {
  readonly found: number;
  readonly made: number;
  readonly removed: number;
  /** Number of reads that returned fields of different flows. */
  readonly torn: number;
  /** Number of lookups in which a thread's own flow was unexpectedly present or absent. */
  readonly wrong: number;
}

/**
 * Size of each thread's range of private flow numbers. The range starts at `seed` times this value.
 */
const OWN_FLOWS = 1_000;

/** Returns the key of one side of flow number `flow`. All fields derive from that number. */
function keyOf(flow: number, side: number): FlowKey {
  if (side === SERVER_SIDE) return replyTo(keyOf(flow, CLIENT_SIDE));
  const key = new FlowKey();
  const protocol = flow % 2 === 0 ? PROTO_TCP : PROTO_UDP;
  const source = AddressWords.of(flow % 4 < 2 ? flow : ipFromWords(flow, flow, 1, flow));
  const destination = new AddressWords();
  destination.copy(source);
  destination.w3 = flow + 10_000 * (side + 1);
  key.set(
    packOwner(flow + side + 1, protocol),
    source,
    destination,
    packPorts(flow + side, flow + 1),
  );
  return key;
}

/** Checks whether `copy` translates the packets of one side of `flow`. */
function isOf(flow: number, side: number, { attempt, outScope, rewrite }: Flow): boolean {
  const out = side === BEFORE_NAT ? keyOf(flow, CLIENT_SIDE) : replyTo(keyOf(flow, BEFORE_NAT));
  return (
    attempt === flow % 251 &&
    outScope === scopeOf(out.owner) &&
    packPorts(rewrite.sourcePort, rewrite.destinationPort) === out.ports &&
    rewrite.source.equals(out.source) &&
    rewrite.destination.equals(out.destination)
  );
}

/** Inserts `flow` with its NAT, and evicts another if needed. Returns false if the flow exists. */
function make(table: ConnectionTable, flow: number): boolean {
  const key = keyOf(flow, CLIENT_SIDE);
  table.lock();
  const isNew = table.find(key, false) === NO_CONNECTION;
  if (isNew) {
    const add = () => addRecord(table, key, NEW, keyOf(flow, BEFORE_NAT));
    let slot = add();
    if (slot === NO_CONNECTION) {
      table.remove(1 + (flow % (table.capacity - 1)));
      slot = add();
    }
    table.records.set(slot, ATTEMPT, flow % 251);
  }
  table.unlock();
  return isNew;
}

function remove(table: ConnectionTable, key: FlowKey): void {
  table.lock();
  const slot = table.find(key, true);
  if (slot !== NO_CONNECTION) table.remove(slot);
  table.unlock();
}

/** Stress test thread: performs random operations on a shared table and verifies every read. */
class Hammer {
  readonly #task: HammerTask;
  readonly #table: ConnectionTable;
  readonly #copy = new Flow();
  readonly #own = new Set<number>();
  #found = 0;
  #made = 0;
  #removed = 0;
  #torn = 0;
  #wrong = 0;

  constructor(task: HammerTask) {
    this.#task = task;
    const { memory, capacity, sharing } = task;
    const bytes = new Uint8Array(memory);
    this.#table = makeTable(capacity, { memory: bytes, sharing });
  }

  run(): HammerResult {
    const { seed, rounds, flows, ownFlows, ticksPerRound } = this.#task;
    let state = seed;
    for (let round = 0; round < rounds; round++) {
      state = Math.imul(state ^ (state >>> 15), 0x2c1b_3c6d) + round;
      this.#table.shiftTime(ticksPerRound * TICK_MS);
      const number = state >>> 4;
      const side = (state >>> 3) & 1 ? BEFORE_NAT : SERVER_SIDE;
      if ((state & 63) === 7) sweepTable(this.#table);
      else if (ownFlows > 0 && (state & 7) > 4) this.#useOwn(number % ownFlows, side);
      else this.#use(number % flows, side, (state & 7) === 0);
    }
    return {
      found: this.#found,
      made: this.#made,
      removed: this.#removed,
      torn: this.#torn,
      wrong: this.#wrong,
    };
  }

  #use(flow: number, side: number, removes: boolean): void {
    const key = keyOf(flow, side);
    if (!this.#read(flow, side)) {
      if (make(this.#table, flow)) this.#made += 1;
    } else if (removes) {
      remove(this.#table, key);
      this.#removed += 1;
    }
  }

  /**
   * Toggles a private flow, and checks that the flow exists exactly between its creation and
   * removal.
   */
  #useOwn(number: number, side: number): void {
    const flow = this.#task.seed * OWN_FLOWS + number;
    const key = keyOf(flow, side);
    if (this.#read(flow, side) !== this.#own.has(flow)) this.#wrong += 1;
    if (this.#own.delete(flow)) {
      remove(this.#table, key);
    } else {
      this.#own.add(flow);
      make(this.#table, flow);
    }
  }

  #read(flow: number, side: number): boolean {
    const copy = this.#copy;
    this.#table.read(keyOf(flow, side), copy);
    if (copy.slot === NO_CONNECTION) return false;
    this.#found += 1;
    if (!isOf(flow, side, copy)) this.#torn += 1;
    this.#table.records.touch(copy.slot, true, 1, this.#table.nowTicks);
    return true;
  }
}

/** Runs one thread's stress test and returns its counts. */
export function hammer(task: HammerTask): HammerResult {
  return new Hammer(task).run();
}
