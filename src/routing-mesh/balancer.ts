import { PROTO_ICMP, PROTO_ICMPV6, PROTO_TCP } from '../core/packet.ts';
import { ACTION_FORWARD, ACTION_RETURN, ACTION_REVERSE, Flow, NO_SLOT } from './flow-entry.ts';
import { pickHash } from './flow-hash.ts';
import { FlowKey, packOwner, packPorts, protocolOf, scopeOf } from './flow-key.ts';
import type { FlowTable } from './flow-table.ts';
import { Rewrite } from './nat.ts';
import type { Service } from './service-table.ts';
import {
  FLOW_CLOSING,
  FLOW_DATAGRAM,
  FLOW_ICMP,
  FLOW_SYN_SENT,
  firstTcpState,
  MARK_GONE,
  opensConnection,
} from './tcp-tracking.ts';

/** Answers of {@link Balancer.open} that are no slots. */
export const OPEN_NO_BACKEND = -1;
export const OPEN_NO_PORT = -2;

/** Source ports tried before a flow is refused: free ones are the rule, so more would only cost time. */
const PORT_TRIES = 16;
/** Source ports given to clients whose own is taken: none that means something (RFC 6335). */
const FIRST_PORT = 1024;
const PORTS = 0x1_0000 - FIRST_PORT;
/** Distance between two ports that are tried: a prime, so that all ports are tried before one comes again. */
const PORT_STEP = 7919;

/** Makes flows: picks a backend and records both directions. Allocates nothing. */
export class Balancer {
  readonly #flows: FlowTable;
  readonly #key = new FlowKey();
  readonly #rewrite = new Rewrite();
  readonly #flow = new Flow();

  constructor(flows: FlowTable) {
    this.#flows = flows;
  }

  /**
   * Makes a flow for a TCP or UDP packet to a VIP that has none. The client keeps its address and port,
   * with two exceptions: a task that meets itself behind its own VIP comes from the gateway, or it would
   * answer itself directly; and a port that another flow to the same backend port uses is replaced,
   * or replies could not be told apart.
   *
   * A direct connection of the client to the backend is no flow, so that its port is not seen as used. The
   * flow table's lock must be held.
   *
   * @param client - The key of the packet, which is for `service`.
   * @param tcpFlags - Of the packet; 0 for UDP.
   * @param attempt - How many backends were given up on.
   * @returns the slot of the forward entry, {@link OPEN_NO_BACKEND} or {@link OPEN_NO_PORT}
   */
  open(client: FlowKey, tcpFlags: number, service: Service, attempt: number): number {
    const { source } = client;
    const hash = hashOf(client);
    const tcpPort = protocolOf(client.owner) === PROTO_TCP ? client.ports & 0xffff : 0;
    const target = service.pick(hash, attempt, tcpPort);
    if (target === undefined) return OPEN_NO_BACKEND;
    const rewrite = this.#rewrite;
    rewrite.source.copy(target.address.equals(source) ? service.gatewayWords : source);
    rewrite.destination.copy(target.address);
    if (!this.#claimSourcePort(client, tcpFlags, target.scope, hash)) return OPEN_NO_PORT;
    const forward = this.#insert(client, tcpFlags, target.scope);
    this.#flows.entries.setAttempt(forward, attempt);
    return forward;
  }

  /**
   * Makes a flow between the host and an endpoint: the packet goes on as it is, in the endpoint's scope. Its
   * port is replaced if a flow by a VIP to the same endpoint has it. The flow table's lock must be held.
   *
   * @param client - The key of the packet, TCP, UDP or an echo request, which is for the endpoint.
   * @param tcpFlags - Of the packet; 0 for others than TCP.
   * @returns the slot of the forward entry, or {@link OPEN_NO_PORT}
   */
  openDirect(client: FlowKey, tcpFlags: number, scope: number): number {
    const rewrite = this.#rewrite;
    rewrite.source.copy(client.source);
    rewrite.destination.copy(client.destination);
    if (!this.#claimSourcePort(client, tcpFlags, scope, hashOf(client))) return OPEN_NO_PORT;
    return this.#insert(client, tcpFlags, scope);
  }

  /**
   * Gives a flow whose SYN was not answered yet another source port, because its task has a connection with the
   * present one. The flow table's lock must be held.
   *
   * @param replies - The key of the flow's replies.
   * @returns the slot of the forward entry, or {@link OPEN_NO_PORT}
   */
  changePort(replies: FlowKey): number {
    const flows = this.#flows;
    const { entries } = flows;
    const flow = this.#flow;
    const before = flows.find(replies);
    if (before === NO_SLOT) return OPEN_NO_PORT;
    entries.read(before, flow);
    const isWaiting = flow.action === ACTION_REVERSE && (flow.status & 0xff) === FLOW_SYN_SENT;
    const port = isWaiting ? this.#freePort(replies) : 0;
    if (port === 0) return OPEN_NO_PORT;
    const forward = entries.pair(before);
    flows.change(forward);
    entries.unlink(before);
    flows.remove(before);
    const reverse = flows.insert(this.#key, ACTION_REVERSE, forward);
    entries.link(forward, reverse);
    entries.setStatus(forward, flow.status);
    entries.setRewrite(reverse, flow.rewrite, flow.outScope);
    entries.read(forward, flow);
    flow.rewrite.sourcePort = port;
    entries.setRewrite(forward, flow.rewrite, flow.outScope);
    return forward;
  }

  /** Finds another port for replies that now come with `replies`. Leaves their key in the fields. @returns 0 for none */
  #freePort({ owner, source, destination, ports }: FlowKey): number {
    const key = this.#key;
    const present = (ports & 0xffff) + PORTS - FIRST_PORT;
    for (let attempt = 1; attempt <= PORT_TRIES; attempt++) {
      const port = portAfter(present, attempt);
      key.set(owner, source, destination, packPorts(ports >>> 16, port));
      if (this.#flows.find(key) === NO_SLOT) return port;
    }
    return 0;
  }

  /** Adds both directions of a flow: the reverse key and what becomes of packets are in the fields. */
  #insert(client: FlowKey, tcpFlags: number, scope: number): number {
    const { source, destination } = client;
    const rewrite = this.#rewrite;
    const flows = this.#flows;
    const { entries } = flows;
    const reverse = flows.insert(this.#key, ACTION_REVERSE, NO_SLOT);
    const forward = flows.insert(client, ACTION_FORWARD, reverse);
    entries.link(forward, reverse);
    entries.setStatus(forward, firstStatus(protocolOf(client.owner), tcpFlags));
    entries.setRewrite(forward, rewrite, scope);
    rewrite.source.copy(destination);
    rewrite.destination.copy(source);
    rewrite.sourcePort = client.ports & 0xffff;
    rewrite.destinationPort = client.ports >>> 16;
    entries.setRewrite(reverse, rewrite, scopeOf(client.owner));
    return forward;
  }

  /** Finds a source port whose replies belong to no one else; leaves it and the reverse key in the fields. */
  #claimSourcePort(client: FlowKey, tcpFlags: number, scope: number, hash: number): boolean {
    const protocol = protocolOf(client.owner);
    const owner = packOwner(scope, protocol);
    const destinationPort = client.ports & 0xffff;
    const key = this.#key;
    const rewrite = this.#rewrite;
    rewrite.destinationPort = destinationPort;
    // The identifier of a ping is not rewritten.
    const tries = isIcmpProtocol(protocol) ? 1 : PORT_TRIES;
    for (let attempt = 0; attempt < tries; attempt++) {
      const port = attempt === 0 ? client.ports >>> 16 : portAfter(hash >>> 1, attempt);
      key.set(owner, rewrite.destination, rewrite.source, packPorts(destinationPort, port));
      rewrite.sourcePort = port;
      const taken = this.#flows.find(key);
      if (taken === NO_SLOT) return true;
      if (this.#mayTakeOver(taken, tcpFlags)) {
        this.#flows.remove(taken);
        return true;
      }
    }
    return false;
  }

  /**
   * Decides if the flow in `slot` gives up its place: it is over; or it is a client's way back through another
   * node, and the client has begun to come in by this one. A SYN does not show the latter, not even when the
   * connection by the other node is over: the task's kernel remembers it (TIME-WAIT).
   */
  #mayTakeOver(slot: number, tcpFlags: number): boolean {
    const { entries } = this.#flows;
    const status = entries.status(slot);
    if (((status >>> 8) & MARK_GONE) !== 0) return true;
    if (entries.action(slot) === ACTION_RETURN) return !opensConnection(tcpFlags);
    return (status & 0xff) === FLOW_CLOSING;
  }
}

/** Returns the source port that is tried at an attempt, counted from 1. @param start - Any number from 0 on. */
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
