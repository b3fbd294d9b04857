import { once } from 'node:events';
import { setImmediate as turn } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { type Test, test } from 'tap';
import { connectionTableBytes, NO_CONNECTION } from '../../src/connections/connection-table.ts';
import { FlowKey } from '../../src/connections/flow-key.ts';
import { toTicks } from '../../src/connections/ticks.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { type Ip, ipFromWords, parseIp } from '../../src/core/net/ip.ts';
import { ACTION_FORWARD, ACTION_REVERSE } from '../../src/routing-mesh/flow.ts';
import type { FlowRecord } from '../../src/routing-mesh/flow-listing.ts';

const CAPACITY = 64;
/** Capacity small enough to fill at once, so that each new flow evicts another. */
const SHARED_CAPACITY = 512;
const HASH_KEY = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
const NOW_MS = 1_790_000_000_000;

test('a flow table reader returns all entries without modifying the table', (t) => {
  const memory = new Uint8Array(connectionTableBytes(CAPACITY));
  t.throws(() => new FlowTableReader(memory, CAPACITY), { message: /^Cannot join a flow table/ });
  const table = new FlowTable({ memory, capacity: CAPACITY, hashKey: HASH_KEY });
  const reader = new FlowTableReader(memory, CAPACITY);
  const key = new FlowKey();
  const client = AddressWords.of(parseIp('2001:db8::7'));
  const server = AddressWords.of(parseIp('2001:db8::8'));
  for (let number = 0; number < 20; number++) {
    table.now = toTicks(NOW_MS - number * 1_000);
    key.set(number, server, client, 3);
    const reverse = table.insert(key, ACTION_REVERSE, NO_CONNECTION);
    key.set(number, client, server, 3);
    const forward = table.insert(key, ACTION_FORWARD, reverse);
    table.entries.link(forward, reverse);
    table.entries.setStatus(forward, FLOW_DATAGRAM);
  }
  table.now = toTicks(NOW_MS);
  const before = Uint8Array.from(memory);
  const read = Array.from({ length: CAPACITY }, (_, slot) => reader.read(slot, NOW_MS));
  const seen = read.filter((flow) => flow !== undefined);
  t.same(seen, [...listFlows(table)]);
  const selected = [0, 40].flatMap((first) => [
    ...reader.select(first, first + 40, NOW_MS, (_, { action }) => action === ACTION_FORWARD),
  ]);
  t.same(
    selected,
    seen.filter(({ kind }) => kind === 'forward'),
  );
  t.same(memory, before, 'nothing is changed');
  t.ok(seen.length > 20);
  t.ok(
    seen.every(({ ageMs, idleMs }) => ageMs === idleMs),
    'flows that no packet has touched are idle for as long as they are old',
  );
  t.ok(seen.some(({ ageMs }) => ageMs > 10_000));
  t.throws(() => new FlowTableReader(memory, CAPACITY / 2), { message: /^Cannot join/ });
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
  new FlowTable({ memory: new Uint8Array(memory), capacity: SHARED_CAPACITY, hashKey: HASH_KEY });
  const stop = new Int32Array(new SharedArrayBuffer(4));
  const changer = new Worker(new URL('./flow-changer.ts', import.meta.url), {
    workerData: { memory, capacity: SHARED_CAPACITY, sharing, stop },
  });
  const ended = once(changer, 'exit');
  t.teardown(() => changer.terminate());
  const reader = new FlowTableReader(new Uint8Array(memory), SHARED_CAPACITY);
  const seen = new Set<number>();
  for (let round = 0; seen.size < 2_000; round++) {
    if (round % 1_000 === 0) await turn();
    const flow = reader.read(round % SHARED_CAPACITY, NOW_MS);
    if (flow === undefined) continue;
    if (!isRight(flow)) t.fail(`A torn flow: ${JSON.stringify(flow)}`);
    seen.add(flow.scope);
  }
  Atomics.store(stop, 0, 1);
  await ended;
  t.ok(seen.size >= 2_000, 'the reader saw many different flows');
}

test('a flow table reader sees only complete entries from a writer thread that takes locks', (t) =>
  readWhileChanged(t, 'first', isWholeFlow));

test('a flow table reader never sees a half-written flow key from a writer thread that takes no locks', (t) =>
  readWhileChanged(t, 'alone', isOneFlow));
