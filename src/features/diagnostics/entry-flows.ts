import type { Ip } from '../../core/net/ip.ts';
import {
  ICMP_ECHO_REQUEST,
  ICMPV6_ECHO_REQUEST,
  PROTO_TCP,
  PROTO_UDP,
} from '../../core/net/packet.ts';
import type { EntryRecord } from '../../fast-path/entry-table.ts';
import type { FlowTraffic } from '../../protocol/messages/diagnostic-messages.ts';
import type { FlowRecord } from '../../routing-mesh/flow-listing.ts';

/** VNI (or HOST_SCOPE) and 5-tuple of the packets in one direction of a flow. */
type Tuple = Pick<
  FlowRecord,
  'scope' | 'protocol' | 'source' | 'destination' | 'sourcePort' | 'destinationPort'
>;

/** Traffic of a flow on the fast path. A direction without an entry is absent. */
export interface FastPathTraffic {
  readonly toBackend?: FlowTraffic;
  readonly toClient?: FlowTraffic;
}

/** Flow with the traffic of its fast path entries. */
export interface ListedFlow extends FlowRecord {
  /** True for a flow between two endpoints. Such a flow has no flow table entry. */
  readonly isDirect?: true;
  readonly fastPath?: FastPathTraffic;
}

/** States of direct TCP and UDP flows. The fast path carries only established TCP flows. */
const STATES: ReadonlyMap<number, FlowRecord['state']> = new Map([
  [PROTO_TCP, 'established'],
  [PROTO_UDP, 'datagram'],
]);

/** Snapshot of the fast path's entries, which assigns the entries to flows. */
export class EntryFlows {
  /** Entries by tuple. BOUNDED by the capacity of the BPF map. */
  readonly #entries = new Map<string, EntryRecord>();

  /** @param entries - Entries in the order of their slots. */
  constructor(entries: Iterable<EntryRecord>) {
    for (const entry of entries) this.#entries.set(keyOf(entry), entry);
  }

  /** Adds the traffic and the idle time of a flow's entries to the flow. */
  complete(flow: FlowRecord): ListedFlow {
    const own = this.#find(flow);
    if (flow.kind === 'return') return withEntries(flow, this.#find(replyTo(flow)), own);
    return withEntries(flow, own, this.#find(replyTo(afterNat(flow))));
  }

  /** Yields each flow between two endpoints once, with the slot that stands for it. */
  *direct(
    firstSlot: number,
    isEndpoint: (scope: number, address: Ip) => boolean,
  ): Generator<readonly [slot: number, flow: ListedFlow]> {
    for (const entry of this.#entries.values()) {
      const { slot, scope } = entry;
      if (slot < firstSlot || keyOf(entry) !== keyOf(afterNat(entry))) continue;
      if (!isEndpoint(scope, entry.source) || !isEndpoint(scope, entry.destination)) continue;
      const opposite = this.#find(replyTo(entry));
      if (opposite !== undefined && opposite.slot < slot) continue;
      const idleMs = Math.min(entry.idleMs, opposite?.idleMs ?? Infinity);
      const flow = isFromClient(entry)
        ? withEntries(directFlow(entry, idleMs), entry, opposite)
        : withEntries(directFlow(replyTo(entry), idleMs), opposite, entry);
      yield [slot, flow];
    }
  }

  #find(tuple: Tuple): EntryRecord | undefined {
    return this.#entries.get(keyOf(tuple));
  }
}

function withEntries(
  flow: ListedFlow,
  toBackend: EntryRecord | undefined,
  toClient: EntryRecord | undefined,
): ListedFlow {
  if (toBackend === undefined && toClient === undefined) return flow;
  const trafficOf = ({ packets, bytes }: EntryRecord): FlowTraffic => ({ packets, bytes });
  return {
    ...flow,
    idleMs: Math.min(flow.idleMs, toBackend?.idleMs ?? Infinity, toClient?.idleMs ?? Infinity),
    fastPath: {
      ...(toBackend && { toBackend: trafficOf(toBackend) }),
      ...(toClient && { toClient: trafficOf(toClient) }),
    },
  };
}

/** Guesses who connected, which no node records: a client's port is normally the higher one. */
function isFromClient({ protocol, icmpType, sourcePort, destinationPort }: EntryRecord): boolean {
  if (protocol === PROTO_TCP || protocol === PROTO_UDP) return sourcePort >= destinationPort;
  return icmpType === ICMP_ECHO_REQUEST || icmpType === ICMPV6_ECHO_REQUEST;
}

/** Builds a flow without NAT from its client's tuple. The idle time stands in for the unknown age. */
function directFlow(tuple: Tuple, idleMs: number): ListedFlow {
  const { scope, protocol, source, destination, sourcePort, destinationPort } = tuple;
  return {
    ...{ scope, protocol, source, destination, sourcePort, destinationPort },
    kind: 'forward',
    isDirect: true,
    state: STATES.get(protocol) ?? 'icmp',
    gone: false,
    outScope: scope,
    newSource: source,
    newDestination: destination,
    newSourcePort: sourcePort,
    newDestinationPort: destinationPort,
    vtep: 0,
    vtepPort: 0,
    attempt: 0,
    ageMs: idleMs,
    idleMs,
  };
}

function afterNat(flow: FlowRecord | EntryRecord): Tuple {
  return {
    scope: flow.outScope,
    protocol: flow.protocol,
    source: flow.newSource,
    destination: flow.newDestination,
    sourcePort: flow.newSourcePort,
    destinationPort: flow.newDestinationPort,
  };
}

function replyTo(tuple: Tuple): Tuple {
  return {
    scope: tuple.scope,
    protocol: tuple.protocol,
    source: tuple.destination,
    destination: tuple.source,
    sourcePort: tuple.destinationPort,
    destinationPort: tuple.sourcePort,
  };
}

function keyOf(tuple: Tuple): string {
  const { scope, protocol, source, destination, sourcePort, destinationPort } = tuple;
  return `${scope} ${protocol} ${source} ${sourcePort} ${destination} ${destinationPort}`;
}
