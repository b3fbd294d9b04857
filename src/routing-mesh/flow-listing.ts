import type { Ip } from '../core/net/ip.ts';
import { MADE } from './connections/connection-records.ts';
import {
  HAS_RETURN,
  IS_GONE,
  IS_SEARCHING,
  IS_TCP,
  isClosing,
  isHalfOpen,
  isMapped,
  isPing,
} from './connections/connection-status.ts';
import { CLIENT_SIDE, type ConnectionTable, SERVER_SIDE } from './connections/connection-table.ts';
import { FlowKey, protocolOf, scopeOf } from './connections/flow-key.ts';
import { TICK_MS, ticksBetween } from './connections/ticks.ts';
import { Flow } from './flow.ts';

export type FlowStateName = 'syn-sent' | 'established' | 'closing' | 'datagram' | 'icmp';

/** Copy of a connection's record, for listings. A ping has its identifier in all ports. */
export interface FlowRecord {
  readonly slot: number;
  /** Mapping of the connection: NAT on this node, a return flow, or none. */
  readonly kind: 'forward' | 'return' | 'direct';
  readonly state: FlowStateName;
  /** True if the flow's backend has left the service. */
  readonly gone: boolean;
  /** VNI (or HOST_SCOPE) and 5-tuple of the client's packets before NAT. */
  readonly scope: number;
  readonly protocol: number;
  readonly source: Ip;
  readonly destination: Ip;
  readonly sourcePort: number;
  readonly destinationPort: number;
  /** VNI, addresses and source port of the same packets as the server gets them. */
  readonly outScope: number;
  readonly newSource: Ip;
  readonly newDestination: Ip;
  readonly newSourcePort: number;
  /** VTEP to which replies to an external client are sent; 0 unless the flow's kind is `return`. */
  readonly vtep: Ip;
  readonly vtepPort: number;
  /** Number of backends that the load balancer tried for this flow before the current backend. */
  readonly attempt: number;
  /** Time since the flow's backend was picked, or since its start without a mapping. */
  readonly ageMs: number;
  /** Time since the flow's last packet in either direction. */
  readonly idleMs: number;
}

/** Returns a copy of the record in `slot`, or undefined if the slot is free. */
export function readFlow(table: ConnectionTable, slot: number): FlowRecord | undefined {
  let record: FlowRecord | undefined;
  const read = (): void => {
    record = recordOf(table, slot);
  };
  return table.readSlot(slot, CLIENT_SIDE, { read }) ? record : undefined;
}

function recordOf(table: ConnectionTable, slot: number): FlowRecord {
  const { records, nowMs, nowTicks } = table;
  const [key, original, flow] = [new FlowKey(), new FlowKey(), new Flow()];
  records.readKey(slot, key);
  records.readOriginal(slot, original);
  flow.read(records, slot, SERVER_SIDE);
  const { status } = flow;
  const isReturn = (status & HAS_RETURN) !== 0;
  const sinceMapping = ticksBetween(records.get(slot, MADE), nowTicks) * TICK_MS;
  return {
    slot,
    kind: isReturn ? 'return' : isMapped(status) ? 'forward' : 'direct',
    state: stateNameOf(status),
    gone: (status & IS_GONE) !== 0,
    scope: scopeOf(original.owner),
    protocol: protocolOf(key.owner),
    source: original.source.toIp(),
    destination: original.destination.toIp(),
    sourcePort: original.ports >>> 16,
    destinationPort: isPing(status) ? key.ports >>> 16 : key.ports & 0xffff,
    outScope: scopeOf(key.owner),
    newSource: key.source.toIp(),
    newDestination: key.destination.toIp(),
    newSourcePort: key.ports >>> 16,
    vtep: isReturn ? flow.vtep.toIp() : 0,
    vtepPort: isReturn ? flow.vtepPort : 0,
    attempt: flow.attempt,
    ageMs: isMapped(status) ? sinceMapping : nowMs - records.startMs(slot),
    idleMs: table.idleTicks(slot) * TICK_MS,
  };
}

export function stateNameOf(status: number): FlowStateName {
  if ((status & IS_TCP) === 0) return isPing(status) ? 'icmp' : 'datagram';
  if (isClosing(status)) return 'closing';
  return isHalfOpen(status) || (status & IS_SEARCHING) !== 0 ? 'syn-sent' : 'established';
}
