import { once } from 'node:events';
import { setImmediate as turn } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { type Test, test } from 'tap';
import { type Ip, ipFromWords } from '../../src/core/net/ip.ts';
import { PROTO_UDP } from '../../src/core/net/packet.ts';
import { isMapped, NEW } from '../../src/routing-mesh/connections/connection-status.ts';
import { connectionTableBytes } from '../../src/routing-mesh/connections/connection-table.ts';
import { type FlowRecord, readFlow } from '../../src/routing-mesh/flow-listing.ts';
import { FlowReader } from '../../src/routing-mesh/flow-reader.ts';
import { addRecord, makeTable, parseKey, START_MS, usedSlots } from './connections/records.ts';

const CAPACITY = 64;
/** Capacity small enough to fill at once, so that each new flow evicts another. */
const SHARED_CAPACITY = 512;

function readerOf(memory: Uint8Array, capacity: number): FlowReader {
  return new FlowReader(makeTable(capacity, { memory, sharing: 'further' }));
}

test('a reader returns all records without modifying the table', (t) => {
  const memory = new Uint8Array(connectionTableBytes(CAPACITY));
  t.throws(() => readerOf(memory, CAPACITY), { message: /^Cannot join a connection table/ });
  const table = makeTable(CAPACITY, { memory });
  const reader = readerOf(memory, CAPACITY);
  for (let number = 0; number < 50; number++) {
    table.setTime(START_MS - number * 1_000);
    const to = (server: string) => parseKey(number, PROTO_UDP, `2001:db8::7 9 ${server} 3`);
    addRecord(table, to('2001:db8::8'), NEW, number % 2 === 0 ? to('2001:db8::9') : undefined);
  }
  table.setTime(START_MS);
  const before = Uint8Array.from(memory);
  const seen = [...reader.select(0, CAPACITY, START_MS, () => true)];
  t.same(
    seen,
    usedSlots(table).map((slot) => readFlow(table, slot)),
  );
  const selected = [0, 41].flatMap((first) => [
    ...reader.select(first, first + 41, START_MS, ({ status }) => isMapped(status)),
  ]);
  t.same(
    selected,
    seen.filter(({ kind }) => kind === 'forward'),
  );
  t.same(memory, before, 'nothing is changed');
  t.same([seen.length, selected.length], [50, 25]);
  t.ok(
    seen.every(({ ageMs, idleMs }) => ageMs === idleMs),
    'flows that no packet has touched are idle for as long as they are old',
  );
  t.ok(seen.some(({ ageMs }) => ageMs > 10_000));
  t.throws(() => readerOf(memory, CAPACITY / 2), { message: /^Cannot join/ });
  t.end();
});

/** Checks whether all key fields of a flow derive from the same number. */
function isOneFlow(flow: FlowRecord): boolean {
  const number = flow.scope;
  return (
    flow.source === addressOf(number) &&
    flow.destination === addressOf(number) &&
    flow.sourcePort === number &&
    flow.destinationPort === number
  );
}

/** Checks whether the key and value fields of a flow all derive from the same number. */
function isWholeFlow(flow: FlowRecord): boolean {
  const { outScope, newSource, vtep } = flow;
  const ip = addressOf(outScope);
  return isOneFlow(flow) && outScope === flow.scope && newSource === ip && vtep === ip;
}

function addressOf(number: number): Ip {
  return number % 2 === 0 ? number : ipFromWords(number, number, number, number);
}

/** Reads and checks many flows while another thread changes the table. */
async function readWhileChanged(
  t: Test,
  sharing: 'alone' | 'first',
  isRight: (flow: FlowRecord) => boolean,
): Promise<void> {
  const memory = new SharedArrayBuffer(connectionTableBytes(SHARED_CAPACITY));
  // Initialize the table first, so the reader need not wait for the writer thread.
  makeTable(SHARED_CAPACITY, { memory: new Uint8Array(memory) });
  const stop = new Int32Array(new SharedArrayBuffer(4));
  const changer = new Worker(new URL('./flow-changer.ts', import.meta.url), {
    workerData: { memory, capacity: SHARED_CAPACITY, sharing, stop },
  });
  const ended = once(changer, 'exit');
  t.teardown(() => changer.terminate());
  const reader = readerOf(new Uint8Array(memory), SHARED_CAPACITY);
  const seen = new Set<number>();
  for (let round = 0; seen.size < 2_000; round++) {
    if (round % 1_000 === 0) await turn();
    const slot = round % SHARED_CAPACITY;
    const [flow] = reader.select(slot, slot + 1, START_MS, () => true);
    if (flow === undefined) continue;
    if (!isRight(flow)) t.fail(`A torn flow: ${JSON.stringify(flow)}`);
    seen.add(flow.scope);
  }
  Atomics.store(stop, 0, 1);
  await ended;
  t.ok(seen.size >= 2_000, 'the reader saw many different flows');
}

test('a reader sees only complete records from a writer thread that takes locks', (t) =>
  readWhileChanged(t, 'first', isWholeFlow));

test('a reader never sees a half-written flow key from a writer thread that takes no locks', (t) =>
  readWhileChanged(t, 'alone', isOneFlow));
