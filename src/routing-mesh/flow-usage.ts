import type { AddressWords } from '../core/net/address-words.ts';
import { ACTION_FORWARD, Flow } from './flow-entry.ts';
import { FlowKey } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import { isOpenStatus } from './open-flows.ts';
import {
  FLOW_DATAGRAM,
  FLOW_ESTABLISHED,
  FLOW_ICMP,
  isUnconfirmed,
  MARK_GONE,
} from './tcp-tracking.ts';
import { ticksBetween, toTicks } from './ticks.ts';

/** Time after its last packet for which a UDP flow counts as open. */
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
export function addFlowUsage(table: FlowTable, first: number, end: number, scan: UsageScan): void {
  const key = new FlowKey();
  const flow = new Flow();
  for (let slot = table.nextUsed(first); slot < end; slot = table.nextUsed(slot + 1)) {
    if (table.entries.action(slot) !== ACTION_FORWARD || !table.readSlot(slot, key, flow)) continue;
    const state = flow.status & 0xff;
    const isGone = ((flow.status >>> 8) & MARK_GONE) !== 0;
    if (flow.action !== ACTION_FORWARD || state === FLOW_ICMP || isGone) continue;
    if (flow.isBetweenTasks(key)) continue;
    const usage = scan.usageOf(flow.outScope, flow.rewrite.destination);
    if (usage === undefined) continue;
    const isComplete = !isUnconfirmed(flow.status);
    const isConnected = state === FLOW_ESTABLISHED && isOpenStatus(flow.status) && isComplete;
    const closedTicks = isConnected ? 0 : closedTicksOf(table, slot, state);
    const ageTicks = Math.min(ticksBetween(flow.made, table.now), scan.periodTicks);
    const fromTicks = ageTicks < -SCAN_TICKS_MAX ? scan.periodTicks : ageTicks;
    if (isComplete) usage.average += Math.max(0, fromTicks - closedTicks) / scan.periodTicks;
    if (isConnected || (state === FLOW_DATAGRAM && closedTicks === 0)) usage.open += 1;
    if (closedTicks <= scan.periodTicks + LATE_TICKS) usage.isUsed = true;
  }
}

/** Returns the time since the end of a flow that is not an open TCP connection. */
function closedTicksOf(table: FlowTable, slot: number, state: number): number {
  return Math.max(0, table.idleTicks(slot) - (state === FLOW_DATAGRAM ? DATAGRAM_OPEN_TICKS : 0));
}
