import { GATEWAY_MAC_WORDS } from '../core/net/address.ts';
import { AddressWords } from '../core/net/address-words.ts';
import {
  ETHERTYPE_ARP,
  hasMacAt,
  isEchoRequest,
  Packet,
  type ParseFault,
  PROTO_UDP,
  parseFrame,
  writeMacWords,
} from '../core/net/packet.ts';
import { opensConnection } from '../routing-mesh/connections/connection-status.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import { writeEchoReply, writeTcpReset } from '../routing-mesh/replies.ts';
import {
  TOO_BIG_FRAME_BYTES_MAX,
  writePortUnreachable,
  writeTooBig,
} from '../routing-mesh/too-big.ts';
import {
  HOST_SCOPE,
  HostTarget,
  type MeshDrop,
  Verdict,
  VtepOrigin,
} from '../routing-mesh/verdict.ts';
import type { Endpoint, Network } from '../vxlan/fdb.ts';
import { isNeighborDiscovery } from '../vxlan/nd.ts';
import { dropIndex } from './counters.ts';
import { Decision } from './decision.ts';
import { HostNetworks, isDnsQuery, isDnsResponse } from './host-networks.ts';
import { Neighbors } from './neighbors.ts';
import type { Peer, Peers } from './peers.ts';
import type { Port } from './port.ts';
import { SynLimits } from './syn-limits.ts';

/** Bit of a MAC's first octet for broadcast and multicast (IEEE 802-2014 section 8.2.2). */
const GROUP_BIT = 1;

const FAULT_DROPS: Readonly<Record<Exclude<ParseFault, 'none'>, number>> = {
  runt: dropIndex('runt'),
  'bad-ipv4': dropIndex('bad-ipv4'),
  'bad-ipv6': dropIndex('bad-ipv6'),
  'bad-l4': dropIndex('bad-l4'),
};
const MULTICAST = dropIndex('multicast');
const UNSUPPORTED_ETHERTYPE = dropIndex('unsupported-ethertype');
const SPOOFED = dropIndex('spoofed');
const SPOOFED_VTEP = dropIndex('spoofed-vtep');
const UNKNOWN_DESTINATION = dropIndex('unknown-destination');
const NO_ROUTE = dropIndex('no-route');
const NO_BACKEND = dropIndex('no-backend');
const NO_FLOW = dropIndex('no-flow');
const NOT_LOCAL = dropIndex('not-local');
const UNKNOWN_VTEP = dropIndex('unknown-vtep');
const TOO_BIG = dropIndex('too-big');
const QUERY_LIMITED = dropIndex('query-limited');
const SYN_LIMITED = dropIndex('syn-limited');
const STALE_SYN = dropIndex('stale-syn');
const MESH_DROPS: Readonly<Record<MeshDrop, number>> = {
  none: NO_BACKEND,
  'no-backend': NO_BACKEND,
  'backend-gone': dropIndex('backend-gone'),
  'fragment-without-first': dropIndex('fragment-without-first'),
  'unsupported-protocol': dropIndex('unsupported-protocol'),
  'no-flow': NO_FLOW,
  'no-port': dropIndex('no-port'),
  'stale-syn': STALE_SYN,
  'table-full': dropIndex('table-full'),
};

/** Maximum size of a reply frame that {@link Switch} generates. */
export const ANSWER_BYTES_MAX: number = TOO_BIG_FRAME_BYTES_MAX;

/** Observer of the decisions for IP packets, except those to the gateway. See `FlowHook`. */
export interface SwitchHook {
  check(sender: Port | undefined): void;
}

/** Handler of a verdict's follow-up. See `ThreadRetries`. */
export interface SwitchRetries {
  follow(sender: Port | undefined, nowMs: number): void;
}

/** Decider about frames to a group MAC, and source of their receivers. See `ThreadMulticast`. */
export interface SwitchMulticast {
  readonly members: number;
  fromPort(port: Port, nowMs: number): Decision;
  fromVtep(network: Network<Port, Peer>): Decision;
  admit(datagrams: number, nowMs: number): boolean;
  member(index: number): Port | undefined;
}

export interface SwitchDeps {
  readonly view: DataView;
  readonly mesh: Mesh;
  readonly peers: Peers;
  /** Arena offset of ANSWER_BYTES_MAX for generated replies. Needs 16 bytes of headroom. */
  readonly scratch: number;
}

/**
 * Forwarding logic for all frames: switching, routing and load balancing. The switch rewrites
 * headers in the arena and returns a decision, but performs no I/O.
 */
export class Switch {
  /** Networks by VNI. BOUNDED by the number that the manager assigns to this node. */
  readonly #networks = new Map<number, Network<Port, Peer>>();
  readonly #hostNetworks = new HostNetworks();
  /** Switch port of the host interface, `weft0`. */
  hostInterface: Port | undefined = undefined;
  /** Parsed headers of the current frame. NAT updates them. */
  readonly packet: Packet = new Packet();
  readonly decision: Decision = new Decision();
  /** VTEP that sent the current frame. The caller sets it before {@link Switch.fromVtep}. */
  readonly origin: VtepOrigin = new VtepOrigin();
  /** Result of the routing mesh for the current frame. */
  readonly verdict: Verdict = new Verdict();
  /** VNI of the network that the current frame addresses, or HOST_SCOPE for a published port. */
  reachedScope = 0;
  /** True if the current frame's transport checksum is partial. */
  needsChecksum = false;
  /** Connection tracking and the rules, which can overrule a decision. */
  hook: SwitchHook | undefined = undefined;
  /** Retries and holding, which see a frame after the hook. */
  retries: SwitchRetries | undefined = undefined;
  /** Multicast. Without it, the switch drops all frames to a group MAC. */
  multicast: SwitchMulticast | undefined = undefined;
  /** True while the packet thread is too far behind its queues to complete a handshake. */
  dropsSyns = false;
  /** True while the clients of the host's queued SYNs may have repeated them to another node. */
  dropsHostSyns = false;
  readonly #deps: SwitchDeps;
  readonly #neighbors: Neighbors;
  readonly #synLimits: SynLimits;
  readonly #address = new AddressWords();
  readonly #hostTarget = new HostTarget();
  /**
   * Parsed headers of an ICMP error that the switch generated, and a dummy source VTEP. NAT treats
   * the error as if that VTEP had sent it.
   */
  readonly #answer = new Packet();
  readonly #answerOrigin = new VtepOrigin();

  constructor(deps: SwitchDeps) {
    this.#deps = deps;
    this.#neighbors = new Neighbors({ ...deps, networks: this.#networks });
    this.#synLimits = new SynLimits(deps.mesh.tracker.writer);
  }

  get networks(): ReadonlyMap<number, Network<Port, Peer>> {
    return this.#networks;
  }

  /** Returns the switch port of a local task's address, or the host interface for HOST_SCOPE. */
  localPortOf(scope: number, address: AddressWords): Port | undefined {
    return scope === HOST_SCOPE
      ? this.hostInterface
      : this.#networks.get(scope)?.find(address)?.port;
  }

  /** Adds a network, replacing any network with the same VNI. */
  setNetwork(network: Network<Port, Peer>): void {
    this.removeNetwork(network.vni);
    this.#networks.set(network.vni, network);
    this.#hostNetworks.add(network);
  }

  /** Removes a network. Does nothing if the VNI is unknown. */
  removeNetwork(vni: number): void {
    const network = this.#networks.get(vni);
    if (network === undefined) return;
    this.#networks.delete(vni);
    this.#hostNetworks.delete(network);
  }

  /**
   * Decides how to forward a frame that a task or the host sent through `port`.
   *
   * @param needsChecksum - True if the frame's transport checksum is partial (NEEDS_CSUM).
   * @param nowMs - Time on the `TableClock`.
   */
  fromPort(
    port: Port,
    start: number,
    length: number,
    needsChecksum: boolean,
    nowMs: number,
  ): Decision {
    const { packet, decision } = this;
    const { view } = this.#deps;
    decision.begin();
    const fault = parseFrame(view, start, length, packet);
    if (fault !== 'none') return decision.toNowhere(FAULT_DROPS[fault]);
    if (!hasMacAt(view, start + 6, port)) return decision.toNowhere(SPOOFED);
    if (packet.etherType === ETHERTYPE_ARP) {
      return this.#neighbors.arpFromPort(port, packet, nowMs, decision);
    }
    if (isNeighborDiscovery(packet)) {
      return this.#neighbors.ndFromPort(port, packet, nowMs, decision);
    }
    if (isToGroup(view, packet)) {
      return this.multicast?.fromPort(port, nowMs) ?? decision.toNowhere(MULTICAST);
    }
    if (packet.family === 0) return decision.toNowhere(UNSUPPORTED_ETHERTYPE);
    if (opensConnection(packet.tcpFlags)) {
      if (this.dropsSyns || (this.dropsHostSyns && port.scope === HOST_SCOPE))
        return decision.toNowhere(STALE_SYN);
      if (!this.#admitsSyn(port, nowMs)) return decision.toNowhere(SYN_LIMITED);
    }
    if (port.scope === HOST_SCOPE) this.#fromHost(needsChecksum, nowMs);
    else this.#fromTask(port, needsChecksum, nowMs);
    if (decision.isTracked) this.#track(port, nowMs);
    if (decision.isOvertaken) {
      // The routing mesh now finds the other flow, and gives this one another source port.
      decision.begin();
      this.#fromTask(port, needsChecksum, nowMs);
      if (decision.isTracked) this.#track(port, nowMs);
    }
    if (decision.action === 'back' && decision.answer === 'echo') writeEchoReply(view, packet);
    return decision;
  }

  /** Charges a SYN to its sender. A task cannot charge another by forging its address. */
  #admitsSyn(port: Port, nowMs: number): boolean {
    const { sourceStart, family } = this.packet;
    if (port.scope === HOST_SCOPE) this.#address.read(this.#deps.view, sourceStart, family);
    else this.#address.setIpv4(port.address | 0);
    return this.#synLimits.admit(this.#address, nowMs);
  }

  #fromTask(port: Port, needsChecksum: boolean, nowMs: number): Decision {
    const { view, mesh } = this.#deps;
    const { verdict } = this;
    if (!this.#isOwnSource(port)) return this.decision.toNowhere(SPOOFED);
    if (this.#usesForeignVip(port)) return this.decision.toNowhere(NO_ROUTE);
    this.#enterMesh(port.scope, needsChecksum);
    mesh.path.fromLocal(this.packet, view, port.scope, needsChecksum, nowMs, verdict);
    if (verdict.kind === 'pass') return this.#switchFromPort(port, nowMs);
    if (verdict.kind === 'viaVtep') return this.#viaVtep(port.scope);
    return this.#balanced(port.scope);
  }

  /** Checks whether a task addresses a VIP of an isolated network that only another service may use. */
  #usesForeignVip(port: Port): boolean {
    const network = this.#networks.get(port.scope);
    if (network?.isIsolated !== true) return false;
    if (network.byAddress(port.address)?.serviceId === network.vipClientId) return false;
    this.#address.read(this.#deps.view, this.packet.destinationStart, this.packet.family);
    return this.#deps.mesh.isVip(port.scope, this.#address);
  }

  /** Checks whether the clients in a scope are outside their backends' overlays. */
  isOutside(scope: number): boolean {
    return scope === HOST_SCOPE || this.#networks.get(scope)?.hasOutsideClients === true;
  }

  /** Notes that the routing mesh sees the current frame. */
  #enterMesh(reachedScope: number, needsChecksum: boolean): void {
    this.decision.isTracked = true;
    this.reachedScope = reachedScope;
    this.needsChecksum = needsChecksum;
  }

  /** Decides how to forward a frame that the VTEP {@link Switch.origin} sent on `network`. */
  fromVtep(
    network: Network<Port, Peer>,
    start: number,
    length: number,
    needsChecksum: boolean,
    nowMs: number,
  ): Decision {
    const { packet, decision, origin } = this;
    const { view, mesh, peers } = this.#deps;
    decision.begin();
    const fault = parseFrame(view, start, length, packet);
    if (fault !== 'none') return decision.toNowhere(FAULT_DROPS[fault]);
    origin.scope = network.vni;
    origin.routed = hasMacAt(view, start + 6, GATEWAY_MAC_WORDS);
    if (!origin.routed && !this.#isBehindOrigin(network)) return decision.toNowhere(SPOOFED_VTEP);
    if (packet.etherType === ETHERTYPE_ARP) {
      return this.#neighbors.arpFromVtep(network, packet, decision);
    }
    if (isNeighborDiscovery(packet)) {
      return this.#neighbors.ndFromVtep(network, packet, decision);
    }
    if (isToGroup(view, packet)) {
      return this.multicast?.fromVtep(network) ?? decision.toNowhere(MULTICAST);
    }
    if (packet.family === 0) return decision.toNowhere(UNSUPPORTED_ETHERTYPE);
    if (network.isIsolated && !origin.routed) return decision.toNowhere(NO_ROUTE);
    if (this.dropsSyns && opensConnection(packet.tcpFlags)) return decision.toNowhere(STALE_SYN);
    this.#enterMesh(network.vni, needsChecksum);
    const receiver = origin.routed ? network.byMacAt(view, start) : undefined;
    origin.isStray = origin.routed && receiver?.port === undefined;
    const isToTask = packet.protocol === PROTO_UDP && receiver !== undefined;
    origin.changesUdpPorts = isToTask && peers.find(origin.vtep)?.changesUdpPorts === true;
    mesh.path.fromVtep(packet, view, origin, needsChecksum, nowMs, this.verdict);
    if (this.verdict.kind === 'port-taken') return this.#sendBack();
    if (this.verdict.kind === 'reset' && origin.routed) return this.#resetRouted();
    if (this.verdict.kind === 'pass' && receiver?.peer !== undefined) return this.#changePort();
    this.#deliver(network);
    this.#track(undefined, nowMs);
    return decision;
  }

  #track(sender: Port | undefined, nowMs: number): void {
    this.hook?.check(sender);
    if (this.verdict.followUp === 'none' || !this.decision.isTracked) return;
    this.retries?.follow(sender, nowMs);
  }

  /** Finds the local receiver of a frame from a VTEP. */
  #deliver(network: Network<Port, Peer>): Decision {
    const { decision } = this;
    const { view } = this.#deps;
    const { start } = this.packet;
    if (this.verdict.kind !== 'pass') return this.#localOnly(this.#balanced(network.vni));
    if (hasMacAt(view, start, GATEWAY_MAC_WORDS)) return decision.toNowhere(NO_FLOW);
    const endpoint = network.byMacAt(view, start);
    if (endpoint?.port === undefined) return decision.toNowhere(NOT_LOCAL);
    return decision.toPort(endpoint.port);
  }

  /** Checks whether the packet's source address belongs to the sending switch port. */
  #isOwnSource(port: Port): boolean {
    const { sourceStart, family } = this.packet;
    this.#address.read(this.#deps.view, sourceStart, family);
    return port.has(this.#address);
  }

  /**
   * Checks the frame's source MAC against the VTEP that sent the frame. A MAC without an FDB entry
   * is accepted from any VTEP, because kernel VTEPs do not announce their MACs.
   */
  #isBehindOrigin(network: Network<Port, Peer>): boolean {
    const sender = network.byMacAt(this.#deps.view, this.packet.start + 6);
    if (sender === undefined) return true;
    return sender.peer?.words.equals(this.origin.vtep) === true;
  }

  /**
   * Generates an ICMP "too big" error for the current packet, which exceeds the PMTU to a peer. The
   * error quotes the packet as it was before any NAT.
   *
   * @param port - Switch port that sent the packet.
   * @param mtuBytes - MTU to report.
   */
  tooBig(port: Port, mtuBytes: number, nowMs: number): Decision {
    const { view, mesh, scratch } = this.#deps;
    const { vni } = this.decision;
    const network = this.networks.get(vni);
    const gateway = network?.gatewayOf(this.packet.family === 6 ? 6 : 4);
    if (gateway === undefined || !port.errors.take(nowMs)) return this.decision.toNowhere(TOO_BIG);
    const bytes = writeTooBig(view, scratch, this.packet, gateway, mtuBytes);
    if (bytes === 0 || parseFrame(view, scratch, bytes, this.#answer) !== 'none') {
      return this.decision.toNowhere(TOO_BIG);
    }
    this.#answerOrigin.scope = vni;
    mesh.path.fromVtep(this.#answer, view, this.#answerOrigin, false, nowMs, this.verdict);
    writeMacWords(view, scratch, port);
    return this.decision.toSender('too-big', scratch, bytes);
  }

  /**
   * Answers the current, dropped frame with "port unreachable", if it is a datagram to a service
   * that has no backend and does not hold its clients.
   *
   * @returns true if the decision is now that answer
   */
  refuseDatagram(port: Port, nowMs: number): boolean {
    const { view, mesh, scratch } = this.#deps;
    const { decision, packet, verdict } = this;
    if (decision.drop !== NO_BACKEND || packet.protocol !== PROTO_UDP) return false;
    if (verdict.dropReason !== 'no-backend' || verdict.followUp !== 'none') return false;
    if (!port.refusals.take(nowMs)) return false;
    const bytes = writePortUnreachable(view, scratch, packet, mesh.path.key.destination);
    decision.toSender('unreachable', scratch, bytes);
    return true;
  }

  /** Decides about the host's DNS responses, and its packets to networks and published ports. */
  #fromHost(needsChecksum: boolean, nowMs: number): Decision {
    const { packet } = this;
    const { view, mesh } = this.#deps;
    const verdict = this.verdict;
    const target = this.#hostTarget;
    const address = this.#address;
    address.read(view, packet.sourceStart, packet.family);
    const gatewayNetwork = this.#hostNetworks.ofGateway(address);
    address.read(view, packet.destinationStart, packet.family);
    if (gatewayNetwork !== undefined) return this.#dnsResponseFromHost(gatewayNetwork);
    const reached = this.#hostNetworks.reached(address);
    this.#enterMesh(reached?.vni ?? HOST_SCOPE, needsChecksum);
    if (reached === undefined) {
      mesh.path.fromLocal(packet, view, HOST_SCOPE, needsChecksum, nowMs, verdict);
    } else {
      target.scope = reached.vni;
      target.isEndpoint = reached.find(address) !== undefined;
      mesh.path.fromHost(packet, view, target, needsChecksum, nowMs, verdict);
    }
    return verdict.kind === 'pass' ? this.decision.toNowhere(NO_ROUTE) : this.#balanced(HOST_SCOPE);
  }

  /** Forwards the host's DNS response from a gateway. `#address` must hold the destination. */
  #dnsResponseFromHost(network: Network<Port, Peer>): Decision {
    const endpoint = network.find(this.#address);
    // Each node serves DNS only to its own tasks.
    if (endpoint?.port === undefined || !isDnsResponse(this.packet)) {
      return this.decision.toNowhere(NO_ROUTE);
    }
    return this.#toEndpoint(network.vni, endpoint, true);
  }

  /** Forwards a packet that matches no VIP and no flow: by its MAC, or else by its IP address. */
  #switchFromPort(port: Port, nowMs: number): Decision {
    const { packet } = this;
    const network = this.networks.get(port.scope);
    if (network === undefined) return this.decision.toNowhere(NO_ROUTE);
    this.#address.read(this.#deps.view, packet.destinationStart, packet.family);
    if (network.isIsolated && !network.isGateway(this.#address)) {
      return this.decision.toNowhere(NO_ROUTE);
    }
    if (!hasMacAt(this.#deps.view, packet.start, GATEWAY_MAC_WORDS)) {
      // A recreated container can have the same address with a new MAC. Its neighbors keep the
      // stale MAC while they consider it reachable, because gratuitous ARP is never forwarded.
      const endpoint =
        network.byMacAt(this.#deps.view, packet.start) ?? network.find(this.#address);
      return endpoint === undefined
        ? this.decision.toNowhere(UNKNOWN_DESTINATION)
        : this.#toEndpoint(network.vni, endpoint, false);
    }
    if (network.isGateway(this.#address)) {
      this.decision.isTracked = false; // Names and the gateway stay reachable under any rules.
      if (isDnsQuery(packet)) {
        return port.queries.take(nowMs) ? this.#toHost() : this.decision.toNowhere(QUERY_LIMITED);
      }
      const isPing = isEchoRequest(packet) && !packet.isFragment;
      return isPing ? this.#echo() : this.decision.toNowhere(NO_ROUTE);
    }
    const endpoint = network.find(this.#address);
    if (endpoint === undefined) return this.decision.toNowhere(NO_ROUTE);
    // A peer takes a routed frame for that of an outside client, and returns the replies for NAT.
    return this.#toEndpoint(network.vni, endpoint, endpoint.port !== undefined);
  }

  /** Turns the mesh's verdict into a decision. `scope` is the source VNI, or HOST_SCOPE. */
  #balanced(scope: number): Decision {
    const { packet } = this;
    const verdict = this.verdict;
    switch (verdict.kind) {
      case 'echo':
        return this.#echo();
      case 'reset':
        return this.#reset();
      case 'forward':
        break;
      default:
        return this.decision.toNowhere(MESH_DROPS[verdict.dropReason]);
    }
    if (verdict.outScope === HOST_SCOPE) return this.#toHost();
    const network = this.networks.get(verdict.outScope);
    this.#address.read(this.#deps.view, packet.destinationStart, packet.family);
    const endpoint = network?.find(this.#address);
    if (endpoint === undefined) return this.decision.toNowhere(NO_BACKEND);
    // A packet of the host or the HTTP proxy is routed and gets the gateway's source MAC. The
    // receiving node recognizes clients outside the overlay by that MAC.
    const isRouted = scope !== verdict.outScope || network?.hasOutsideClients === true;
    return this.#toEndpoint(verdict.outScope, endpoint, isRouted);
  }

  /** Delivers the packet to the host interface, with the gateway's MAC as source. */
  #toHost(): Decision {
    if (this.hostInterface === undefined) return this.decision.toNowhere(NO_ROUTE);
    writeMacWords(this.#deps.view, this.packet.start, this.hostInterface);
    this.#setGatewayAsSource();
    return this.decision.toPort(this.hostInterface);
  }

  /**
   * Sends a SYN or datagram back to the node that sent it, to resolve a 4-tuple conflict. The
   * backend's node detects the conflict and returns the packet. The client's node assigns another
   * source port and returns the packet again.
   */
  #sendBack(): Decision {
    return this.decision.toSender('port-taken', this.packet.start, this.packet.length);
  }

  /** Resends a routed packet that a peer has returned, with another source port. */
  #changePort(): Decision {
    if (!this.#deps.mesh.path.changePort()) return this.decision.toNowhere(NOT_LOCAL);
    return this.#sendBack();
  }

  /** Drops a frame that would go from one peer to another, which is never allowed. */
  #localOnly(decision: Decision): Decision {
    return decision.action === 'vtep' ? decision.toNowhere(NOT_LOCAL) : decision;
  }

  /** Decides to answer a ping. {@link fromPort} writes the reply, unless the hook refuses. */
  #echo(): Decision {
    return this.decision.toSender('echo', this.packet.start, this.packet.length);
  }

  #reset(): Decision {
    const { view, scratch } = this.#deps;
    const bytes = writeTcpReset(view, scratch, this.packet);
    if (bytes === 0) return this.decision.toNowhere(NO_BACKEND);
    return this.decision.toSender('reset', scratch, bytes);
  }

  /** Answers a peer's routed segment with a reset, which is routed like a task's reply. */
  #resetRouted(): Decision {
    const decision = this.#reset();
    writeMacWords(this.#deps.view, this.#deps.scratch + 6, GATEWAY_MAC_WORDS);
    return decision;
  }

  /** Addresses the frame to an endpoint. If `routed`, the source becomes the gateway's MAC. */
  #toEndpoint(vni: number, endpoint: Endpoint<Port, Peer>, routed: boolean): Decision {
    const { packet, decision } = this;
    writeMacWords(this.#deps.view, packet.start, endpoint);
    if (routed) this.#setGatewayAsSource();
    if (endpoint.port !== undefined) return this.decision.toPort(endpoint.port);
    return decision.toPeer(vni, endpoint.peer);
  }

  /** Sends a reply to the node where its client entered. Both MACs become the gateway's. */
  #viaVtep(vni: number): Decision {
    const { packet, decision } = this;
    const peer = this.#deps.peers.find(this.verdict.vtep);
    if (peer === undefined) return this.decision.toNowhere(UNKNOWN_VTEP);
    writeMacWords(this.#deps.view, packet.start, GATEWAY_MAC_WORDS);
    this.#setGatewayAsSource();
    return decision.toPeer(vni, peer);
  }

  #setGatewayAsSource(): void {
    writeMacWords(this.#deps.view, this.packet.start + 6, GATEWAY_MAC_WORDS);
  }
}

/** Checks whether the frame's destination MAC is a broadcast or multicast address. */
function isToGroup(view: DataView, { start }: Packet): boolean {
  return (view.getUint8(start) & GROUP_BIT) !== 0;
}
