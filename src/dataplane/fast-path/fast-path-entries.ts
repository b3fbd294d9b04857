import { type ConnectionTracker, pingPorts } from '../../connections/connection-tracker.ts';
import {
  ICMP_ECHO_REQUEST,
  ICMPV6_ECHO_REQUEST,
  PROTO_TCP,
  PROTO_UDP,
} from '../../core/net/packet.ts';
import {
  Entry,
  EntryCounts,
  type EntrySide,
  type EntryTable,
  TO_HOST,
} from '../../fast-path/entry-table.ts';
import type { TableChanges } from '../../fast-path/table-changes.ts';
import { NO_SLOT } from '../../routing-mesh/flow-entry.ts';
import { FlowKey, protocolOf } from '../../routing-mesh/flow-key.ts';
import type { Mesh } from '../../routing-mesh/mesh.ts';
import { toTicks } from '../../routing-mesh/ticks.ts';
import { VXLAN_HEADER_BYTES } from '../../vxlan/header.ts';
import { type Counters, trafficIndex } from '../counters.ts';
import { DNS_PORT } from '../host-networks.ts';
import { peerCounterIndex } from '../peer-counters.ts';
import type { Peers } from '../peers.ts';

/** Timeout of an idle TCP entry. A later packet of the connection takes the userspace path. */
const TCP_IDLE_TICKS: number = toTicks(300_000);
/** Timeout of an idle entry of UDP or ping. */
const DATAGRAM_IDLE_TICKS: number = toTicks(30_000);
/** Minimum idle time of an entry that gives way to a new one. Busy flows would displace each other. */
const REPLACEABLE_TICKS: number = toTicks(2_000);

const PACKETS = trafficIndex('fast-path-packets');
const BYTES = trafficIndex('fast-path-bytes');
const FULL = trafficIndex('fast-path-full');

/** Indexes of the counters for one side of the switch. */
interface SideCounters {
  readonly frames: number;
  readonly frameBytes: number;
  readonly datagrams: number;
  readonly datagramBytes: number;
  readonly peerDatagrams: number;
  readonly peerBytes: number;
}

const INBOUND = sideCounters('in');
const OUTBOUND = sideCounters('out');

export interface FastPathEntriesDeps {
  readonly table: EntryTable;
  readonly mesh: Mesh;
  readonly peers: Peers;
  readonly counters: Counters;
  /** Connection tracking, which gets the entries' traffic and can remove entries. */
  readonly tracker: ConnectionTracker;
}

/**
 * A packet thread's access to the entries of the fast path. Adds, expires and removes entries, and
 * passes their traffic on to the counters and the flow table.
 *
 * The flow table's lock also guards the entries. A flow and its entries therefore change in one
 * step for all packet threads.
 */
export class FastPathEntries {
  readonly #deps: FastPathEntriesDeps;
  readonly #entry = new Entry();
  readonly #counts = new EntryCounts();
  readonly #connectionKey = new FlowKey();
  readonly #replyKey = new FlowKey();

  constructor(deps: FastPathEntriesDeps) {
    this.#deps = deps;
    deps.tracker.fastPath = this;
  }

  /** Does what {@link removeFlow} does, and takes the flow table's lock for that. */
  lockAndRemove(key: FlowKey): void {
    this.#deps.mesh.lock();
    this.removeFlow(key);
    this.#deps.mesh.unlock();
  }

  /**
   * Adds the entry for the packet that the mesh handled last. Does nothing if the packet's flow is
   * not established, or has changed since.
   *
   * @param isTracked - False for a flow that has no connection, such as DNS to the gateway.
   */
  add(entry: Entry, isTracked: boolean, nowMs: number): void {
    const { table, mesh, counters, tracker } = this.#deps;
    const now = toTicks(nowMs);
    mesh.lock();
    if (mesh.isSettled()) {
      const slot = table.slotFor(entry.from.key, now);
      const isOthers = table.isUsed(slot) && table.find(entry.from.key) !== slot;
      if (isOthers && table.idleTicks(slot, now) < REPLACEABLE_TICKS) counters.add(FULL, 1);
      else if (!table.holds(slot, entry) && (!isTracked || tracker.enterFastPath())) {
        this.#remove(slot);
        table.add(slot, entry, now);
      }
    }
    mesh.unlock();
  }

  /** Runs `send` while an entry exists. The entry's traffic is not counted. */
  withEntry(entry: Entry, nowMs: number, send: () => void): void {
    const { table, mesh } = this.#deps;
    const now = toTicks(nowMs);
    mesh.lock();
    const slot = table.slotFor(entry.from.key, now);
    this.#remove(slot);
    table.add(slot, entry, now);
    mesh.unlock();
    send();
    mesh.lock();
    if (table.holds(slot, entry)) table.remove(slot);
    mesh.unlock();
  }

  /** Removes the entries for `key` and for its replies. Needs the flow table's lock. */
  removeFlow(key: FlowKey): void {
    const { table } = this.#deps;
    this.#replyKey.setReplyTo(key);
    this.#remove(table.find(key));
    this.#remove(table.find(this.#replyKey));
  }

  /** Removes the entries that `changes` affect, or all entries without `changes`. */
  removeOutdated(changes?: TableChanges): void {
    const { table, mesh } = this.#deps;
    for (let slot = table.next(0); slot !== NO_SLOT; slot = table.next(slot + 1)) {
      mesh.lock();
      table.read(slot, this.#entry);
      if (changes?.affect(this.#entry) !== false) this.#remove(slot);
      mesh.unlock();
    }
  }

  /**
   * Counts the traffic of all entries, keeps their flows from expiring, and removes idle entries.
   * Only one packet thread needs to call this.
   *
   * @param isServing - False while the previous agent's entries must go on forwarding.
   */
  sweep(nowMs: number, isServing = true): void {
    const { table, mesh } = this.#deps;
    const { key } = this.#entry.from;
    const now = toTicks(nowMs);
    this.#deps.tracker.log.setTime(nowMs);
    for (let slot = table.next(0); slot !== NO_SLOT; slot = table.next(slot + 1)) {
      mesh.lock();
      if (table.isUsed(slot)) {
        const hadTraffic = this.#collect(slot, now);
        if (hadTraffic) mesh.refresh(key, nowMs);
        // Changed rules would not find an entry without a connection.
        if (hadTraffic && !this.#countForConnection() && isServing) table.remove(slot);
        const limit = protocolOf(key.owner) === PROTO_TCP ? TCP_IDLE_TICKS : DATAGRAM_IDLE_TICKS;
        if (table.idleTicks(slot, now) > limit) table.remove(slot);
      }
      mesh.unlock();
    }
  }

  #remove(slot: number): void {
    const { table } = this.#deps;
    if (slot === NO_SLOT || !table.isUsed(slot)) return;
    table.remove(slot);
    if (this.#collect(slot, 0)) this.#countForConnection();
  }

  /** Adds the collected traffic to the entry's connection. Returns false if that is missing. */
  #countForConnection(): boolean {
    const { from, to, target } = this.#entry;
    // DNS queries to the gateway are not tracked.
    if (target === TO_HOST && (from.key.ports & 0xffff) === DNS_PORT) return true;
    // A connection has the key of the server's side, which is behind NAT for the client's packets.
    return this.#countFor(to.key, true) || this.#countFor(from.key, false);
  }

  #countFor(side: FlowKey, isClientOnly: boolean): boolean {
    const { icmpType } = this.#entry;
    const key = this.#connectionKey;
    const protocol = protocolOf(side.owner);
    key.copy(side);
    if (protocol !== PROTO_TCP && protocol !== PROTO_UDP) {
      const isRequest = icmpType === ICMP_ECHO_REQUEST || icmpType === ICMPV6_ECHO_REQUEST;
      key.ports = pingPorts(side.ports >>> 16, isRequest);
    }
    return this.#deps.tracker.countFast(key, this.#counts, isClientOnly);
  }

  /** Reads an entry into `#entry`, and counts its new traffic. Returns false without traffic. */
  #collect(slot: number, now: number): boolean {
    const { table, counters } = this.#deps;
    const entry = this.#entry;
    table.read(slot, entry);
    if (!table.takeCounts(slot, now, this.#counts)) return false;
    counters.add(PACKETS, this.#counts.packets);
    counters.add(BYTES, this.#counts.bytes);
    this.#count(entry.from, INBOUND);
    this.#count(entry.to, OUTBOUND);
    return true;
  }

  #count({ ifindex, vtep }: EntrySide, indexes: SideCounters): void {
    const { counters, peers } = this.#deps;
    const { packets, bytes } = this.#counts;
    if (ifindex !== 0) {
      counters.add(indexes.frames, packets);
      counters.add(indexes.frameBytes, bytes);
      return;
    }
    const datagramBytes = bytes + packets * VXLAN_HEADER_BYTES;
    counters.add(indexes.datagrams, packets);
    counters.add(indexes.datagramBytes, datagramBytes);
    const peer = peers.find(vtep);
    peer?.count(indexes.peerDatagrams, packets);
    peer?.count(indexes.peerBytes, datagramBytes);
  }
}

function sideCounters(direction: 'in' | 'out'): SideCounters {
  return {
    frames: trafficIndex(`port-frames-${direction}`),
    frameBytes: trafficIndex(`port-bytes-${direction}`),
    datagrams: trafficIndex(`underlay-datagrams-${direction}`),
    datagramBytes: trafficIndex(`underlay-bytes-${direction}`),
    peerDatagrams: peerCounterIndex(`datagrams-${direction}`),
    peerBytes: peerCounterIndex(`bytes-${direction}`),
  };
}
