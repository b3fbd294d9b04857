// A datagram does not show whether its client uses a second node or has moved. A UDP flow therefore
// claims its ports for a while when it begins, resumes or moves.

import { PROTO_UDP } from '../core/net/packet.ts';
import { CLAIMED } from './connections/connection-records.ts';
import type { ConnectionTable } from './connections/connection-table.ts';
import { ticksBetween, toTicks } from './connections/ticks.ts';

/** Length of a claim. It exceeds the interval at which the fast path's traffic is collected. */
const CLAIM_TICKS = toTicks(2_000);

/** Checks whether a datagram with a flow's ports, through another node, is a second flow. */
export function isClaimed({ records, nowTicks }: ConnectionTable, slot: number): boolean {
  if (records.protocol(slot) !== PROTO_UDP) return false;
  return Math.abs(ticksBetween(records.get(slot, CLAIMED), nowTicks)) < CLAIM_TICKS;
}

export function restartClaim({ records, nowTicks }: ConnectionTable, slot: number): void {
  records.set(slot, CLAIMED, nowTicks);
}

/** Restarts the claim if the client's next packet ends a pause. */
export function renewClaim(table: ConnectionTable, slot: number): void {
  if (table.idleTicks(slot) >= CLAIM_TICKS) restartClaim(table, slot);
}
