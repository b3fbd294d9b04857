// A hole that a table touches without a reservation kills this process with SIGBUS.

import {
  copyFileSync,
  openSync,
  readdirSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { type Test, test } from 'tap';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { openTableFiles } from '../../src/dataplane/table-files.ts';
import { TableFile } from '../../src/io/linux/table-file.ts';
import { CONNECTION_BYTES } from '../../src/routing-mesh/connections/connection-records.ts';
import { ESTABLISHED, NEW } from '../../src/routing-mesh/connections/connection-status.ts';
import {
  CONNECTION_CAPACITY,
  ConnectionTable,
  NO_CONNECTION,
} from '../../src/routing-mesh/connections/connection-table.ts';
import { FlowKey } from '../../src/routing-mesh/connections/flow-key.ts';
import { BLOCK_BYTES } from '../../src/routing-mesh/connections/free-pages.ts';
import { addRecord, sweepTable, usedSlots } from '../routing-mesh/connections/records.ts';
import { fill, makeRoom, tmpfsDirectory } from '../support/lab/full-directory.ts';

const NEEDS_ROOT = { skip: process.getuid?.() !== 0 && 'needs root' };
const FLOWS = 2_000;

function keyOf(number: number, server = 1): FlowKey {
  const key = new FlowKey();
  key.set(1, AddressWords.of(number), AddressWords.of(server), 80);
  return key;
}

function makeStore() {
  const kept = new Map<string, string>();
  return {
    offers: (name: string) => kept.has(name),
    drop: () => {},
    take: (name: string) => (kept.has(name) ? openSync(kept.get(name)!, 'r+') : undefined),
    keep: (name: string, fd: number) =>
      Boolean(kept.set(name, `/dev/fd/${openSync(`/dev/fd/${fd}`, 'r+')}`)),
  };
}

/** Opens the tables as an agent does. Writes and reads through different handles, as threads do. */
function startAgent(
  t: Test,
  directory: string,
  fdStore: ReturnType<typeof makeStore>,
  capacity: number = CONNECTION_CAPACITY,
) {
  const common = { hashKey: new Uint8Array(8), capacity };
  const lost: number[] = [];
  const onConnectionsLost = (count: number) => lost.push(count);
  const files = openTableFiles({
    ...common,
    flowFile: `${directory}/flows`,
    fdStore,
    onConnectionsLost,
  });
  t.teardown(() => files.close());
  const own = new TableFile(files.connections.place);
  const table = new ConnectionTable({ ...common, ...own, sharing: 'first' });
  const reader = new ConnectionTable({ ...common, ...files.connections, sharing: 'further' });
  const add = (first: number, status = NEW): void => {
    for (let number = first; number < first + FLOWS; number++) {
      table.lock();
      addRecord(table, keyOf(number), status, keyOf(number, 2));
      table.unlock();
    }
  };
  /** Counts the flows from number `first` on that have both of their keys. */
  const count = (first = 0): number =>
    Array.from({ length: 3 * FLOWS }, (_, number) => first + number).filter((number) => {
      const slot = reader.find(keyOf(number), true);
      return slot !== NO_CONNECTION && reader.find(keyOf(number, 2), true) === slot;
    }).length;
  return { table, lost, add, count };
}

test('the tables keep and take entries on a full file system', NEEDS_ROOT, (t) => {
  const directory = tmpfsDirectory(t, '24m');
  const store = makeStore();
  const first = startAgent(t, directory, store);
  first.add(0);
  fill(directory);
  first.add(FLOWS);
  t.equal(first.count(), 2 * FLOWS, 'while the agent runs');
  fill(directory);
  const second = startAgent(t, directory, store);
  second.add(2 * FLOWS);
  t.equal(second.count(), 3 * FLOWS, 'after a restart');
  makeRoom(directory);
  startAgent(t, directory, store);
  t.equal(startAgent(t, directory, makeStore()).count(), 3 * FLOWS, 'in the files, given room');
  t.end();
});

test('the tables open on a file system without free blocks or inodes', NEEDS_ROOT, (t) => {
  for (const size of ['64k', '64k,nr_inodes=2']) {
    const directory = tmpfsDirectory(t, size);
    const store = makeStore();
    fill(directory);
    startAgent(t, directory, store).add(0);
    t.equal(startAgent(t, directory, store).count(), FLOWS, size);
  }
  t.end();
});

test('the connection table takes memory only while it has records', NEEDS_ROOT, (t) => {
  const directory = tmpfsDirectory(t, '24m');
  const { table, add } = startAgent(t, directory, makeStore());
  const usedBytes = () => statSync(`${directory}/flows.${CONNECTION_CAPACITY}`).blocks * 512;
  const emptyBytes = usedBytes();
  t.ok(emptyBytes < 5 * CONNECTION_CAPACITY, 'little more than the buckets');
  add(0);
  t.ok(usedBytes() > emptyBytes + FLOWS * CONNECTION_BYTES - BLOCK_BYTES);
  table.setTime(1 << 24);
  for (let round = 0; round < 2; round++) sweepTable(table);
  t.equal(usedBytes(), emptyBytes);
  t.end();
});

test('a change of the capacity keeps the connections, and the open ones first', async (t) => {
  const directory = t.testdir();
  const start = (capacity: number) => startAgent(t, directory, makeStore(), capacity);
  const first = start(4_096);
  first.add(0);
  first.add(FLOWS, ESTABLISHED);
  first.table.served = 77;
  const larger = start(8_192);
  t.same([larger.count(), larger.table.served], [2 * FLOWS, 77]);
  const smaller = start(2_048);
  t.same([smaller.count(), smaller.count(FLOWS)], [2_047, FLOWS]);
  t.same(readdirSync(directory).sort(), ['flows.2048', 'flows.clients']);
  t.same(
    [smaller.lost, start(1_024).lost],
    [[], [FLOWS - 1_023]],
    'open ones without room are reported',
  );
});

test('an interrupted change of the capacity adds no connection twice', async (t) => {
  const directory = t.testdir();
  const start = (capacity: number) => startAgent(t, directory, makeStore(), capacity);
  start(4_096).add(0);
  copyFileSync(`${directory}/flows.4096`, `${directory}/saved`);
  const { table } = start(8_192);
  for (const slot of usedSlots(table).slice(500)) table.remove(slot);
  copyFileSync(`${directory}/saved`, `${directory}/flows.4096`);
  const next = start(8_192);
  t.same([next.count(), usedSlots(next.table).length], [FLOWS, FLOWS]);
});

test('damaged tables of other sizes are deleted, and foreign files stay', async (t) => {
  const directory = t.testdir();
  startAgent(t, directory, makeStore(), 4_096).add(0);
  truncateSync(`${directory}/flows.4096`, 100);
  const foreign = ['flows.100', 'flows.320000000000', 'flows.bak'];
  for (const name of ['flows.1024', ...foreign]) writeFileSync(`${directory}/${name}`, 'text');
  t.equal(startAgent(t, directory, makeStore(), 2_048).count(), 0);
  t.same(readdirSync(directory).sort(), [...foreign, 'flows.2048', 'flows.clients'].sort());
});

test('a change of the capacity on a full file system keeps the connections', NEEDS_ROOT, (t) => {
  const directory = tmpfsDirectory(t, '1m');
  const store = makeStore();
  const first = startAgent(t, directory, store, 4_096);
  fill(directory);
  first.add(0);
  fill(directory);
  const second = startAgent(t, directory, store, 8_192);
  t.equal(second.count(), FLOWS);
  for (const slot of usedSlots(second.table)) second.table.remove(slot);
  t.equal(startAgent(t, directory, store, 4_096).count(), 0, 'ended connections do not return');
  t.end();
});
