import {
  isEchoRequest,
  Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../core/net/packet.ts';
import {
  BackendAttempts,
  backendAfter,
  decidesAttempt,
  hasChangedSince,
  hasDrainingBackend,
  hasUnasked,
  hasUntried,
} from './backend-attempts.ts';
import {
  Balancer,
  type BalancerDeps,
  OPEN_NO_BACKEND,
  OPEN_NO_ROOM,
  OPEN_OVERTAKEN,
} from './balancer.ts';
import { type ClientSegment, wasOpenedBy } from './client-segment.ts';
import { ATTEMPT, CLIENT_PORT } from './connections/connection-records.ts';
import {
  awaitsAck,
  BACKEND_PENDING,
  HAS_NAT,
  IS_DOUBTED,
  IS_GONE,
  IS_HELD,
  IS_REJECTED,
  IS_SEARCHING,
  IS_SLOW,
  IS_TRYING,
  isClosing,
  isHalfOpen,
  isLive,
  isMapped,
  isOpen,
  LAG_TICKS_MAX,
  mayOpenFlow,
  NEW,
  opensConnection,
  REPEAT_TICKS_MAX,
  SERVER_FIN,
  STALE_TICKS,
  STATE_MASK,
} from './connections/connection-status.ts';
import {
  BEFORE_NAT,
  CLIENT_SIDE,
  type ConnectionTable,
  NO_CONNECTION,
} from './connections/connection-table.ts';
import type { ConnectionTracker } from './connections/connection-tracker.ts';
import type { ConnectionWriter } from './connections/connection-writer.ts';
import type { FlowEnd } from './connections/flow-event.ts';
import { FlowKey, packOwner, packPorts, pingPorts } from './connections/flow-key.ts';
import { ticksBetween } from './connections/ticks.ts';
import { ACTION_FORWARD, ACTION_NONE, ACTION_RETURN, ACTION_REVERSE, Flow } from './flow.ts';
import type { FragmentTable } from './fragment-table.ts';
import { isIcmpError, QuotedPacket, readQuotedPacket, rewriteIcmpError } from './icmp-error.ts';
import { rewritePacket } from './nat.ts';
import { ReturnFlows } from './return-flows.ts';
import type { BackendTarget, Service, ServiceTable } from './service-table.ts';
import { excludesSegment, noteLaterSyn } from './tcp-claims.ts';
import { renewClaim } from './udp-claims.ts';
import {
  HOST_SCOPE,
  type HostTarget,
  type MeshDrop,
  type Release,
  Verdict,
  VtepOrigin,
} from './verdict.ts';

/** Value returned instead of a retry count when a flow keeps its current backend. */
const KEEP_BACKEND = -1;

export interface PacketPathDeps extends Omit<BalancerDeps, 'writer'> {
  readonly services: ServiceTable;
  readonly tracker: ConnectionTracker;
  readonly fragments: FragmentTable;
}

/**
 * Per-packet logic of the routing mesh. The data plane calls it once per frame or superframe, and
 * executes the {@link Verdict}. It never sends or blocks, and never throws or allocates per packet.
 * Fields hold the current packet until the next one begins. Only the service, connection and
 * fragment tables carry state between packets.
 */
export class PacketPath {
  /** Reason for which the control thread has released the following packets, which are held SYNs. */
  release: Release = 'none';
  /** Flow key of the current packet before NAT. */
  readonly key: FlowKey = new FlowKey();
  /** Copy of the record that the current packet matched, or of its datagram's mapping. */
  readonly flow: Flow = new Flow();
  /** Key of the replies to the packet that the current ICMP error quotes. */
  readonly quotedKey: FlowKey = new FlowKey();
  readonly attempts: BackendAttempts;
  readonly #services: ServiceTable;
  readonly #tracker: ConnectionTracker;
  readonly #writer: ConnectionWriter;
  readonly #table: ConnectionTable;
  readonly #fragments: FragmentTable;
  readonly #balancer: Balancer;
  readonly #returns: ReturnFlows;
  readonly #currentFlow = new Flow();
  readonly #quoted = new QuotedPacket();
  readonly #repliesKey = new FlowKey();
  #packet: Packet = new Packet();
  #view: DataView = new DataView(new ArrayBuffer(0));
  #scope = 0;
  /** Scope of the destination. It differs from the source's only from the host to an overlay. */
  #reachedScope = 0;
  /** True if the host addressed the packet directly to an endpoint rather than a VIP. */
  #isDirect = false;
  #partialChecksum = false;
  /** True if the packet may be sent to a peer. False if it came from a peer. */
  #mayLeave = false;
  /** Sender of the packet, if the packet came from a peer. */
  #origin: VtepOrigin = new VtepOrigin();
  #verdict: Verdict = new Verdict();

  constructor(deps: PacketPathDeps) {
    const { services, tracker } = deps;
    const { writer } = tracker;
    this.#services = services;
    this.#tracker = tracker;
    this.#writer = writer;
    this.#table = tracker.table;
    this.#fragments = deps.fragments;
    this.#balancer = new Balancer(
      { ...deps, writer },
      {
        isOvertaken: (slot) => this.#isOvertaken(slot),
        isForeignTo: (slot) => excludesSegment(this.#table.records, slot, this.#sequence()),
      },
    );
    this.#returns = new ReturnFlows(tracker);
    this.attempts = new BackendAttempts(services, writer);
  }

  /**
   * Computes the verdict for a packet from a local switch port, and applies NAT.
   *
   * @param packet - Headers parsed from `view`. NAT updates both the bytes and this object.
   * @param scope - VNI of the task's network, or HOST_SCOPE for the host interface.
   * @param partialChecksum - True if the frame carries `VIRTIO_NET_HDR_F_NEEDS_CSUM`.
   * @param nowMs - Time on the `TableClock`.
   * @param verdict - Output; all fields are overwritten.
   */
  fromLocal(
    packet: Packet,
    view: DataView,
    scope: number,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#begin(packet, view, partialChecksum, nowMs, verdict);
    this.#reachedScope = scope;
    this.#isDirect = false;
    this.#decideLocal(scope);
  }

  /**
   * Applies load balancing and NAT to a packet from the host to an overlay address, like
   * {@link PacketPath.fromLocal}. Creates a flow between the host interface and the network, whether the
   * destination is a VIP or an endpoint. Replies reach the host through that flow. Packets without
   * such a flow cannot reach the host.
   */
  fromHost(
    packet: Packet,
    view: DataView,
    target: HostTarget,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#begin(packet, view, partialChecksum, nowMs, verdict);
    this.#reachedScope = target.scope;
    this.#isDirect = target.isEndpoint;
    this.#decideLocal(HOST_SCOPE);
  }

  #decideLocal(scope: number): void {
    const packet = this.#packet;
    if (packet.family === 0) return;
    this.#mayLeave = true;
    this.#setKey(scope);
    if (this.release !== 'none' && this.#settleReleased()) return;
    const isFollowed = this.#follow();
    if (!isFollowed) {
      const service = this.#targetService();
      if (service !== undefined) this.#handleVip(service);
      else if (this.#isDirect) this.#handleEndpoint();
      else this.#avoidNatFlow();
    }
    if (packet.isFragment) this.#rememberFragment();
  }

  /**
   * Gives a task's direct flow another source port if an open NAT flow would take its replies. A
   * client may use one port for a VIP and for the backend's own address.
   */
  #avoidNatFlow(): void {
    if ((this.flow.status & HAS_NAT) === 0 || !mayOpenFlow(this.#packet)) return;
    const { tcpFlags } = this.#packet;
    const balancer = this.#balancer;
    this.#table.lock();
    // Another thread may have created the flow since this thread's lookup.
    const known = balancer.find(this.key);
    if (known !== NO_CONNECTION) this.#opened(known);
    else if (balancer.vacate(this.key, tcpFlags)) {
      this.flow.read(this.#table.records, this.#writer.find(this.key, true), this.#table.side);
      this.#table.unlock();
    } else this.#opened(balancer.openDirect(this.key, tcpFlags, this.#scope));
  }

  /**
   * Handles a released SYN whose time is over, or whose retransmission has reached a backend.
   * Returns false if the SYN needs a backend.
   */
  #settleReleased(): boolean {
    const flow = this.flow;
    this.#tracker.read(this.key, flow);
    const hasFlow = flow.action === ACTION_FORWARD;
    const isAnswered = hasFlow && (flow.status & IS_TRYING) === 0;
    if (this.release === 'expired' && !isAnswered) {
      this.removeFlow();
      this.#refuse('no-backend');
      return true;
    }
    if (!hasFlow) return false;
    this.#table.lock();
    if (!isAnswered && this.#balancer.find(this.key) === flow.slot)
      this.#writer.mark(flow.slot, IS_HELD, true);
    this.#table.unlock();
    // Like a retransmission, the SYN leaves a backend that is silent or gone.
    if (!isAnswered && this.#nextAttempt() !== KEEP_BACKEND) return false;
    this.#drop('none');
    this.#verdict.followUp = isAnswered ? 'accepted' : 'discard';
    this.#verdict.client.key.copy(this.key);
    return true;
  }

  /**
   * Decides how to handle a packet from a peer, and applies NAT. If the peer routed the packet and
   * no flow matches, records the peer as the return path. Replies must leave through the node where
   * the client entered.
   *
   * @param packet - Headers parsed from `view`. NAT updates both the bytes and this object.
   * @param partialChecksum - True if the transport checksum is partial, as after coalescing.
   * @param nowMs - Time on the `TableClock`.
   * @param verdict - Output. Never `viaVtep`, because packets from the underlay do not return to
   *   it.
   */
  fromVtep(
    packet: Packet,
    view: DataView,
    origin: VtepOrigin,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#begin(packet, view, partialChecksum, nowMs, verdict);
    if (packet.family === 0) return;
    this.#mayLeave = false;
    this.#origin = origin;
    this.#reachedScope = origin.scope;
    this.#isDirect = false;
    this.#setKey(origin.scope);
    const isFollowed = this.#follow();
    if (!isFollowed && origin.routed && !origin.isStray && !packet.isLaterFragment) {
      const fate = this.#returns.record(packet, this.key, this.flow, origin, this.#sequence());
      if (fate === 'table-full') this.#drop(fate);
      // The reset tells a search that this task does not have its connection.
      else if (fate === 'port-taken' && !mayOpenFlow(packet)) this.#refuse('no-flow');
      else verdict.kind = fate;
    }
    if (packet.isFragment) this.#rememberFragment();
  }

  /**
   * Assigns another source port to a SYN or datagram that the backend's node sent back because of
   * a 4-tuple conflict. The packet is that of the last {@link PacketPath.fromVtep} call.
   *
   * @returns false if this node did not send the packet recently, or finds no free port
   */
  changePort(): boolean {
    if (!mayOpenFlow(this.#packet)) return false;
    const flow = this.flow;
    this.#table.lock();
    const slot = this.#balancer.changePort(this.key);
    if (slot >= 0) flow.read(this.#table.records, slot, BEFORE_NAT);
    this.#table.unlock();
    if (slot < 0 || (this.#packet.protocol === PROTO_TCP && !this.#mayResendSyn())) return false;
    rewritePacket(this.#view, this.#packet, flow.rewrite, this.#partialChecksum);
    return true;
  }

  /**
   * Lets only a young SYN try further ports, so that it cannot circle between two nodes. The first
   * change is exempt: after a pause, the client's next retransmission can be a minute away.
   */
  #mayResendSyn(): boolean {
    const { slot, status, made } = this.flow;
    const hasOwnPort = this.#packet.sourcePort === this.#table.records.get(slot, CLIENT_PORT);
    if (hasOwnPort && (status & IS_TRYING) !== 0) return true;
    return ticksBetween(made, this.#table.nowTicks) < this.#tracker.synRetryTicks;
  }

  /** Removes the mapping for packets with `key`, by default the current packet's. Takes the lock. */
  removeFlow(end: FlowEnd = 'replaced', key: FlowKey = this.key): void {
    this.#lockAndRemoveFlow(end, key);
    this.#table.unlock();
  }

  /**
   * Checks whether the fast path may repeat the verdict for the current packet: for the following
   * packets of that side, and after a SYN for the handshake. The answer holds until the record loses
   * its entries. Needs the lock, because another thread may have changed the record.
   */
  isSettled(): boolean {
    const { slot } = this.#tracker;
    const current = this.#currentFlow;
    current.read(this.#table.records, this.#writer.find(this.key, true), this.#table.side);
    const { status } = current;
    if (slot === NO_CONNECTION || current.slot !== slot || !isLive(status)) return false;
    if ((status & (IS_GONE | BACKEND_PENDING)) !== 0 || !current.hasSameEffect(this.flow))
      return false;
    if (isMapped(status) && this.#verdict.kind === 'pass') {
      if (this.#mayLeave || current.side !== CLIENT_SIDE || !current.leadsTo(this.#origin))
        return false;
    }
    const state = status & STATE_MASK;
    if ((this.#packet.tcpFlags & TCP_SYN) === 0) {
      // Only one direction of a connection between tasks may pass this node.
      return isOpen(status) || (state === NEW && !isMapped(status));
    }
    const isTrying = (status & (IS_TRYING | IS_DOUBTED)) === IS_TRYING;
    return isTrying && opensConnection(this.#packet.tcpFlags);
  }

  #begin(
    packet: Packet,
    view: DataView,
    partialChecksum: boolean,
    nowMs: number,
    verdict: Verdict,
  ): void {
    this.#packet = packet;
    this.#view = view;
    this.#partialChecksum = partialChecksum;
    this.#tracker.begin(nowMs);
    this.#verdict = verdict;
    verdict.kind = 'pass';
    verdict.dropReason = 'none';
    verdict.outScope = 0;
    verdict.vtep.set(0, 0, 0, 0);
    verdict.vtepPort = 0;
    verdict.changed = false;
    verdict.followUp = 'none';
  }

  #setKey(scope: number): void {
    const packet = this.#packet;
    const { family, protocol, sourceStart, destinationStart, sourcePort, destinationPort } = packet;
    const key = this.key;
    this.#scope = scope;
    key.owner = packOwner(scope, protocol);
    key.source.read(this.#view, sourceStart, family);
    key.destination.read(this.#view, destinationStart, family);
    key.ports = packet.isIcmp
      ? pingPorts(sourcePort, isEchoRequest(packet))
      : packPorts(sourcePort, destinationPort);
  }

  /** Applies the mapping of the packet's connection or datagram. Returns false without one. */
  #follow(): boolean {
    if (this.#packet.isLaterFragment) return this.#followFragment();
    if (isIcmpError(this.#packet)) return this.#followIcmpError();
    const flow = this.flow;
    this.#tracker.read(this.key, flow);
    if (flow.action === ACTION_NONE) return this.#dropAbandonedAnswer();
    if (flow.action === ACTION_FORWARD) {
      if (this.#isLateSyn()) this.#drop('stale-syn');
      else this.#followForward();
    } else {
      if (flow.action === ACTION_REVERSE) this.#observeBackend();
      else if (this.#mayLeave) this.#tracker.follow(this.key, flow, this.#packet);
      this.#applyFlow();
    }
    return true;
  }

  /**
   * Checks whether the packet is a copy of the SYN of a connection that has run and ended. After a
   * pause, the fast path can finish a connection while the copies still wait. The client would
   * contradict the second SYN-ACK, and so start a search that displaces other connections.
   */
  #isLateSyn(): boolean {
    const { status, slot } = this.flow;
    const { tcpFlags } = this.#packet;
    if (!opensConnection(tcpFlags) || !isClosing(status) || isHalfOpen(status)) return false;
    // No copy waits longer, and a simple client may use one sequence number for all connections.
    if (this.#writer.closedTicks(slot) >= LAG_TICKS_MAX) return false;
    return wasOpenedBy(this.#table.records, slot, this.#sequence());
  }

  /**
   * Drops a backend's late SYN-ACK for a VIP flow that has moved to another backend, if the client
   * uses the same port for a direct flow to the first backend. The client would answer with a reset,
   * and that reset would end the direct flow.
   *
   * @returns false for all other packets
   */
  #dropAbandonedAnswer(): boolean {
    if ((this.#packet.tcpFlags & (TCP_SYN | TCP_ACK)) !== (TCP_SYN | TCP_ACK)) return false;
    const client = this.#repliesKey;
    const direct = this.#currentFlow;
    client.setReplyTo(this.key);
    this.#table.read(client, direct);
    if (direct.action !== ACTION_FORWARD || !this.#table.records.isBetweenTasks(direct.slot))
      return false;
    this.#drop('no-flow');
    return true;
  }

  /** Updates a NAT flow for a packet of its backend. A hidden reset leaves the flow to the next try. */
  #observeBackend(): void {
    const packet = this.#packet;
    const verdict = this.#verdict;
    if (decidesAttempt(this.flow.status, packet.tcpFlags)) {
      verdict.followUp = this.attempts.evaluate(this.key, this.#view, packet, verdict.client);
    }
    const isHidden = verdict.followUp !== 'none' && verdict.followUp !== 'accepted';
    if (isHidden) this.#tracker.skip(this.flow, packet.length);
    else this.#tracker.follow(this.key, this.flow, packet);
  }

  #followForward(): void {
    const flow = this.flow;
    const { status } = flow;
    const isGone = (status & IS_GONE) !== 0;
    const isLost = isGone && (status & IS_SEARCHING) !== 0;
    if ((isLost || this.#hasOtherHandshake()) && this.#guessAgain()) return;
    if ((status & IS_REJECTED) !== 0 && this.#followRefused()) return;
    const attempt = this.#nextAttempt();
    // A ping never gets a backend, even if a VIP has taken over the address of its endpoint.
    const needsBackend = attempt !== KEEP_BACKEND && !this.#packet.isIcmp;
    const service = needsBackend ? this.#targetService() : undefined;
    if (service !== undefined) {
      const held = (status & IS_TRYING) === 0 ? 0 : status & IS_HELD;
      this.#openFlow(service, attempt, attempt === 0 ? held : held | IS_SLOW);
    } else if (attempt === 0 && this.#isDirect) {
      this.#openDirect();
    } else if (attempt === 0 && this.#table.records.isBetweenTasks(flow.slot)) {
      this.removeFlow();
      this.#tracker.read(this.key, flow);
      this.#avoidNatFlow();
    } else if (isGone) {
      this.#endGoneFlow();
      this.#refuse('backend-gone');
    } else {
      if (this.#packet.protocol === PROTO_UDP) renewClaim(this.#table, flow.slot);
      const following = this.#tracker.follow(this.key, flow, this.#packet);
      if (following !== 'duplicate' && opensConnection(this.#packet.tcpFlags)) this.#noteSyn();
      this.#applyFlow();
    }
  }

  /**
   * Ends the flow of a removed backend. A connection keeps its mapping, because the segments that
   * follow would start a search, which can displace other connections with these ports.
   */
  #endGoneFlow(): void {
    const { slot } = this.flow;
    if (!isMidStream(this.#packet.tcpFlags) || this.#targetService() === undefined) {
      this.removeFlow('server-gone');
      return;
    }
    this.#table.lock();
    if (this.#balancer.find(this.key) === slot) {
      // After its reset, the client needs no probe, as after the backend's FIN.
      this.#writer.mark(slot, SERVER_FIN, true);
      this.#writer.orphan(slot, 'server-gone', false);
    }
    this.#table.unlock();
  }

  /** Notes a SYN that keeps its flow. A backend that has accepted the SYN may refuse it this time. */
  #noteSyn(): void {
    const { slot, status } = this.flow;
    const { records } = this.#table;
    noteLaterSyn(records, slot, this.#sequence());
    if (!awaitsAck(status)) return;
    const { segment } = this.#verdict.client;
    segment.read(this.#view, this.#packet);
    this.#table.lock();
    if (this.#balancer.find(this.key) === slot) {
      this.#writer.leaveFastPath(slot);
      segment.saveRepeated(records, slot);
    }
    this.#table.unlock();
  }

  /**
   * Checks whether the client of a half-open flow acknowledges no SYN-ACK of the flow's backend. The
   * copies of a SYN can reach two holders of a floating address, and so open two connections.
   */
  #hasOtherHandshake(): boolean {
    const { status } = this.flow;
    const { tcpFlags } = this.#packet;
    if (this.#scope !== HOST_SCOPE || !isHalfOpen(status) || !isMidStream(tcpFlags)) return false;
    if ((status & IS_TRYING) !== 0) return true;
    return !this.#savedSegment().isCoveredBy(this.#acknowledged());
  }

  #savedSegment(): ClientSegment {
    const { segment } = this.#verdict.client;
    segment.load(this.#table.records, this.flow.slot);
    return segment;
  }

  #sequence(): number {
    const { protocol, l4Start } = this.#packet;
    return protocol === PROTO_TCP ? this.#view.getInt32(l4Start + 4) : 0;
  }

  #acknowledged(): number {
    return this.#view.getInt32(this.#packet.l4Start + 8);
  }

  /**
   * Starts a search for the packet's connection, which the flow's backend does not have, or has left
   * without an answer. Returns false if the packet cannot start a search.
   */
  #guessAgain(): boolean {
    const service = this.#targetService();
    if (service === undefined || !isMidStream(this.#packet.tcpFlags)) return false;
    this.#openFlow(service, 0, 0);
    return true;
  }

  /**
   * Moves a flow whose backend has refused it to the next backend. Returns false if the packet is
   * no repetition of the refused segment.
   */
  #followRefused(): boolean {
    const { slot, status, attempt } = this.flow;
    const { tcpFlags } = this.#packet;
    const service = this.#targetService();
    const isTrying = (status & IS_TRYING) !== 0;
    const isAborted = !isTrying && (status & IS_SEARCHING) === 0;
    if (service === undefined || isAborted) return false;
    if (opensConnection(tcpFlags)) {
      if (isTrying) this.#retry(service);
      else this.#openFlow(service, 0, 0);
      return true;
    }
    if (isTrying || !isMidStream(tcpFlags)) return false;
    // Another thread can see the refusal before this thread has sent its keepalive.
    if (this.#savedSegment().isOfKeepalive(this.#acknowledged())) return false;
    const asked = hasChangedSince(service, this.#table.records, slot) ? 0 : attempt + 1;
    // Without a reset, each retransmission would displace the connections that have these ports.
    const next = hasUnasked(service, asked) ? backendAfter(service, this.flow) : undefined;
    this.#guess(service, next, asked);
    return true;
  }

  /** Passes a refused SYN to the next backend, unless all have refused the SYN. */
  #retry(service: Service): void {
    const { slot, status, attempt } = this.flow;
    const marks = status & (IS_HELD | IS_SLOW);
    if (hasChangedSince(service, this.#table.records, slot)) {
      this.#openFlow(service, 0, marks);
    } else if (hasUntried(service, attempt + 1, this.#packet.destinationPort)) {
      this.#openFlow(service, attempt + 1, marks);
    } else if ((marks & IS_SLOW) !== 0) {
      // A backend that was only slow has not refused, so a second round begins.
      this.#openFlow(service, 0, marks & IS_HELD);
    } else {
      this.removeFlow();
      this.#holdOrRefuse(service, marks, true);
    }
  }

  /** Returns the destination's service. For the host, its own VIPs precede the network's. */
  #targetService(): Service | undefined {
    const { destination } = this.key;
    const own = this.#services.find(this.#scope, destination);
    if (own !== undefined || this.#reachedScope === this.#scope) return own;
    return this.#services.find(this.#reachedScope, destination);
  }

  /** Returns the number of backends tried if the flow needs a new one, else KEEP_BACKEND. */
  #nextAttempt(): number {
    const { status, slot, made, attempt } = this.flow;
    const isGone = (status & IS_GONE) !== 0;
    if (this.#packet.protocol !== PROTO_TCP) return isGone ? 0 : KEEP_BACKEND;
    if (!opensConnection(this.#packet.tcpFlags)) return KEEP_BACKEND;
    if (isGone || isClosing(status) || this.#table.idleTicks(slot) >= STALE_TICKS) return 0;
    if ((status & IS_TRYING) === 0) return this.#hasLostAnswerer() ? 0 : KEEP_BACKEND;
    const waited = ticksBetween(made, this.#table.nowTicks);
    if (waited < this.#tracker.synRetryTicks) return KEEP_BACKEND;
    // A client that has backed off starts a new count, which lets the sweep repeat its SYN again.
    return this.#table.idleTicks(slot) > REPEAT_TICKS_MAX ? 1 : (attempt + 1) & 0xff;
  }

  /**
   * Checks whether a repeated SYN must leave the backend whose SYN-ACK was lost. That backend drains,
   * perhaps because its node has failed. A recent SYN-ACK may still reach the client.
   */
  #hasLostAnswerer(): boolean {
    const { status, slot } = this.flow;
    if (!awaitsAck(status) || this.#table.idleTicks(slot) < this.#tracker.synRetryTicks)
      return false;
    const service = this.#targetService();
    if (service === undefined || !hasDrainingBackend(service, this.flow)) return false;
    return service.choices(this.#packet.destinationPort) > 0;
  }

  /** Handles a packet that is addressed to a VIP and matches no existing flow. */
  #handleVip(service: Service): void {
    const { protocol, isIcmp, isLaterFragment } = this.#packet;
    if (isIcmp) {
      // Each fragment of a ping gets its own reply fragment.
      if (isLaterFragment || isEchoRequest(this.#packet)) this.#verdict.kind = 'echo';
      else this.#drop(isIcmpError(this.#packet) ? 'no-flow' : 'unsupported-protocol');
    } else if (protocol !== PROTO_TCP && protocol !== PROTO_UDP) {
      this.#drop('unsupported-protocol');
    } else if (isLaterFragment) {
      this.#drop('fragment-without-first');
    } else {
      this.#openFlow(service, 0, this.release === 'try' ? IS_HELD : 0);
    }
  }

  /** Handles a packet from the host directly to an endpoint that matches no flow. */
  #handleEndpoint(): void {
    const { protocol, isLaterFragment } = this.#packet;
    if (isLaterFragment) this.#drop('fragment-without-first');
    else if (isIcmpError(this.#packet)) this.#drop('no-flow');
    else if (protocol === PROTO_TCP || protocol === PROTO_UDP || isEchoRequest(this.#packet)) {
      this.#openDirect();
    } else this.#drop('unsupported-protocol');
  }

  /**
   * Picks a backend and creates the packet's flow, replacing any existing flow.
   *
   * @param marks - Flags that a TCP flow keeps from its earlier attempts.
   */
  #openFlow(service: Service, attempt: number, marks: number): void {
    this.#table.lock();
    const { tcpFlags } = this.#packet;
    const slot = this.#balancer.open(this.key, tcpFlags, service, attempt);
    if (slot === OPEN_OVERTAKEN) {
      this.#joinCurrent(marks);
      return;
    }
    if (slot !== OPEN_NO_BACKEND) {
      this.#startAttempt(slot, marks);
      this.#opened(slot);
      return;
    }
    this.#table.unlock();
    // The connection of a mid-stream segment may be on a draining backend.
    if (isMidStream(tcpFlags)) this.#guess(service, backendAfter(service), 0);
    else this.#holdOrRefuse(service, marks, false);
  }

  /**
   * Checks whether another thread has created, replaced or confirmed the packet's flow since this
   * thread's lookup. Leaves the record in `#currentFlow`. Needs the lock.
   */
  #isOvertaken(slot: number): boolean {
    const seen = this.flow;
    const current = this.#currentFlow;
    current.read(this.#table.records, slot, BEFORE_NAT);
    if (isClosing(current.status)) return false;
    if (seen.action !== ACTION_FORWARD || isClosing(seen.status)) return true;
    if (((seen.status ^ current.status) & IS_TRYING) !== 0) return true;
    if ((seen.status & ~current.status & IS_REJECTED) !== 0) return true;
    return (
      current.made !== seen.made || current.attempt !== seen.attempt || !current.hasSameEffect(seen)
    );
  }

  /** Lets the packet follow `#currentFlow`, and releases the lock. */
  #joinCurrent(marks: number): void {
    const { slot, status } = this.#currentFlow;
    // The backend's answer must still release the other held SYNs.
    if ((status & IS_TRYING) !== 0 && (marks & IS_HELD) !== 0)
      this.#writer.mark(slot, IS_HELD, true);
    this.#opened(slot);
  }

  /** Creates the flow of a mid-stream segment to a given backend, replacing any existing flow. */
  #guess(service: Service, target: BackendTarget | undefined, attempt: number): void {
    this.#lockAndRemoveFlow();
    const { tcpFlags } = this.#packet;
    const slot =
      target === undefined
        ? OPEN_NO_BACKEND
        : this.#balancer.openTo(this.key, tcpFlags, service, target);
    if (slot >= 0) this.#table.records.set(slot, ATTEMPT, attempt);
    this.#startAttempt(slot, 0);
    this.#opened(slot);
  }

  /**
   * Saves what another backend needs if this backend refuses a new TCP flow, and makes sure that this
   * backend answers. Needs the lock.
   */
  #startAttempt(slot: number, kept: number): void {
    const packet = this.#packet;
    if (slot < 0 || packet.protocol !== PROTO_TCP) return;
    const { key, segment } = this.#verdict.client;
    segment.read(this.#view, packet);
    segment.save(this.#table.records, slot);
    if (isBareAck(packet)) {
      this.#verdict.followUp = 'confirm';
      key.copy(this.key);
    }
    const marks = kept | (isMidStream(packet.tcpFlags) ? IS_SEARCHING : 0);
    if (marks !== 0) this.#writer.mark(slot, marks, true);
  }

  /** Handles a packet that no backend can take. A SYN or datagram may wait for a backend. */
  #holdOrRefuse(service: Service, marks: number, isRefused: boolean): void {
    const packet = this.#packet;
    const isTcp = packet.protocol === PROTO_TCP;
    if (service.holdMs === 0 || !this.#mayLeave || (isTcp && !opensConnection(packet.tcpFlags))) {
      this.#refuse('no-backend');
      return;
    }
    this.#drop('no-backend');
    this.#verdict.followUp = (marks & IS_HELD) === 0 ? 'hold' : 'hold-again';
    const { client } = this.#verdict;
    client.key.copy(this.key);
    if (isTcp) client.segment.read(this.#view, packet);
    client.serviceId = service.serviceId;
    client.holdMs = service.holdMs;
    client.isRefused = isRefused;
  }

  /** Creates a flow from the host to the destination endpoint, replacing any existing flow. */
  #openDirect(): void {
    this.#lockAndRemoveFlow();
    const { tcpFlags } = this.#packet;
    this.#opened(this.#balancer.openDirect(this.key, tcpFlags, this.#reachedScope));
  }

  /** Takes the lock and removes a flow's mapping. The caller must release the lock. */
  #lockAndRemoveFlow(end: FlowEnd = 'replaced', key: FlowKey = this.key): void {
    const table = this.#table;
    table.lock();
    this.#currentFlow.read(table.records, this.#writer.find(key, true), table.side);
    const { action, slot } = this.#currentFlow;
    if (action !== ACTION_NONE) this.#writer.unmap(slot, end);
  }

  /** Releases the lock and applies the new flow. A negative `slot` is a code for a rejection. */
  #opened(slot: number): void {
    if (slot >= 0) this.flow.read(this.#table.records, slot, BEFORE_NAT);
    this.#table.unlock();
    if (slot >= 0) {
      this.#tracker.follow(this.key, this.flow, this.#packet);
      this.#applyFlow();
    } else if (slot === OPEN_NO_ROOM) this.#drop('table-full');
    else this.#refuse(slot === OPEN_NO_BACKEND ? 'no-backend' : 'no-port');
  }

  #followFragment(): boolean {
    this.#fragments.read(this.#packet, this.key, this.flow);
    if (this.flow.action === ACTION_NONE) return false;
    this.#applyFlow();
    return true;
  }

  /** Treats an ICMP error like a reply in the flow of the packet that it quotes. */
  #followIcmpError(): boolean {
    const quoted = this.#quoted;
    const flow = this.flow;
    flow.read(this.#table.records, NO_CONNECTION, CLIENT_SIDE);
    if (!readQuotedPacket(this.#view, this.#packet, quoted)) return false;
    const { protocol, source, destination, sourcePort, destinationPort } = quoted;
    const isPingQuoted = protocol === this.#packet.protocol;
    const ports = isPingQuoted
      ? pingPorts(sourcePort, false)
      : packPorts(destinationPort, sourcePort);
    this.quotedKey.set(packOwner(this.#scope, protocol), destination, source, ports);
    this.#table.read(this.quotedKey, flow);
    if (flow.action === ACTION_NONE) return false;
    if (flow.action === ACTION_RETURN) {
      this.#applyFlow();
      return true;
    }
    rewriteIcmpError(this.#view, this.#packet, quoted, flow.rewrite);
    this.#setForward(flow.outScope);
    return true;
  }

  /** Performs the flow's NAT, or directs a reply to the VTEP where the client entered. */
  #applyFlow(): void {
    const flow = this.flow;
    if (flow.action !== ACTION_RETURN) {
      rewritePacket(this.#view, this.#packet, flow.rewrite, this.#partialChecksum);
      this.#setForward(flow.outScope);
    } else if (this.#mayLeave) {
      this.#verdict.kind = 'viaVtep';
      this.#verdict.outScope = this.#scope;
      this.#verdict.vtep.copy(flow.vtep);
      this.#verdict.vtepPort = flow.vtepPort;
    }
  }

  /** Saves the forwarding decision of a first IP fragment for the datagram's later fragments. */
  #rememberFragment(): void {
    if (this.#packet.isLaterFragment) return;
    this.#fragments.remember(this.#packet, this.key, this.flow.rewrite, this.#verdict);
  }

  #setForward(outScope: number): void {
    this.#verdict.kind = 'forward';
    this.#verdict.outScope = outScope;
    this.#verdict.changed = true;
  }

  /** Drops the packet. A TCP segment gets a reset in reply, unless it is a reset itself. */
  #refuse(reason: MeshDrop): void {
    const { protocol, tcpFlags } = this.#packet;
    this.#drop(reason);
    if (protocol === PROTO_TCP && (tcpFlags & TCP_RST) === 0) this.#verdict.kind = 'reset';
  }

  #drop(reason: MeshDrop): void {
    this.#verdict.kind = 'drop';
    this.#verdict.dropReason = reason;
  }
}

/** Checks whether a segment only acknowledges, so that its receiver stays silent. */
function isBareAck({ tcpFlags, ipTotalBytes, ipHeaderBytes, l4HeaderBytes }: Packet): boolean {
  const isEmpty = ipTotalBytes === ipHeaderBytes + l4HeaderBytes;
  return isEmpty && (tcpFlags & (TCP_ACK | TCP_RST | TCP_SYN | TCP_FIN)) === TCP_ACK;
}

/** Checks whether a segment claims an existing connection, and does not abort it. */
function isMidStream(tcpFlags: number): boolean {
  return (tcpFlags & (TCP_ACK | TCP_RST)) === TCP_ACK;
}
