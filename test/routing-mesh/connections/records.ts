import { AddressWords } from '../../../src/core/net/address-words.ts';
import { withNat } from '../../../src/routing-mesh/balancer.ts';
import { JUDGED, MADE } from '../../../src/routing-mesh/connections/connection-records.ts';
import { ConnectionReviews } from '../../../src/routing-mesh/connections/connection-reviews.ts';
import {
  ConnectionTable,
  type ConnectionTableOptions,
  connectionTableBytes,
  NO_CONNECTION,
} from '../../../src/routing-mesh/connections/connection-table.ts';
import { ConnectionTracker } from '../../../src/routing-mesh/connections/connection-tracker.ts';
import { FlowKey, packOwner, packPorts } from '../../../src/routing-mesh/connections/flow-key.ts';
import { addressOf } from '../packets.ts';

export const HASH_KEY: Uint8Array = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8);
export const START_MS = 1_790_000_000_000;

/** Returns a table at {@link START_MS}, which adopts the one in `options.memory`. */
export function makeTable(
  capacity: number,
  options: Partial<ConnectionTableOptions> = {},
): ConnectionTable {
  const { memory = new Uint8Array(connectionTableBytes(capacity)) } = options;
  const table = new ConnectionTable({ capacity, hashKey: HASH_KEY, ...options, memory });
  table.setTime(START_MS);
  return table;
}

/** Parses `source port destination port`. */
export function parseKey(scope: number, protocol: number, text: string): FlowKey {
  const [source = '', sourcePort, destination = '', destinationPort] = text.split(' ');
  const key = new FlowKey();
  key.set(
    packOwner(scope, protocol),
    AddressWords.of(addressOf(source)),
    AddressWords.of(addressOf(destination)),
    packPorts(Number(sourcePort), Number(destinationPort)),
  );
  return key;
}

export function replyTo(key: FlowKey): FlowKey {
  const reply = new FlowKey();
  reply.setReplyTo(key);
  return reply;
}

/** Adds a record, with NAT if it has an `original` key. Needs the lock. */
export function addRecord(
  table: ConnectionTable,
  key: FlowKey,
  status: number,
  original?: FlowKey,
): number {
  const slot = table.insert(key, status);
  if (slot === NO_CONNECTION) return slot;
  table.records.set(slot, MADE, table.nowTicks);
  table.records.set(slot, JUDGED, 0);
  if (original === undefined) return slot;
  table.records.setOriginal(slot, original);
  table.setStatus(slot, withNat(status, key, original));
  return slot;
}

export function usedSlots(table: ConnectionTable): number[] {
  const slots: number[] = [];
  for (let slot = table.usedAfter(0); slot !== NO_CONNECTION; slot = table.usedAfter(slot)) {
    slots.push(slot);
  }
  return slots;
}

export function sweepTable(table: ConnectionTable): void {
  new ConnectionReviews(new ConnectionTracker(table)).sweep();
}
