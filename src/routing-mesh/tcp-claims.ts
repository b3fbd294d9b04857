// A client can use one source port at several nodes, so a mid-stream segment can meet another
// connection's record at the task's node. An open connection therefore claims its ports against
// sequence numbers that its client cannot have reached.

import { forgetSyn, synSequenceOf } from './client-segment.ts';
import {
  type ConnectionRecords,
  FIRST_SEQUENCE,
  STATUS,
} from './connections/connection-records.ts';
import {
  ESTABLISHED,
  HAS_RETURN,
  IS_PICKED_UP,
  IS_TCP,
  STATE_MASK,
} from './connections/connection-status.ts';

/** Sequence number of a record that does not know its SYN. Such a record claims nothing. */
const UNKNOWN = 0;
/** Allowance for data that a record has not counted. It covers 1 in 64 sequence numbers. */
const UNCOUNTED_BYTES_MAX = 2 ** 26;

/** Checks whether a client's segment cannot belong to the connection of a record with a mapping. */
export function excludesSegment(
  records: ConnectionRecords,
  slot: number,
  sequence: number,
): boolean {
  const state = records.get(slot, STATUS) & (STATE_MASK | IS_TCP | IS_PICKED_UP);
  const first = firstSequenceOf(records, slot);
  if (state !== (ESTABLISHED | IS_TCP) || first === UNKNOWN) return false;
  // A congestion window grows at most by the acknowledged data, which bounds the data in flight.
  return (sequence - first) >>> 0 > 2 * records.clientBytes(slot) + UNCOUNTED_BYTES_MAX;
}

/** Ends a record's claim at another connection's SYN, which the server may or may not accept. */
export function noteLaterSyn(records: ConnectionRecords, slot: number, sequence: number): void {
  if (sequence === firstSequenceOf(records, slot)) return;
  if (isReturnFlow(records, slot)) records.set(slot, FIRST_SEQUENCE, UNKNOWN);
  else forgetSyn(records, slot);
}

function firstSequenceOf(records: ConnectionRecords, slot: number): number {
  return isReturnFlow(records, slot)
    ? records.get(slot, FIRST_SEQUENCE)
    : synSequenceOf(records, slot);
}

function isReturnFlow(records: ConnectionRecords, slot: number): boolean {
  return (records.get(slot, STATUS) & HAS_RETURN) !== 0;
}
