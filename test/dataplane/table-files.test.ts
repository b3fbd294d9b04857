// A hole that a table touches without a reservation kills this process with SIGBUS.

import { openSync, statSync } from 'node:fs';
import { type Test, test } from 'tap';
import { NEW } from '../../src/connections/connection-status.ts';
import {
  CONNECTION_CAPACITY,
  ConnectionTable,
  NO_CONNECTION,
} from '../../src/connections/connection-table.ts';
import { FlowKey } from '../../src/connections/flow-key.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { FLOW_CAPACITY, openTableFiles } from '../../src/dataplane/table-files.ts';
import type { SpareStore } from '../../src/io/linux/fd-store.ts';
import { TableFile } from '../../src/io/linux/table-file.ts';
import { ACTION_RETURN } from '../../src/routing-mesh/flow.ts';
import { fill, makeRoom, tmpfsDirectory } from '../support/lab/full-directory.ts';

const NEEDS_ROOT = { skip: process.getuid?.() !== 0 && 'needs root' };
const MOMENT = { nowMs: 0, nowTicks: 0 };
const FLOWS = 2_000;

function keyOf(number: number): FlowKey {
  const key = new FlowKey();
  key.set(1, AddressWords.of(number), AddressWords.of(1), 80);
  return key;
}

function makeStore(): SpareStore {
  const kept = new Map<string, string>();
  return {
    take: (name) => (kept.has(name) ? openSync(kept.get(name)!, 'r+') : undefined),
    keep: (name, fd) => Boolean(kept.set(name, `/dev/fd/${openSync(`/dev/fd/${fd}`, 'r+')}`)),
  };
}

/** Opens the tables as an agent does. Writes and reads through different handles, as threads do. */
function startAgent(t: Test, directory: string, store: SpareStore) {
  const files = openTableFiles(`${directory}/flows`, store);
  t.teardown(() => Object.values(files).map((file) => file.close()));
  const common = { hashKey: new Uint8Array(8), sharing: 'first' } as const;
  const flowOptions = { ...common, ...new TableFile(files.flows.place), capacity: FLOW_CAPACITY };
  const flows = new FlowTable(flowOptions);
  const reader = new FlowTable({ ...flowOptions, ...files.flows, sharing: 'further' });
  const connections = new ConnectionTable({
    ...common,
    ...files.connections,
    capacity: CONNECTION_CAPACITY,
  });
  const add = (first: number): void => {
    for (let number = first; number < first + FLOWS; number++) {
      flows.lock();
      flows.setStatus(flows.insert(keyOf(number), ACTION_RETURN, NO_CONNECTION), FLOW_SYN_SENT);
      flows.unlock();
      connections.lock();
      connections.insert(keyOf(number), NEW, MOMENT);
      connections.unlock();
    }
  };
  const count = (): number =>
    Array.from({ length: 3 * FLOWS }, (_, number) => keyOf(number)).filter(
      (key) => reader.find(key) !== NO_CONNECTION && connections.find(key) !== 0,
    ).length;
  return { flows, add, count };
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

test('the flow table takes memory only while it has entries', NEEDS_ROOT, (t) => {
  const directory = tmpfsDirectory(t, '24m');
  const { flows, add } = startAgent(t, directory, makeStore());
  const usedBytes = () => statSync(`${directory}/flows`).blocks * 512;
  const emptyBytes = usedBytes();
  t.ok(emptyBytes < 1 << 20);
  add(0);
  t.ok(usedBytes() > 4 * emptyBytes);
  flows.now = 1 << 24;
  for (let round = 0; round < 2; round++) flows.sweep(FLOW_CAPACITY);
  t.ok(usedBytes() <= emptyBytes + 4096, 'all but a partial last page are released');
  t.end();
});
