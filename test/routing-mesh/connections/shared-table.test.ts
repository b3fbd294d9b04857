import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { type Test, test } from 'tap';
import { PROTO_TCP, PROTO_UDP } from '../../../src/core/net/packet.ts';
import { NEW } from '../../../src/routing-mesh/connections/connection-status.ts';
import {
  CLIENT_SIDE,
  ConnectionTable,
  connectionTableBytes,
} from '../../../src/routing-mesh/connections/connection-table.ts';
import { FlowKey } from '../../../src/routing-mesh/connections/flow-key.ts';
import { FlowLock } from '../../../src/routing-mesh/connections/flow-lock.ts';
import { Flow } from '../../../src/routing-mesh/flow.ts';
import { readFlow } from '../../../src/routing-mesh/flow-listing.ts';
import { usedSlots } from './records.ts';
import type { HammerResult, HammerTask } from './shared-table.ts';

const HASH_KEY = new Uint8Array(8);

async function runThread(task: HammerTask): Promise<HammerResult> {
  const url = new URL('./shared-table-worker.ts', import.meta.url);
  const worker = new Worker(url, { workerData: task });
  const [result] = await once(worker, 'message');
  return result;
}

/** Runs three threads on one table, checks the table, and returns each thread's results. */
async function fight(
  t: Test,
  how: Omit<HammerTask, 'memory' | 'sharing' | 'seed'>,
): Promise<readonly HammerResult[]> {
  const { capacity } = how;
  const memory = new SharedArrayBuffer(connectionTableBytes(capacity));
  const options = { memory: new Uint8Array(memory), capacity, hashKey: HASH_KEY };
  const first = new ConnectionTable({ ...options, sharing: 'first' });
  const task = { ...how, memory, sharing: 'further' } as const;
  const results = await Promise.all([1, 2, 3].map((seed) => runThread({ ...task, seed })));
  const counts = [PROTO_TCP, PROTO_UDP].map((protocol) => first.mappings(protocol));
  const keys = usedSlots(first).map((slot) => readFlow(first, slot)?.scope);
  t.equal(new Set(keys).size, keys.length, 'no flow is there twice');
  t.equal(
    keys.length,
    counts.reduce((sum, count) => sum + count, 0),
    'each counts once',
  );
  // Adopting the table validates every record, so equal counts show that nothing is corrupt.
  const next = new ConnectionTable({ ...options, sharing: 'first' });
  t.same(usedSlots(next).length, keys.length);
  t.same(
    [PROTO_TCP, PROTO_UDP].map((protocol) => next.mappings(protocol)),
    counts,
  );
  return results;
}

test('threads that share a small table see no half-written flows and count each flow once', async (t) => {
  const how = { capacity: 64, rounds: 30_000, flows: 400, ownFlows: 0 };
  for (const ticksPerRound of [0, 100]) {
    for (const { found, made, removed, torn } of await fight(t, { ...how, ticksPerRound })) {
      t.equal(torn, 0);
      t.ok(found > 500 && made > 1_000 && removed > 50, `${found} ${made} ${removed}`);
    }
  }
});

test('each thread finds its own flows while other threads add and remove flows', async (t) => {
  const how = { capacity: 32_768, rounds: 60_000, flows: 40, ownFlows: 200, ticksPerRound: 0 };
  for (const { found, torn, wrong } of await fight(t, how)) {
    t.same({ torn, wrong }, { torn: 0, wrong: 0 });
    t.ok(found > 10_000, `${found}`);
  }
});

test('a second thread cannot use a shared table before the first thread has initialized it', (t) => {
  const options = {
    memory: new Uint8Array(connectionTableBytes(64)),
    capacity: 64,
    hashKey: HASH_KEY,
  };
  t.throws(
    () => new ConnectionTable({ ...options, sharing: 'further' }),
    /Cannot join a connection table/,
  );
  new ConnectionTable({ ...options, sharing: 'first' });
  t.equal(new ConnectionTable({ ...options, sharing: 'further' }).attached, true);
  t.end();
});

test('reopening a table resets the locks that a killed process left', (t) => {
  const options = {
    memory: new Uint8Array(connectionTableBytes(64)),
    capacity: 64,
    hashKey: HASH_KEY,
  };
  const killed = new ConnectionTable({ ...options, sharing: 'first' });
  killed.lock();
  const slot = killed.insert(new FlowKey(), NEW);
  const next = new ConnectionTable({ ...options, sharing: 'first' });
  next.lock();
  next.unlock();
  t.equal(next.readSlot(slot, CLIENT_SIDE, new Flow()), true, 'the read does not spin forever');
  t.end();
});

test('a table write changes only the seqlock version of the hash bucket being written', (t) => {
  const words = new Int32Array(16);
  const place = { words, lock: 0, versions: 4 };
  const writer = new FlowLock({ ...place, isShared: true });
  const reader = new FlowLock({ ...place, isShared: true });
  const before = [0, 1].map((set) => reader.version(set));
  writer.acquire();
  writer.open(1);
  writer.open(1);
  t.same(
    [reader.isAt(0, before[0]!), reader.isAt(1, before[1]!)],
    [true, false],
    'during the write',
  );
  writer.release();
  t.same(
    [reader.isAt(0, before[0]!), reader.isAt(1, before[1]!)],
    [true, false],
    'after the write',
  );
  t.equal(reader.version(1) % 2, 0);
  t.equal(words[0], 0);

  const alone = new FlowLock({ ...place, isShared: false });
  const untouched = words.slice();
  alone.acquire();
  alone.open(0);
  alone.release();
  t.ok(alone.isAt(0, alone.version(0) + 99));
  t.same(words, untouched, 'a thread that is alone writes nothing');
  t.end();
});
