import { isEchoRequest, type Packet, PROTO_TCP, PROTO_UDP, TCP_RST } from '../core/net/packet.ts';
import { ACTION_RETURN, ACTION_REVERSE, Flow, NO_SLOT } from './flow-entry.ts';
import { FlowKey } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import {
  FLOW_CLOSING,
  FLOW_DATAGRAM,
  FLOW_ICMP,
  FLOW_STALE_TICKS,
  firstTcpState,
  isSettledStatus,
  nextTcpStatus,
  opensConnection,
} from './tcp-tracking.ts';
import type { VtepOrigin } from './verdict.ts';

/**
 * Tracker of the return path for packets that a peer routed to a local task. Replies must go back
 * through that peer, because it holds the NAT state. Allocates nothing.
 */
export class ReturnFlows {
  readonly #flows: FlowTable;
  readonly #key = new FlowKey();
  readonly #flow = new Flow();

  constructor(flows: FlowTable) {
    this.#flows = flows;
  }

  /**
   * Records that replies to a packet must go back through the peer that routed it (a return flow).
   *
   * @param client - Flow key of the packet.
   * @returns false for a SYN or datagram whose 4-tuple belongs to a flow through another node
   */
  record(packet: Packet, client: FlowKey, origin: VtepOrigin): boolean {
    if (packet.isIcmp && !isEchoRequest(packet)) return true;
    const flows = this.#flows;
    const key = this.#key;
    key.setReplyTo(client);
    if (flows.read(key, this.#flow) && this.#isUpToDate(packet, origin)) {
      if (packet.protocol === PROTO_UDP) flows.renewClaim(this.#flow.slot);
      flows.touch(this.#flow.slot);
      return true;
    }
    flows.lock();
    const isRecorded = this.#upsert(packet, origin);
    flows.unlock();
    return isRecorded;
  }

  /** Checks whether an established return flow leads replies back to `origin`. Needs the lock. */
  isSettled(client: FlowKey, origin: VtepOrigin): boolean {
    this.#key.setReplyTo(client);
    const slot = this.#flows.find(this.#key);
    if (slot === NO_SLOT) return false;
    this.#flows.entries.read(slot, this.#flow);
    return isSettledStatus(this.#flow.status) && this.#leadsTo(origin);
  }

  /** Checks whether `#flow` is a return flow through the VTEP `origin`. */
  #leadsTo(origin: VtepOrigin): boolean {
    const { action, vtep, vtepPort } = this.#flow;
    return action === ACTION_RETURN && vtepPort === origin.vtepPort && vtep.equals(origin.vtep);
  }

  /** Checks whether the entry already has this packet's source VTEP and TCP state. */
  #isUpToDate(packet: Packet, origin: VtepOrigin): boolean {
    const { status } = this.#flow;
    // The client's packets may now enter the cluster through another node.
    if (!this.#leadsTo(origin)) return false;
    if (packet.protocol !== PROTO_TCP) return true;
    return (
      !opensConnection(packet.tcpFlags) && nextTcpStatus(status, packet.tcpFlags, true) === status
    );
  }

  /** Creates or updates the return flow. Returns false on a 4-tuple conflict. Needs the lock. */
  #upsert(packet: Packet, origin: VtepOrigin): boolean {
    const flows = this.#flows;
    const key = this.#key;
    let slot = flows.find(key);
    if (slot !== NO_SLOT && this.#conflicts(slot, packet, origin)) {
      // The peer gives this port up. Its datagrams that are still under way must not move the flow.
      if (packet.protocol === PROTO_UDP) flows.restartClaim(slot);
      return false;
    }
    if (slot !== NO_SLOT && flows.entries.action(slot) !== ACTION_RETURN) {
      if (!this.#mayReplace(slot, packet)) return true;
      flows.remove(slot);
      slot = NO_SLOT;
    }
    // A TCP reset gets no reply, so its return path need not be recorded.
    if (slot === NO_SLOT && (packet.tcpFlags & TCP_RST) !== 0) return true;
    if (slot === NO_SLOT) {
      slot = flows.insert(key, ACTION_RETURN, NO_SLOT);
      flows.entries.setStatus(slot, firstStatus(packet));
    } else if (this.#restartsFlow(slot, packet)) {
      flows.touch(slot);
      flows.entries.setStatus(slot, firstStatus(packet));
    } else {
      flows.touch(slot);
      if (packet.protocol === PROTO_TCP) flows.follow(key, slot, packet, true);
      else flows.restartClaim(slot);
    }
    flows.change(slot);
    flows.entries.setVtep(slot, origin.vtep, origin.vtepPort);
    return true;
  }

  /** Checks whether the packet is a SYN that reuses the 4-tuple of a closed or stale flow. */
  #restartsFlow(slot: number, packet: Packet): boolean {
    if (!opensConnection(packet.tcpFlags)) return false;
    const state = this.#flows.entries.status(slot) & 0xff;
    return state === FLOW_CLOSING || this.#flows.idleTicks(slot) >= FLOW_STALE_TICKS;
  }

  /**
   * Checks whether a packet conflicts with the flow in `slot`, which came through a different node.
   * A client may use one source port for connections to several nodes. The task could not
   * distinguish those connections.
   * Closed connections conflict too: the task's kernel keeps them in TIME-WAIT, and the client's
   * sequence numbers differ per node.
   */
  #conflicts(slot: number, packet: Packet, origin: VtepOrigin): boolean {
    const isSecondFlow = origin.changesUdpPorts && this.#flows.isClaimed(slot);
    if (!isSecondFlow && !opensConnection(packet.tcpFlags)) return false;
    this.#flows.entries.read(slot, this.#flow);
    return !this.#leadsTo(origin);
  }

  /**
   * Checks whether a packet that a peer routed here may replace a local NAT flow with the same
   * 4-tuple. This happens when a client moves from this node to another node.
   */
  #mayReplace(slot: number, packet: Packet): boolean {
    const { entries } = this.#flows;
    if (entries.action(slot) !== ACTION_REVERSE) return false;
    return (entries.status(slot) & 0xff) === FLOW_CLOSING || (packet.tcpFlags & TCP_RST) === 0;
  }
}

function firstStatus(packet: Packet): number {
  if (packet.protocol === PROTO_TCP) return firstTcpState(packet.tcpFlags);
  return packet.isIcmp ? FLOW_ICMP : FLOW_DATAGRAM;
}
