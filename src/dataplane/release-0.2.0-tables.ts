// Reads and writes the flow table of the releases 0.1.0 and 0.2.0, and reads the connection
// table that 0.2.0 kept beside it. Offsets count bytes.

import type { AddressWords } from '../core/net/address-words.ts';
import { PROTO_TCP, TCP_ACK } from '../core/net/packet.ts';
import type { FdStore } from '../io/linux/fd-store.ts';
import { close } from '../io/linux/ffi.ts';
import { mapDescriptor, releaseMapping } from '../io/linux/mapped-file.ts';
import { withNat } from '../routing-mesh/balancer.ts';
import {
  CLOSED_AT,
  CONNECTION_BYTES,
  ConnectionRecords,
  JUDGED,
  LAST_SEEN,
  MADE,
  ORIGINAL_OWNER,
  STATUS,
  VIP,
  VTEP,
  VTEP_PORT,
} from '../routing-mesh/connections/connection-records.ts';
import {
  awaitsAck,
  BACKEND_PENDING,
  CLIENT_FIN,
  CLOSED,
  ESTABLISHED,
  FORBIDDEN,
  firstStatus,
  HAS_RETURN,
  HAS_VIP,
  IS_GONE,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_REJECTED,
  IS_ROUTED,
  IS_SEARCHING,
  IS_TCP,
  IS_TRYING,
  isMapped,
  isOpen,
  isPing,
  MAPPING,
  NEW,
  SAID_OPEN,
  STATE_MASK,
  withState,
} from '../routing-mesh/connections/connection-status.ts';
import {
  BEFORE_NAT,
  CLIENT_SIDE,
  type ConnectionTable,
  NO_CONNECTION,
  SERVER_SIDE,
} from '../routing-mesh/connections/connection-table.ts';
import {
  FlowKey,
  packOwner,
  packPorts,
  pingPorts,
  protocolOf,
  scopeOf,
} from '../routing-mesh/connections/flow-key.ts';
import { keyedTupleHash } from '../routing-mesh/connections/keyed-hash.ts';
import { ticksBetween } from '../routing-mesh/connections/ticks.ts';
import { ACTION_FORWARD, ACTION_RETURN, Flow } from '../routing-mesh/flow.ts';
import { type FlowStateName, stateNameOf } from '../routing-mesh/flow-listing.ts';

const ENTRY_BYTES = 128;
const FLOWS_MAGIC = 0x77_65_66_74;
/** Top byte of a count, which {@link exportFlows} sets. The releases count anew at their start. */
const IS_EXPORTED = 131;
/**
 * States of the flows that a rollback keeps. A closed connection reserves its ports, which the task
 * holds in TIME-WAIT: the task would not accept the same ports through another node.
 */
const EXPORTED_STATES: Partial<Record<FlowStateName, number>> = {
  'syn-sent': 1,
  established: 2,
  closing: 3,
  datagram: 4,
};
/** Size of the map of the fast path's entries. */
const ENTRY_MAP_BYTES = 4_096 * 1_600;

/** Stores the connections of a version 1 table. Their records began as today's do. */
export function importConnections(file: DataView, table: ConnectionTable): void {
  const capacity = capacityOf(file, 0x77_66_63_74, 1);
  const start = Math.ceil((4_096 + capacity / 8 + capacity * 2) / 4_096) * 4_096;
  if (file.byteLength < start + capacity * ENTRY_BYTES) return;
  const record = new ConnectionRecords(new ArrayBuffer(CONNECTION_BYTES), 0, 1);
  const key = new FlowKey();
  for (let slot = 1; slot < capacity; slot++) {
    if ((file.getUint8(4_096 + (slot >> 3)) & (1 << (slot & 7))) === 0) continue;
    for (let word = 0; word < ENTRY_BYTES / 4; word++) {
      record.set(0, word, file.getInt32(start + slot * ENTRY_BYTES + word * 4, true));
    }
    const status = record.get(0, STATUS) & (IS_REJECTED - 1) & ~(MAPPING | IS_TRYING);
    const isSyn = (status & (STATE_MASK | IS_PICKED_UP)) === NEW;
    record.readKey(0, key);
    const tcpFlags = IS_TCP | (isSyn ? IS_TRYING : 0);
    record.set(0, STATUS, status | (record.protocol(0) === PROTO_TCP ? tcpFlags : 0));
    record.set(0, ORIGINAL_OWNER, key.owner);
    record.set(0, CLOSED_AT, record.get(0, LAST_SEEN));
    if ((status & HAS_VIP) === 0) record.setAddress(0, VIP, key.destination);
    table.import(record, 0);
  }
}

/** Returns the number of slots of a version 2 flow table that a release has used last, or 0. */
export function usedFlowCapacity(file: DataView): number {
  const capacity = capacityOf(file, FLOWS_MAGIC, 2);
  const isWhole = file.byteLength >= flowAt(capacity, capacity);
  return isWhole && file.getUint8(IS_EXPORTED) === 0 ? capacity : 0;
}

/** Adds the NAT and return flows of a version 2 flow table to their connections. */
export function importFlows(file: DataView, table: ConnectionTable): void {
  const capacity = usedFlowCapacity(file);
  for (let slot = 0; slot < capacity; slot++) {
    const at = flowAt(capacity, slot);
    const isUsed = file.getUint8(tagAt(slot)) !== 0;
    const action = file.getUint8(at + 18);
    if (!isUsed || (action !== ACTION_FORWARD && action !== ACTION_RETURN)) continue;
    const pair = file.getUint32(at + 44, true);
    importFlow(file, at, pair < capacity ? flowAt(capacity, pair) : at, table);
  }
}

/** Returns a version 2 flow table with the flows that fit into `capacity` slots, open ones first. */
export function exportFlows(table: ConnectionTable, capacity: number, key: Uint8Array): Buffer {
  const file = Buffer.alloc(flowAt(capacity, capacity));
  file.set(new Uint8Array(Uint32Array.of(FLOWS_MAGIC, 2, capacity).buffer));
  file.set(key, 12);
  file[IS_EXPORTED] = 1;
  const hashKey = { low: file.readInt32LE(12), high: file.readInt32LE(16) };
  const { records } = table;
  const [original, reply, flow] = [new FlowKey(), new FlowKey(), new Flow()];

  /** Writes `flow` for the packets with a key. Returns its slot, or -1 if its set is full. */
  const write = ({ owner, source, destination, ports }: FlowKey, state: number): number => {
    const hash = keyedTupleHash(hashKey, owner, source, destination, ports);
    let slot = (hash & (capacity / 8 - 1)) * 8;
    while (file[tagAt(slot)] !== 0) if (++slot % 8 === 0) return -1;
    file[tagAt(slot)] = hash >>> 24 || 1;
    const words = new Int32Array(file.buffer, flowAt(capacity, slot), ENTRY_BYTES / 4);
    const { rewrite, vtep } = flow;
    const addresses = [source, destination, rewrite.source, rewrite.destination, vtep];
    words.set([
      ...[owner, source.w3, destination.w3, ports, state | (flow.action << 16), flow.outScope],
      ...[rewrite.source.w3, rewrite.destination.w3],
      packPorts(rewrite.destinationPort, rewrite.sourcePort),
      ...[vtep.w3, packPorts(source.isIpv4 ? 4 : 6, flow.vtepPort), -1],
      ...[table.nowTicks, records.get(flow.slot, MADE), 0, 0],
      ...addresses.flatMap(({ w0, w1, w2 }) => [w0, w1, w2]),
    ]);
    return slot;
  };

  for (const slot of table.slotsPreferring(isOpen)) {
    flow.read(records, slot, SERVER_SIDE);
    const { status } = flow;
    // In the releases, the SYN-ACK establishes a flow.
    const state = EXPORTED_STATES[awaitsAck(status) ? 'established' : stateNameOf(status)];
    if (state === undefined || !isMapped(status) || (status & (IS_GONE | BACKEND_PENDING)) !== 0)
      continue;
    records.readKey(slot, original);
    reply.setReplyTo(original);
    const reverse = write(reply, state);
    if (flow.action === ACTION_RETURN || reverse < 0) continue;
    flow.read(records, slot, BEFORE_NAT);
    records.readOriginal(slot, original);
    const forward = write(original, state);
    if (forward < 0) continue; // The releases drop an entry without a pair.
    file.writeInt32LE(reverse, flowAt(capacity, forward) + 44);
    file.writeInt32LE(forward, flowAt(capacity, reverse) + 44);
  }
  return file;
}

/** Empties the entries that the programs of 0.2.0 use, if this agent cannot replace those. */
export function clearOldEntries(store: Pick<FdStore, 'take'> | undefined): void {
  const fd = store?.take('bpf map entries, version 1');
  if (fd === undefined) return;
  releaseMapping(mapDescriptor(fd, ENTRY_MAP_BYTES).fill(0));
  close(fd);
}

function tagAt(slot: number): number {
  return 2_048 + (slot >> 3) * 16 + 8 + (slot & 7);
}

function flowAt(capacity: number, slot: number): number {
  return 2_048 + capacity * 2 + slot * ENTRY_BYTES;
}

/** Returns a table's number of slots, or 0 for another format. */
function capacityOf(file: DataView, magic: number, version: number): number {
  if (file.byteLength < 12 || file.getUint32(0, true) !== magic) return 0;
  return file.getUint32(4, true) === version ? file.getUint32(8, true) : 0;
}

/** Imports the forward entry or return flow at `at`, whose other direction is at `pairAt`. */
function importFlow(file: DataView, at: number, pairAt: number, table: ConnectionTable): void {
  const { records } = table;
  const word = (offset: number): number => file.getInt32(at + offset, true);
  // A VTEP always has its upper words.
  const address = (to: AddressWords, low: number, upper: number): void => {
    if (file.getUint8(at + 42) === 6 || low === 36)
      to.set(word(upper), word(upper + 4), word(upper + 8), word(low));
    else to.setIpv4(word(low));
  };
  const [original, key] = [new FlowKey(), new FlowKey()];
  const isNat = file.getUint8(at + 18) === ACTION_FORWARD;
  const protocol = protocolOf(word(0));
  original.owner = word(0);
  original.ports = word(12);
  address(original.source, 4, 64);
  address(original.destination, 8, 76);
  if (isNat) {
    key.owner = packOwner(scopeOf(word(20)), protocol);
    key.ports = packPorts(word(32) & 0xffff, original.ports & 0xffff);
    address(key.source, 24, 88);
    address(key.destination, 28, 100);
  } else {
    key.setReplyTo(original); // A return flow had the key of the replies.
    original.copy(key);
  }
  const first = firstStatus(protocol, TCP_ACK) & ~IS_PICKED_UP;
  if (isPing(first)) original.ports = key.ports = pingPorts(key.ports >>> 16, true);
  let slot = table.find(key, false);
  if (slot !== NO_CONNECTION && (table.side !== CLIENT_SIDE || isMapped(records.get(slot, STATUS))))
    return;
  slot ||= table.insert(key, withState(first, ESTABLISHED) | SAID_OPEN | (isNat ? IS_ORIGIN : 0));
  if (slot === NO_CONNECTION) return;
  const [seen, pairSeen] = [word(48), file.getInt32(pairAt + 48, true)];
  const last = ticksBetween(seen, pairSeen) > 0 ? pairSeen : seen;
  for (const field of [LAST_SEEN, CLOSED_AT]) records.set(slot, field, last);
  records.set(slot, JUDGED, -1);
  records.set(slot, MADE, word(52));
  records.setOriginal(slot, original);
  const status = statusWith(records.get(slot, STATUS), file.getUint16(at + 16, true));
  // Write the mapping's flag last, because the next agent repeats an interrupted conversion.
  if (!isNat) {
    address(key.source, 36, 112);
    records.setAddress(slot, VTEP, key.source);
    records.set(slot, VTEP_PORT, word(40) & 0xffff);
  }
  table.setStatus(slot, isNat ? withNat(status, key, original) : status | HAS_RETURN | IS_ROUTED);
}

/** Merges a flow's state and marks into its connection's status. For TCP, the flow's state wins. */
function statusWith(status: number, old: number): number {
  const marks = old >> 8;
  const gone = (marks & 4) === 0 ? 0 : IS_GONE;
  if ((status & IS_TCP) === 0 || (status & STATE_MASK) === FORBIDDEN) return status | gone;
  const flags = (status & ~(STATE_MASK | IS_TRYING)) | gone | ((marks & 3) * CLIENT_FIN);
  if ((old & 0xff) === 1) return (flags & ~(IS_PICKED_UP | SAID_OPEN)) | NEW | IS_TRYING;
  if ((old & 0xff) !== 2) return flags | CLOSED;
  return flags | ((marks & 16) === 0 ? ESTABLISHED | SAID_OPEN : NEW | IS_PICKED_UP | IS_SEARCHING);
}
