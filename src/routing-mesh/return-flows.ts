import { isEchoRequest, type Packet, PROTO_UDP, TCP_RST } from '../core/net/packet.ts';
import { FIRST_SEQUENCE, MADE, VTEP, VTEP_PORT } from './connections/connection-records.ts';
import {
  HAS_RETURN,
  IS_ROUTED,
  isLive,
  isMapped,
  opensConnection,
  STALE_TICKS,
} from './connections/connection-status.ts';
import { CLIENT_SIDE, NO_CONNECTION } from './connections/connection-table.ts';
import type { ConnectionTracker } from './connections/connection-tracker.ts';
import type { FlowKey } from './connections/flow-key.ts';
import type { Flow } from './flow.ts';
import { excludesSegment, noteLaterSyn } from './tcp-claims.ts';
import { isClaimed, renewClaim, restartClaim } from './udp-claims.ts';
import type { VtepOrigin } from './verdict.ts';

/**
 * Tracker of the return path for packets that a peer routed to a local task. Replies must go back
 * through that peer, because it holds the NAT state. Allocates nothing.
 */
export class ReturnFlows {
  readonly #tracker: ConnectionTracker;

  constructor(tracker: ConnectionTracker) {
    this.#tracker = tracker;
  }

  /**
   * Records that replies to a packet must go back through the peer that routed it (a return flow).
   *
   * @param flow - Result of the lookup of the packet's `key`, which this method updates.
   * @param sequence - Sequence number of a TCP segment, or else 0.
   * @returns `port-taken` for a packet whose 4-tuple belongs to another flow, through another node
   */
  record(
    packet: Packet,
    key: FlowKey,
    flow: Flow,
    origin: VtepOrigin,
    sequence: number,
  ): 'pass' | 'port-taken' | 'table-full' {
    const tracker = this.#tracker;
    const { table, writer } = tracker;
    if (packet.isIcmp && !isEchoRequest(packet)) return 'pass';
    if (!flow.leadsTo(origin) || opensConnection(packet.tcpFlags)) {
      table.lock();
      flow.read(table.records, writer.find(key, false), table.side);
      const isFree = !this.#conflicts(packet, flow, origin, sequence);
      if (isFree) this.#upsert(packet, key, flow, origin, sequence);
      // The peer gives this port up. Its datagrams that are still under way must not move the flow.
      else if (packet.protocol === PROTO_UDP) restartClaim(table, flow.slot);
      table.unlock();
      if (!isFree) return 'port-taken';
    }
    if ((flow.status & HAS_RETURN) === 0)
      return (packet.tcpFlags & TCP_RST) === 0 ? 'table-full' : 'pass';
    if (packet.protocol === PROTO_UDP) renewClaim(table, flow.slot);
    tracker.follow(key, flow, packet);
    return 'pass';
  }

  /**
   * Checks whether a packet conflicts with a flow that came through a different node. A client may
   * use one source port for connections to several nodes, and the task could not distinguish those.
   * Closed connections conflict too: the task's kernel keeps them in TIME-WAIT, and the client's
   * sequence numbers differ per node.
   */
  #conflicts({ tcpFlags }: Packet, flow: Flow, origin: VtepOrigin, sequence: number): boolean {
    if (!isMapped(flow.status) || flow.leadsTo(origin)) return false;
    const { table } = this.#tracker;
    if (opensConnection(tcpFlags) || excludesSegment(table.records, flow.slot, sequence))
      return true;
    return origin.changesUdpPorts && isClaimed(table, flow.slot);
  }

  /** Creates or moves the return flow. Needs the lock. */
  #upsert(
    { tcpFlags }: Packet,
    key: FlowKey,
    flow: Flow,
    origin: VtepOrigin,
    sequence: number,
  ): void {
    const { table, writer } = this.#tracker;
    const { status } = flow;
    let { slot } = flow;
    const isStale =
      opensConnection(tcpFlags) && (!isLive(status) || table.idleTicks(slot) >= STALE_TICKS);
    const isNew = (status & HAS_RETURN) === 0 || isStale;
    if (isNew) {
      // A reset gets no reply, so it needs no return path, and must not end another node's flow.
      if ((tcpFlags & TCP_RST) !== 0) return;
      if (isMapped(status)) writer.unmap(slot, isStale ? 'replaced' : 'client-gone');
      slot = writer.forMapping(key, key, tcpFlags);
    } else if (flow.leadsTo(origin)) {
      if (opensConnection(tcpFlags)) noteLaterSyn(table.records, slot, sequence);
      return;
    }
    if (slot !== NO_CONNECTION) {
      writer.leaveFastPath(slot);
      table.change(slot);
      table.records.setAddress(slot, VTEP, origin.vtep);
      table.records.set(slot, VTEP_PORT, origin.vtepPort);
      if (isNew) {
        table.records.set(slot, MADE, table.nowTicks);
        table.records.set(slot, FIRST_SEQUENCE, opensConnection(tcpFlags) ? sequence : 0);
      }
      table.setStatus(slot, writer.status(slot) | HAS_RETURN | IS_ROUTED);
      restartClaim(table, slot);
    }
    flow.read(table.records, slot, CLIENT_SIDE);
  }
}
