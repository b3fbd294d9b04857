import { AddressWords } from '../core/net/address-words.ts';
import { GROUP_PORTS } from '../core/net/client-groups.ts';
import { PROTO_TCP } from '../core/net/packet.ts';
import { NO_BACKEND, withTried } from './backend-choice.ts';
import { type ClientTable, clientHash } from './client-table.ts';
import {
  ATTEMPT,
  BACKENDS_HASH,
  CLIENT_PORT,
  MADE,
  TRIED,
} from './connections/connection-records.ts';
import {
  firstStatus,
  HAS_NAT,
  HAS_VIP,
  IS_FROM_HOST,
  IS_GONE,
  IS_HAIRPIN,
  IS_ROUTED,
  IS_SLOW,
  IS_TCP,
  IS_TRYING,
  isClosing,
  isMapped,
  isPing,
  opensConnection,
} from './connections/connection-status.ts';
import { BEFORE_NAT, CLIENT_SIDE, NO_CONNECTION } from './connections/connection-table.ts';
import type { ConnectionWriter } from './connections/connection-writer.ts';
import { FlowKey, packOwner, packPorts, protocolOf, scopeOf } from './connections/flow-key.ts';
import { Flow } from './flow.ts';
import { pickHash } from './flow-hash.ts';
import type { OpenFlows } from './open-flows.ts';
import type { BackendTarget, Service } from './service-table.ts';
import { isClaimed, restartClaim } from './udp-claims.ts';
import { HOST_SCOPE } from './verdict.ts';

/** Negative codes that {@link Balancer.open} returns instead of a slot. */
export const OPEN_NO_BACKEND = -1;
export const OPEN_NO_PORT = -2;
export const OPEN_OVERTAKEN = -3;
export const OPEN_NO_ROOM = -4;

/** Maximum number of source ports to try. Most are free, so more tries would only cost time. */
const PORT_TRIES = 16;
/** Lowest port for replacing a client's source port. Excludes the system ports (RFC 6335). */
const FIRST_PORT = 1024;
const PORT_COUNT = 0x1_0000 - FIRST_PORT;
/** Step between candidate source ports. A prime step visits every port before repeating. */
const PORT_STEP = 7919;

export interface BalancerDeps {
  readonly writer: ConnectionWriter;
  readonly openFlows?: OpenFlows | undefined;
  /** Backends of the clients under the policy `client`. The table's lock guards them too. */
  readonly clients?: ClientTable | undefined;
}

/** Questions about the packet that needs a flow. Each concerns the flow in a slot. */
export interface PacketChecks {
  /** Checks whether {@link Balancer.open} must keep the flow that has the packet's key. */
  isOvertaken(slot: number): boolean;
  /** Checks whether the packet belongs to another connection than the flow. */
  isForeignTo(slot: number): boolean;
}

const NO_PACKET: PacketChecks = { isOvertaken: () => false, isForeignTo: () => false };

/**
 * Picks a backend for a new flow, and gives the flow's record its NAT. Every method needs the
 * table's lock. Allocates nothing.
 */
export class Balancer {
  readonly #deps: BalancerDeps;
  readonly #writer: ConnectionWriter;
  readonly #packet: PacketChecks;
  /** Key of the client's packets as the backend gets them, and that of the replies. */
  readonly #key = new FlowKey();
  readonly #replies = new FlowKey();
  readonly #flow = new Flow();
  readonly #group = new AddressWords();

  constructor(deps: BalancerDeps, packet: PacketChecks = NO_PACKET) {
    this.#deps = deps;
    this.#writer = deps.writer;
    this.#packet = packet;
  }

  /** Returns the slot of the flow whose client sends packets with `key` before NAT. */
  find(key: FlowKey): number {
    const slot = this.#writer.find(key, true);
    return this.#writer.table.side === BEFORE_NAT ? slot : NO_CONNECTION;
  }

  /**
   * Creates a DNAT flow for a TCP or UDP packet to a VIP, and replaces any flow with the packet's key.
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
   * @returns the slot, or an `OPEN_` code
   */
  open(client: FlowKey, tcpFlags: number, service: Service, attempt: number): number {
    const { records } = this.#writer.table;
    const known = this.find(client);
    if (known !== NO_CONNECTION && this.#packet.isOvertaken(known)) return OPEN_OVERTAKEN;
    const tried = attempt > 0 && known !== NO_CONNECTION ? records.get(known, TRIED) : 0;
    this.#flow.read(records, known, BEFORE_NAT);
    if (known !== NO_CONNECTION) {
      this.#writer.unmap(known, (this.#flow.status & IS_GONE) === 0 ? 'replaced' : 'server-gone');
    }
    const index = this.#choose(client, tcpFlags, service, tried);
    const target = service.take(index);
    if (target === undefined) return OPEN_NO_BACKEND;
    const port = this.#portOfSuccessor(client, target);
    const slot = this.openTo(client, tcpFlags, service, target, port);
    if (slot < 0) return slot;
    records.set(slot, ATTEMPT, attempt);
    records.set(slot, TRIED, withTried(tried, index));
    return slot;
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
    if ((status & IS_TRYING) === 0) return own;
    // The answer to the previous SYN may be on its way.
    if (target.address.equals(rewrite.destination)) return rewrite.sourcePort;
    if (scopeOf(owner) === HOST_SCOPE) return own;
    const mayReturn = (status & IS_SLOW) !== 0 || rewrite.sourcePort !== own;
    return mayReturn ? portAfter(rewrite.sourcePort, 1) : own;
  }

  /**
   * Creates a DNAT flow to a given backend of `service`, for a key that has no flow.
   *
   * @param port - Source port that the backend sees, unless another flow has that port.
   * @returns the slot, or an `OPEN_` code
   */
  openTo(
    client: FlowKey,
    tcpFlags: number,
    service: Service,
    target: BackendTarget,
    port: number = client.ports >>> 16,
  ): number {
    const source = target.address.equals(client.source) ? service.gatewayWords : client.source;
    const owner = packOwner(target.scope, protocolOf(client.owner));
    this.#key.set(owner, source, target.address, packPorts(port, client.ports & 0xffff));
    const slot = this.#map(client, tcpFlags);
    if (slot >= 0 && protocolOf(owner) === PROTO_TCP)
      this.#writer.table.records.set(slot, BACKENDS_HASH, service.backendsHash);
    return slot;
  }

  /** Applies a service's policy. Returns the index of a backend, or {@link NO_BACKEND}. */
  #choose(client: FlowKey, tcpFlags: number, service: Service, tried: number): number {
    const { choice, policy } = service;
    const { clients, openFlows } = this.#deps;
    const now = this.#writer.table.nowTicks;
    const isTcp = protocolOf(client.owner) === PROTO_TCP;
    const tcpPort = isTcp ? client.ports & 0xffff : 0;
    if (policy === 'client') {
      const source = service.balancing?.hasGroups ? this.#groupOf(client) : client.source;
      const own = clients?.backendOf(service, source, tcpPort, now) ?? NO_BACKEND;
      const isUsable = own !== NO_BACKEND && tried === 0;
      return isUsable ? own : choice.byHash(clientHash(source), tried, tcpPort);
    }
    // The loads say nothing about the backend of a connection that is already open.
    const isNew = !isTcp || opensConnection(tcpFlags);
    if (policy !== 'least-connections' || !isNew || openFlows === undefined) {
      return choice.byHash(hashOf(client), tried, tcpPort);
    }
    this.#writer.fastPath?.collectNoted();
    return choice.byLoad(hashOf(client), tried, tcpPort, openFlows);
  }

  /** Returns an address that stands for the group of the HTTP proxy's clients with a flow's port. */
  #groupOf({ ports }: FlowKey): AddressWords {
    this.#group.setIpv4(((ports >>> 16) / GROUP_PORTS) | 0);
    return this.#group;
  }

  /**
   * Creates a flow directly to an endpoint in `scope`. Addresses are preserved. The source port is
   * replaced only if another flow to the same endpoint uses it.
   *
   * @param client - Flow key of a TCP, UDP or echo request packet to the endpoint.
   * @returns the slot, or an `OPEN_` code
   */
  openDirect(client: FlowKey, tcpFlags: number, scope: number): number {
    this.#key.copy(client);
    this.#key.owner = packOwner(scope, protocolOf(client.owner));
    return this.#map(client, tcpFlags);
  }

  /** Frees the key of a client's packets from a flow that has ended. Returns false if it is in use. */
  vacate(key: FlowKey, tcpFlags: number): boolean {
    const writer = this.#writer;
    this.#replies.setReplyTo(key);
    const slot = writer.find(this.#replies, true);
    if (slot === NO_CONNECTION) return true;
    const status = writer.status(slot);
    if (!isMapped(status)) {
      // A current or recent flow between tasks has only its record to keep its port.
      return (status & (IS_FROM_HOST | IS_ROUTED)) !== 0 || writer.table.records.isTranslated(slot);
    }
    if (writer.table.side === CLIENT_SIDE || !this.#mayTakeOver(slot, tcpFlags)) return false;
    writer.unmap(slot, (status & IS_GONE) === 0 ? 'replaced' : 'server-gone');
    return true;
  }

  /**
   * Assigns another source port to a UDP flow or an unanswered SYN. Used when the backend already
   * has a flow with the current port.
   *
   * @param key - Key of the client's packets after NAT.
   * @returns the slot, or {@link OPEN_NO_PORT}
   */
  changePort(key: FlowKey): number {
    const writer = this.#writer;
    const slot = writer.find(key, false);
    const isMappedNow = slot !== NO_CONNECTION && isMapped(writer.status(slot));
    // Further datagrams may have left before the first one returned.
    if (!isMappedNow) return this.#changedFlow(key);
    if (writer.table.side !== CLIENT_SIDE) return OPEN_NO_PORT;
    writer.leaveFastPath(slot);
    const status = writer.status(slot);
    const mayChange = (status & HAS_NAT) !== 0 && (status & (IS_TCP | IS_TRYING)) !== IS_TCP;
    for (let attempt = 1; mayChange && attempt <= PORT_TRIES; attempt++) {
      const other = this.#findOtherPort(key, attempt);
      if (other !== NO_CONNECTION && isMapped(writer.status(other))) continue;
      if (other !== NO_CONNECTION) writer.remove(other, 'replaced');
      writer.table.move(slot, this.#key);
      return slot;
    }
    return OPEN_NO_PORT;
  }

  /** Returns the flow that has just given up its client's port, or {@link OPEN_NO_PORT}. */
  #changedFlow(key: FlowKey): number {
    const { records } = this.#writer.table;
    for (let attempt = 1; attempt <= PORT_TRIES; attempt++) {
      const slot = this.#findOtherPort(key, attempt);
      if (slot === NO_CONNECTION) break;
      const hasNat = (this.#writer.status(slot) & HAS_NAT) !== 0;
      if (hasNat && records.get(slot, CLIENT_PORT) === key.ports >>> 16) return slot;
    }
    return OPEN_NO_PORT;
  }

  /**
   * Looks up `key` with another port of the client, and leaves that key in `#key`. The ports differ
   * per node, so that two nodes do not meet again.
   */
  #findOtherPort(key: FlowKey, attempt: number): number {
    const port = portAfter(this.#writer.table.hash(key) & 0xffff, attempt);
    this.#key.copy(key);
    this.#key.ports = packPorts(port, key.ports & 0xffff);
    return this.#writer.find(this.#key, false);
  }

  /** Translates a client's packets to `#key`, with another source port if that one is in use. */
  #map(client: FlowKey, tcpFlags: number): number {
    const { table } = this.#writer;
    const key = this.#key;
    // An ICMP echo identifier is never rewritten, so a ping gets one try.
    const tries = isPing(firstStatus(protocolOf(key.owner), tcpFlags)) ? 1 : PORT_TRIES;
    for (let attempt = 1; !this.vacate(key, tcpFlags); attempt++) {
      if (attempt === tries) return OPEN_NO_PORT;
      key.ports = packPorts(portAfter(hashOf(client) >>> 1, attempt), key.ports & 0xffff);
    }
    const slot = this.#writer.forMapping(key, client, tcpFlags);
    if (slot === NO_CONNECTION) return OPEN_NO_ROOM;
    table.records.setOriginal(slot, client);
    table.records.set(slot, MADE, table.nowTicks);
    restartClaim(table, slot);
    table.setStatus(slot, withNat(this.#writer.status(slot), key, client));
    return slot;
  }

  /**
   * Checks whether a new flow may replace the mapping that has the same 5-tuple.
   *
   * A flow that has lost its backend is always replaceable. A NAT flow is also replaceable while
   * closing. A flow that entered through another node is replaceable, unless it claims its ports.
   * A SYN never replaces it: the task's kernel may still hold that connection, at least in TIME-WAIT.
   */
  #mayTakeOver(slot: number, tcpFlags: number): boolean {
    const status = this.#writer.status(slot);
    if ((status & HAS_NAT) !== 0) return (status & IS_GONE) !== 0 || isClosing(status);
    if (opensConnection(tcpFlags)) return false;
    return !isClaimed(this.#writer.table, slot) && !this.#packet.isForeignTo(slot);
  }
}

/** Returns the status of a record whose NAT turns packets with `original` into packets with `key`. */
export function withNat(status: number, key: FlowKey, original: FlowKey): number {
  const from = scopeOf(original.owner);
  return (
    (status & ~(HAS_VIP | IS_HAIRPIN | IS_FROM_HOST | IS_ROUTED)) |
    HAS_NAT |
    (key.destination.equals(original.destination) ? 0 : HAS_VIP) |
    (key.source.equals(original.source) ? 0 : IS_HAIRPIN) |
    (from === HOST_SCOPE ? IS_FROM_HOST : from === scopeOf(key.owner) ? 0 : IS_ROUTED)
  );
}

/** Returns the next source port to try. `attempt` counts from 1, and `start` is non-negative. */
function portAfter(start: number, attempt: number): number {
  return FIRST_PORT + ((start + attempt * PORT_STEP) % PORT_COUNT);
}

function hashOf({ owner, source, destination, ports }: FlowKey): number {
  return pickHash(source, destination, ((ports >>> 16) << 16) | protocolOf(owner));
}
