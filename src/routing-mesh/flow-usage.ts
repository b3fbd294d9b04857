import type { AddressWords } from '../core/net/address-words.ts';
import { CLOSED_AT, LAST_SEEN } from './connections/connection-records.ts';
import {
  IS_GONE,
  IS_SEARCHING,
  IS_TCP,
  isClosing,
  isHalfOpen,
  isOpen,
  isPing,
  occupiesBackend,
} from './connections/connection-status.ts';
import { BEFORE_NAT, type ConnectionTable } from './connections/connection-table.ts';
import { ticksBetween, toTicks } from './connections/ticks.ts';
import { ACTION_FORWARD, Flow } from './flow.ts';

/** Time after its last packet for which a UDP flow counts as load. */
const DATAGRAM_OPEN_TICKS = toTicks(10_000);
/** Margin for a flow that a packet thread wrote with an earlier time, just after the last scan. */
const LATE_TICKS = toTicks(1_000);
/** Maximum duration of a scan. A flow that began still later predates a change of the clock. */
const SCAN_TICKS_MAX = toTicks(60_000);

/** Use of one backend during a period. */
export interface BackendUsage {
  /** Average number of open flows. */
  average: number;
  /** Number of flows that are open at the end of the period. */
  open: number;
  isUsed: boolean;
}

export interface UsageScan {
  /** Length of the period, which ends at the table's current time. At least one tick. */
  readonly periodTicks: number;
  /** Returns the counters of the backend with an address in a network, if it is measured. */
  readonly usageOf: (scope: number, address: AddressWords) => BackendUsage | undefined;
}

/**
 * Adds the flows in the slots from `first` to before `end` to the usage of their backends.
 *
 * A closed flow stays in the table with the times of its first and last packet. The average
 * therefore includes connections that began and ended between two scans. A connection that is
 * shorter than a tick counts as one tick or none, which is correct on average. An unconfirmed
 * connection only marks its backend as used.
 */
export function addFlowUsage(
  table: ConnectionTable,
  first: number,
  end: number,
  scan: UsageScan,
): void {
  const { records, nowTicks } = table;
  const flow = new Flow();
  for (
    let slot = table.usedAfter(first - 1);
    slot > 0 && slot < end;
    slot = table.usedAfter(slot)
  ) {
    if (!table.readSlot(slot, BEFORE_NAT, flow) || flow.action !== ACTION_FORWARD) continue;
    const { status } = flow;
    if (isPing(status) || (status & IS_GONE) !== 0 || records.isBetweenTasks(slot)) continue;
    const usage = scan.usageOf(flow.outScope, flow.rewrite.destination);
    if (usage === undefined) continue;
    const isComplete = !isHalfOpen(status) && (status & IS_SEARCHING) === 0;
    const isBusy = isOpen(status) && occupiesBackend(status);
    const closedTicks = isBusy && (status & IS_TCP) !== 0 ? 0 : closedTicksOf(table, slot, status);
    const ageTicks = Math.min(ticksBetween(flow.made, nowTicks), scan.periodTicks);
    const fromTicks = ageTicks < -SCAN_TICKS_MAX ? scan.periodTicks : ageTicks;
    if (isComplete) usage.average += Math.max(0, fromTicks - closedTicks) / scan.periodTicks;
    if (isBusy && closedTicks === 0) usage.open += 1;
    if (closedTicks <= scan.periodTicks + LATE_TICKS) usage.isUsed = true;
  }
}

/** Returns the time since the end of a flow that is not an open TCP connection. */
function closedTicksOf(table: ConnectionTable, slot: number, status: number): number {
  const endedAt = table.records.get(slot, isClosing(status) ? CLOSED_AT : LAST_SEEN);
  const ticks = ticksBetween(endedAt, table.nowTicks);
  return Math.max(0, (status & IS_TCP) === 0 ? ticks - DATAGRAM_OPEN_TICKS : ticks);
}
