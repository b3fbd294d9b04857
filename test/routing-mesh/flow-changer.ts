// Worker thread that inserts and evicts flows as fast as possible. All fields of a flow derive from
// one number, so readers can detect torn reads.

import { workerData } from 'node:worker_threads';
import { NO_CONNECTION } from '../../src/connections/connection-table.ts';
import { FlowKey, packPorts } from '../../src/connections/flow-key.ts';
import { AddressWords } from '../../src/core/net/address-words.ts';
import { ACTION_RETURN } from '../../src/routing-mesh/flow.ts';
import { Rewrite } from '../../src/routing-mesh/nat.ts';

const { memory, capacity, sharing, stop } = workerData as {
  readonly memory: SharedArrayBuffer;
  readonly capacity: number;
  readonly sharing: NonNullable<FlowTableOptions['sharing']>;
  readonly stop: Int32Array;
};
const table = new FlowTable({
  memory: new Uint8Array(memory),
  capacity,
  hashKey: Uint8Array.of(8, 7, 6, 5, 4, 3, 2, 1),
  sharing,
});
const key = new FlowKey();
const rewrite = new Rewrite();
const address = new AddressWords();
for (let number = 1; Atomics.load(stop, 0) === 0; number = (number % 0xffff) + 1) {
  if (number % 2 === 0) address.setIpv4(number);
  else address.set(number, number, number, number);
  key.set(number, address, address, packPorts(number, number));
  rewrite.source.copy(address);
  rewrite.destination.copy(address);
  rewrite.sourcePort = number;
  rewrite.destinationPort = number;
  table.lock();
  const slot = table.insert(key, ACTION_RETURN, NO_CONNECTION);
  table.entries.setRewrite(slot, rewrite, number);
  table.entries.setVtep(slot, address, number);
  table.entries.setStatus(slot, FLOW_DATAGRAM);
  table.unlock();
}
