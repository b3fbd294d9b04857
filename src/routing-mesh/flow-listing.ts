import type { Ip } from '../core/net/ip.ts';
import { ACTION_RETURN, FLOW_ACTION_NAMES, Flow, type FlowActionName } from './flow-entry.ts';
import { FlowKey, protocolOf, scopeOf } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import {
  FLOW_ESTABLISHED,
  FLOW_STATE_NAMES,
  type FlowStateName,
  isUnconfirmed,
  MARK_GONE,
} from './tcp-tracking.ts';
import { TICK_MS, ticksBetween } from './ticks.ts';

/** Copy of an entry, for listings. A load-balanced flow has a `forward` and a `reverse` entry. */
export interface FlowRecord {
  readonly kind: FlowActionName;
  readonly state: FlowStateName;
  /** True if the flow's backend has left the service. */
  readonly gone: boolean;
  /** VNI (or HOST_SCOPE) and 5-tuple of the flow's packets before NAT. */
  readonly scope: number;
  readonly protocol: number;
  readonly source: Ip;
  readonly destination: Ip;
  readonly sourcePort: number;
  readonly destinationPort: number;
  /** VNI (or HOST_SCOPE), addresses and ports after NAT. Unused for the kind `return`. */
  readonly outScope: number;
  readonly newSource: Ip;
  readonly newDestination: Ip;
  readonly newSourcePort: number;
  readonly newDestinationPort: number;
  /** VTEP to which replies to an external client are sent; 0 unless the flow's kind is `return`. */
  readonly vtep: Ip;
  readonly vtepPort: number;
  /** Number of backends that the load balancer tried for this flow before the current backend. */
  readonly attempt: number;
  /** Time since the flow was created and its backend picked, in milliseconds. */
  readonly ageMs: number;
  /** Time since the flow's last packet in either direction, in milliseconds. */
  readonly idleMs: number;
}

/** Yields copies of all entries in slot order. May miss entries that change concurrently. */
export function* listFlows(table: FlowTable): Generator<FlowRecord> {
  for (let slot = 0; slot < table.capacity; slot++) {
    const flow = readFlow(table, slot);
    if (flow !== undefined) yield flow;
  }
}

/** Returns a copy of the flow table entry in `slot`, or undefined if the slot is free. */
export function readFlow(table: FlowTable, slot: number): FlowRecord | undefined {
  if (!table.isUsed(slot)) return undefined;
  const key = new FlowKey();
  const flow = new Flow();
  if (!table.readSlot(slot, key, flow)) return undefined;
  const { action, status, rewrite } = flow;
  const isAwaitingAck = (status & 0xff) === FLOW_ESTABLISHED && isUnconfirmed(status);
  const isReturn = action === ACTION_RETURN;
  return {
    kind: FLOW_ACTION_NAMES[action] ?? 'none',
    state: isAwaitingAck ? 'syn-sent' : (FLOW_STATE_NAMES[status & 0xff] ?? 'free'),
    gone: ((status >>> 8) & MARK_GONE) !== 0,
    scope: scopeOf(key.owner),
    protocol: protocolOf(key.owner),
    source: key.source.toIp(),
    destination: key.destination.toIp(),
    sourcePort: key.ports >>> 16,
    destinationPort: key.ports & 0xffff,
    outScope: flow.outScope,
    newSource: rewrite.source.toIp(),
    newDestination: rewrite.destination.toIp(),
    newSourcePort: rewrite.sourcePort,
    newDestinationPort: rewrite.destinationPort,
    vtep: isReturn ? flow.vtep.toIp() : 0,
    vtepPort: isReturn ? flow.vtepPort : 0,
    attempt: flow.attempt,
    ageMs: ticksBetween(flow.made, table.now) * TICK_MS,
    idleMs: table.idleTicks(slot) * TICK_MS,
  };
}
