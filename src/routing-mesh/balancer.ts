import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP } from '../core/net/packet.ts';
import { NO_BACKEND, withTried } from './backend-choice.ts';
import { clientHash } from './client-table.ts';
import { ACTION_FORWARD, ACTION_RETURN, ACTION_REVERSE, Flow, NO_SLOT } from './flow-entry.ts';
import { pickHash } from './flow-hash.ts';
import { FlowKey, packOwner, packPorts, protocolOf, scopeOf } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import { Rewrite } from './nat.ts';
import type { BackendTarget, Service } from './service-table.ts';
import {
  FLOW_CLOSING,
  FLOW_DATAGRAM,
  FLOW_ICMP,
  FLOW_SYN_SENT,
  firstTcpState,
  MARK_GONE,
  MARK_UNANSWERED,
  opensConnection,
} from './tcp-tracking.ts';
import { HOST_SCOPE } from './verdict.ts';

/** Negative codes that {@link Balancer.open} returns instead of a slot. */
export const OPEN_NO_BACKEND = -1;
export const OPEN_NO_PORT = -2;
export const OPEN_OVERTAKEN = -3;

/** Maximum number of source ports to try. Most are free, so more tries would only cost time. */
const PORT_TRIES = 16;
/** Lowest port for replacing a client's source port. Excludes the system ports (RFC 6335). */
const FIRST_PORT = 1024;
const PORTS = 0x1_0000 - FIRST_PORT;
/** Step between candidate source ports. A prime step visits every port before repeating. */
const PORT_STEP = 7919;

/** Register of the flows between tasks that need no NAT, and so have no flow table entry. */
export interface DirectFlows {
  /** Checks whether either side of such a flow sends packets with `key`. Runs under the lock. */
  hasDirect(key: FlowKey): boolean;
}

/** Picks a backend for a new flow and adds an entry for each direction. Allocates nothing. */
export class Balancer {
  directFlows: DirectFlows | undefined = undefined;
  readonly #flows: FlowTable;
  readonly #isOvertaken: (slot: number) => boolean;
  readonly #key = new FlowKey();
  readonly #rewrite = new Rewrite();
  readonly #flow = new Flow();

  /** @param isOvertaken - Checks whether {@link Balancer.open} must keep the flow in a slot. */
  constructor(flows: FlowTable, isOvertaken: (slot: number) => boolean = () => false) {
    this.#flows = flows;
    this.#isOvertaken = isOvertaken;
  }

  /**
   * Creates a DNAT flow for a TCP or UDP packet to a VIP, and replaces any flow with the packet's key.
   * The caller must hold the flow table's lock.
   *
   * The client's address and port are preserved, with three exceptions:
   * - Hairpin: if the backend is the client itself, the source becomes the gateway address.
   *   Otherwise the reply would bypass NAT.
   * - Port conflict: if another flow to the same backend port uses the source port, the port is
   *   replaced. Otherwise replies would be ambiguous. The other flow may be a direct one.
   * - Repeated moves: see {@link Balancer.#portOfSuccessor}.
   *
   * @param client - Flow key of the packet, whose destination is the VIP of `service`.
   * @param tcpFlags - TCP flags of the packet; 0 for UDP.
   * @param attempt - Number of backends already tried. The replaced flow knows which they are.
   * @returns the slot of the forward entry, or an `OPEN_` code
   */
  open(client: FlowKey, tcpFlags: number, service: Service, attempt: number): number {
    const flows = this.#flows;
    const { entries } = flows;
    const known = flows.find(client);
    if (known !== NO_SLOT && this.#isOvertaken(known)) return OPEN_OVERTAKEN;
    const isRetry = attempt > 0 && known !== NO_SLOT && entries.action(known) === ACTION_FORWARD;
    const tried = isRetry ? entries.tried(entries.pair(known)) : 0;
    if (known !== NO_SLOT) {
      entries.read(known, this.#flow);
      flows.remove(known);
    }
    const index = this.#choose(client, tcpFlags, service, tried);
    const target = service.take(index);
    if (target === undefined) return OPEN_NO_BACKEND;
    const port = known === NO_SLOT ? client.ports >>> 16 : this.#portOfSuccessor(client, target);
    const forward = this.openTo(client, tcpFlags, service, target, port);
    if (forward < 0) return forward;
    entries.setAttempt(forward, attempt);
    entries.setTried(entries.pair(forward), withTried(tried, index));
    return forward;
  }

  /**
   * Returns the source port for the flow that replaces `#flow`.
   *
   * A task answers the late SYN-ACK of an abandoned backend with a reset. If the SYN returned there
   * with the same port, the task could accept a copy of that SYN-ACK, whose connection is gone. So
   * after its first silent backend, a SYN gets another port with every move. The host and outside
   * clients never see such a SYN-ACK.
   */
  #portOfSuccessor({ owner, ports }: FlowKey, target: BackendTarget): number {
    const { status, rewrite } = this.#flow;
    const own = ports >>> 16;
    if ((status & 0xff) !== FLOW_SYN_SENT || scopeOf(owner) === HOST_SCOPE) return own;
    if (target.address.equals(rewrite.destination)) return rewrite.sourcePort;
    const mayReturn = ((status >>> 8) & MARK_UNANSWERED) !== 0 || rewrite.sourcePort !== own;
    return mayReturn ? portAfter(rewrite.sourcePort, 1) : own;
  }

  /**
   * Creates a DNAT flow to a given backend of `service`, for a key that has no flow. The caller must
   * hold the flow table's lock.
   *
   * @param port - Source port that the backend sees, unless another flow has that port.
   * @returns the slot of the forward entry, or {@link OPEN_NO_PORT}
   */
  openTo(
    client: FlowKey,
    tcpFlags: number,
    service: Service,
    target: BackendTarget,
    port: number = client.ports >>> 16,
  ): number {
    const { source } = client;
    const rewrite = this.#rewrite;
    rewrite.source.copy(target.address.equals(source) ? service.gatewayWords : source);
    rewrite.destination.copy(target.address);
    if (!this.#claimSourcePort(client, tcpFlags, target.scope, port)) return OPEN_NO_PORT;
    return this.#insert(client, tcpFlags, target.scope);
  }

  /** Applies a service's policy. Returns the index of a backend, or {@link NO_BACKEND}. */
  #choose(client: FlowKey, tcpFlags: number, service: Service, tried: number): number {
    const { choice, policy } = service;
    const { clients, openFlows, now } = this.#flows;
    const isTcp = protocolOf(client.owner) === PROTO_TCP;
    const tcpPort = isTcp ? client.ports & 0xffff : 0;
    if (policy === 'client') {
      const own = clients?.backendOf(service, client.source, tcpPort, now) ?? NO_BACKEND;
      const isUsable = own !== NO_BACKEND && tried === 0;
      return isUsable ? own : choice.byHash(clientHash(client.source), tried, tcpPort);
    }
    // The loads say nothing about the backend of a connection that is already open.
    const isNew = !isTcp || opensConnection(tcpFlags);
    return policy === 'least-connections' && isNew && openFlows !== undefined
      ? choice.byLoad(hashOf(client), tried, tcpPort, openFlows)
      : choice.byHash(hashOf(client), tried, tcpPort);
  }

  /**
   * Creates a flow directly to an endpoint in `scope`. Addresses are preserved. The source port is
   * replaced only if another flow to the same endpoint uses it. The caller must hold the flow
   * table's lock.
   *
   * @param client - Flow key of a TCP, UDP or echo request packet to the endpoint.
   * @param tcpFlags - TCP flags of the packet; 0 for other protocols.
   * @returns the slot of the forward entry, or {@link OPEN_NO_PORT}
   */
  openDirect(client: FlowKey, tcpFlags: number, scope: number): number {
    const rewrite = this.#rewrite;
    rewrite.source.copy(client.source);
    rewrite.destination.copy(client.destination);
    if (!this.#claimSourcePort(client, tcpFlags, scope, client.ports >>> 16)) return OPEN_NO_PORT;
    return this.#insert(client, tcpFlags, scope);
  }

  /**
   * Frees the key of a direct flow's replies from a NAT flow that has ended. The caller must hold
   * the flow table's lock.
   *
   * @returns false if an open NAT flow keeps the key
   */
  vacate(replies: FlowKey, tcpFlags: number): boolean {
    const taken = this.#flows.find(replies);
    if (taken === NO_SLOT) return true;
    if (!this.#mayTakeOver(taken, tcpFlags)) return false;
    this.#flows.remove(taken);
    return true;
  }

  /**
   * Assigns another source port to a UDP flow or an unanswered SYN. Used when the backend already
   * has a flow with the current port. The caller must hold the flow table's lock.
   *
   * @param replies - Flow key of the reply direction.
   * @returns the slot of the forward entry, or {@link OPEN_NO_PORT}
   */
  changePort(replies: FlowKey): number {
    const flows = this.#flows;
    const { entries } = flows;
    const flow = this.#flow;
    const before = flows.find(replies);
    // Further datagrams may have left before the first one returned.
    if (before === NO_SLOT) return this.#changedFlow(replies);
    entries.read(before, flow);
    const state = flow.status & 0xff;
    const mayChange = state === FLOW_SYN_SENT || state === FLOW_DATAGRAM;
    const port = flow.action === ACTION_REVERSE && mayChange ? this.#freePort(replies) : 0;
    if (port === 0) return OPEN_NO_PORT;
    const forward = entries.pair(before);
    const tried = entries.tried(before);
    flows.change(forward);
    entries.unlink(before);
    flows.remove(before);
    const reverse = flows.insert(this.#key, ACTION_REVERSE, forward);
    entries.link(forward, reverse);
    entries.setStatus(forward, flow.status);
    entries.setTried(reverse, tried);
    entries.setRewrite(reverse, flow.rewrite, flow.outScope);
    entries.read(forward, flow);
    flow.rewrite.sourcePort = port;
    entries.setRewrite(forward, flow.rewrite, flow.outScope);
    return forward;
  }

  /** Returns an unused source port, or 0. Leaves the new key of the replies in `#key`. */
  #freePort(replies: FlowKey): number {
    for (let attempt = 1; attempt <= PORT_TRIES; attempt++) {
      if (this.#findOtherPort(replies, attempt) === NO_SLOT) return this.#key.ports & 0xffff;
    }
    return 0;
  }

  /** Returns the forward entry of a flow that has just given up its client's port, or a code. */
  #changedFlow(replies: FlowKey): number {
    const { entries } = this.#flows;
    const flow = this.#flow;
    for (let attempt = 1; attempt <= PORT_TRIES; attempt++) {
      const slot = this.#findOtherPort(replies, attempt);
      if (slot === NO_SLOT) break;
      entries.read(slot, flow);
      const isChanged = flow.rewrite.destinationPort === (replies.ports & 0xffff);
      if (flow.action === ACTION_REVERSE && isChanged) return entries.pair(slot);
    }
    return OPEN_NO_PORT;
  }

  /**
   * Looks up `replies` with another port of the client, and leaves that key in `#key`. The ports
   * differ per node, so that two nodes do not meet again.
   */
  #findOtherPort(replies: FlowKey, attempt: number): number {
    const { owner, source, destination, ports } = replies;
    const port = portAfter(this.#flows.hash(replies) & 0xffff, attempt);
    this.#key.set(owner, source, destination, packPorts(ports >>> 16, port));
    return this.#flows.find(this.#key);
  }

  /** Inserts both directions. Needs the replies' key in `#key`, and the NAT in `#rewrite`. */
  #insert(client: FlowKey, tcpFlags: number, scope: number): number {
    const { source, destination } = client;
    const rewrite = this.#rewrite;
    const flows = this.#flows;
    const { entries } = flows;
    const reverse = flows.insert(this.#key, ACTION_REVERSE, NO_SLOT);
    const forward = flows.insert(client, ACTION_FORWARD, reverse);
    entries.link(forward, reverse);
    entries.setRewrite(forward, rewrite, scope);
    flows.setStatus(forward, firstStatus(protocolOf(client.owner), tcpFlags));
    rewrite.source.copy(destination);
    rewrite.destination.copy(source);
    rewrite.sourcePort = client.ports & 0xffff;
    rewrite.destinationPort = client.ports >>> 16;
    entries.setRewrite(reverse, rewrite, scopeOf(client.owner));
    return forward;
  }

  /** Finds a source port whose replies match no other flow. Sets `#rewrite` and `#key` to it. */
  #claimSourcePort(client: FlowKey, tcpFlags: number, scope: number, first: number): boolean {
    const protocol = protocolOf(client.owner);
    const owner = packOwner(scope, protocol);
    const destinationPort = client.ports & 0xffff;
    const key = this.#key;
    const rewrite = this.#rewrite;
    rewrite.destinationPort = destinationPort;
    // An ICMP echo identifier is never rewritten, so a ping gets one try.
    const tries = isIcmpProtocol(protocol) ? 1 : PORT_TRIES;
    for (let attempt = 0; attempt < tries; attempt++) {
      const port = attempt === 0 ? first : portAfter(hashOf(client) >>> 1, attempt);
      key.set(owner, rewrite.destination, rewrite.source, packPorts(destinationPort, port));
      rewrite.sourcePort = port;
      if (this.directFlows?.hasDirect(key) !== true && this.vacate(key, tcpFlags)) return true;
    }
    return false;
  }

  /**
   * Checks whether a new flow may replace the flow table entry that has the same 5-tuple.
   *
   * A flow that has lost its backend is always replaceable. A NAT flow is also replaceable while
   * closing. A flow that entered through another node is replaceable by any packet except a SYN.
   * The task's kernel may still hold that connection, at least in TIME-WAIT. A datagram does not
   * replace a flow that its client has just claimed.
   */
  #mayTakeOver(slot: number, tcpFlags: number): boolean {
    const { entries } = this.#flows;
    const status = entries.status(slot);
    if (((status >>> 8) & MARK_GONE) !== 0) return true;
    if (entries.action(slot) !== ACTION_RETURN) return (status & 0xff) === FLOW_CLOSING;
    return !opensConnection(tcpFlags) && !this.#flows.isClaimed(slot);
  }
}

/** Returns the next source port to try. `attempt` counts from 1, and `start` is non-negative. */
function portAfter(start: number, attempt: number): number {
  return FIRST_PORT + ((start + attempt * PORT_STEP) % PORTS);
}

function hashOf({ owner, source, destination, ports }: FlowKey): number {
  return pickHash(source, destination, ((ports >>> 16) << 16) | protocolOf(owner));
}

function firstStatus(protocol: number, tcpFlags: number): number {
  if (protocol === PROTO_TCP) return firstTcpState(tcpFlags);
  return isIcmpProtocol(protocol) ? FLOW_ICMP : FLOW_DATAGRAM;
}

function isIcmpProtocol(protocol: number): boolean {
  return protocol === PROTO_ICMP || protocol === PROTO_ICMPV6;
}
