// Worker thread that inserts and evicts records as fast as possible. All fields of a record derive
// from one number, so readers can detect torn reads.

import { workerData } from 'node:worker_threads';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { VTEP, VTEP_PORT } from '../../src/routing-mesh/connections/connection-records.ts';
import { CLOSED, HAS_RETURN } from '../../src/routing-mesh/connections/connection-status.ts';
import type { Sharing } from '../../src/routing-mesh/connections/connection-table.ts';
import { ConnectionWriter } from '../../src/routing-mesh/connections/connection-writer.ts';
import { FlowKey, packPorts } from '../../src/routing-mesh/connections/flow-key.ts';
import { makeTable } from './connections/records.ts';

const { memory, capacity, sharing, stop } = workerData as {
  readonly memory: SharedArrayBuffer;
  readonly capacity: number;
  readonly sharing: Sharing;
  readonly stop: Int32Array;
};
const table = makeTable(capacity, { memory: new Uint8Array(memory), sharing });
const writer = new ConnectionWriter(table);
const key = new FlowKey();
const address = new AddressWords();
for (let number = 1; Atomics.load(stop, 0) === 0; number = (number % 0xffff) + 1) {
  if (number % 2 === 0) address.setIpv4(number);
  else address.set(number, number, number, number);
  key.set(number, address, address, packPorts(number, number));
  table.lock();
  const slot = table.find(key, false) || writer.insert(key, CLOSED | HAS_RETURN);
  table.records.setAddress(slot, VTEP, address);
  table.records.set(slot, VTEP_PORT, number);
  table.unlock();
}
