import { GATEWAY_MAC_WORDS } from '../../core/net/address.ts';
import { IPV6_HEADER_BYTES } from '../../core/net/ipv6-headers.ts';
import {
  IPV4_HEADER_BYTES_MIN,
  isEchoReply,
  isEchoRequest,
  type Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_RST,
  TCP_SYN,
  writeMacWords,
} from '../../core/net/packet.ts';
import { opensConnection } from '../../routing-mesh/connections/connection-status.ts';
import { NO_CONNECTION } from '../../routing-mesh/connections/connection-table.ts';
import { packOwner, packPorts, scopeOf } from '../../routing-mesh/connections/flow-key.ts';
import type { Mesh } from '../../routing-mesh/mesh.ts';
import { HOST_SCOPE } from '../../routing-mesh/verdict.ts';
import type { CaptureHooks } from '../capture/capture-hooks.ts';
import type { Decision } from '../decision.ts';
import type { Peer } from '../peers.ts';
import type { Port } from '../port.ts';
import type { Switch } from '../switch.ts';
import { Entry, TO_HOST, TO_TASK, TO_VTEP } from './bpf/entry.ts';
import type { FastPathEntries } from './fast-path-entries.ts';

/**
 * Number of datagrams and minimum age that earn an entry. A DNS query should not cost one. The first
 * packets of the fast path can overtake those of the userspace path, so neither should a burst.
 */
const DATAGRAM_PACKETS = 8;
const DATAGRAM_AGE_MS = 20;
/** Number of first packets per side that the recorder omits in a flood of new connections. */
const MUTED_PACKETS = 8;
const ANY_MTU_BYTES = 0xffff;

export interface FastPathFlowsDeps {
  readonly view: DataView;
  readonly vswitch: Switch;
  readonly mesh: Mesh;
  readonly hooks: Pick<CaptureHooks, 'covers' | 'admitsConnection'>;
  readonly entries: FastPathEntries;
}

/**
 * Observer of the switch that moves flows to the fast path. An entry records the headers of a frame
 * before and after the switch, so the BPF programs repeat exactly what the switch did. A SYN also
 * gets the entry for its replies, so observe a frame before it leaves. Allocates nothing.
 */
export class FastPathFlows {
  /** Number of SYNs that have got entries. */
  handshakes = 0;
  readonly #deps: FastPathFlowsDeps;
  readonly #entry = new Entry();
  readonly #reply = new Entry();

  constructor(deps: FastPathFlowsDeps) {
    this.#deps = deps;
  }

  /** Saves the MACs of the frame that the switch handles next. The other methods need them. */
  arriving(start: number): void {
    this.#entry.from.readMacs(this.#deps.view, start);
  }

  /** Observes the decision for a frame from a port with a BPF program. */
  fromPort(port: Port): void {
    if (this.#mayHaveEntry() && this.#deservesEntry()) this.#add(port, undefined);
  }

  /**
   * Observes the decision for a peer's SYN, or for a frame that reached the fast path port. The peer
   * has an entry for the flow, so this node adds its own at once.
   */
  fromPeer(peer: Peer): void {
    if (!peer.isEncrypted && this.#mayHaveEntry()) this.#add(undefined, peer);
  }

  /** Checks whether the programs can parse the current frame and reach its receiver. */
  #mayHaveEntry(): boolean {
    const { vswitch, mesh } = this.#deps;
    const { action, port, peer, isTracked } = vswitch.decision;
    if (!isTracked || mesh.tracker.slot === NO_CONNECTION) return false;
    const isReachable =
      action === 'port' ? port?.ifindex !== 0 : action === 'vtep' && hasFastPathPort(peer);
    if (!isReachable || !isPlain(vswitch.packet)) return false;
    return this.#allows(scopeOf(mesh.path.key.owner)) && this.#allows(outScopeOf(vswitch.decision));
  }

  #deservesEntry(): boolean {
    const { table, slot, isFromClient } = this.#deps.mesh.tracker;
    if (this.#deps.vswitch.packet.protocol === PROTO_TCP) return true;
    if (table.records.packets(slot, isFromClient) < DATAGRAM_PACKETS) return false;
    return Math.abs(table.records.ageMs(slot, table)) >= DATAGRAM_AGE_MS;
  }

  /** Adds the entry for the current frame, which a switch port or a peer has sent. */
  #add(port: Port | undefined, peer: Peer | undefined): void {
    const { view, vswitch, mesh, entries, hooks } = this.#deps;
    const { decision, packet } = vswitch;
    const { table, slot, isFromClient } = mesh.tracker;
    const entry = this.#entry;
    const { from, to } = entry;
    const isToPort = decision.action === 'port';
    const isSyn = (packet.tcpFlags & TCP_SYN) !== 0;
    to.key.owner = packOwner(outScopeOf(decision), packet.protocol);
    to.key.source.read(view, packet.sourceStart, packet.family);
    to.key.destination.read(view, packet.destinationStart, packet.family);
    to.key.ports = packPorts(packet.sourcePort, packet.destinationPort);
    to.readMacs(view, packet.start);
    from.key.copy(mesh.path.key);
    if (packet.isIcmp) from.key.ports = to.key.ports;
    setSender(entry, port, peer);
    setReceiver(entry, isToPort ? decision.port : undefined, isToPort ? undefined : decision.peer);
    entry.icmpType = packet.isIcmp ? packet.icmpType : 0;
    entry.isOpen = !isSyn;
    entry.mutedPackets = isSyn && !hooks.admitsConnection() ? MUTED_PACKETS : 0;
    const hasReply = isSyn && this.#foreseeReply(port, peer);
    table.lock();
    if ((isFromClient || !isSyn) && mesh.path.isSettled()) {
      entries.add(slot, isFromClient, entry);
      if (hasReply) entries.add(slot, false, this.#reply);
      if (isSyn) this.handshakes = (this.handshakes + 1) & 0xffff;
    }
    table.unlock();
  }

  /**
   * Fills `#reply` with what the switch would do with the answer to the current SYN. An answer with
   * other MACs finds no entry, and so reaches the switch.
   *
   * @returns false if the answer needs the userspace path
   */
  #foreseeReply(port: Port | undefined, peer: Peer | undefined): boolean {
    const { vswitch } = this.#deps;
    const { decision, origin } = vswitch;
    const { from, to } = this.#entry;
    const reply = this.#reply;
    const network = vswitch.networks.get(scopeOf(to.key.owner));
    const server = network?.find(to.key.destination);
    const isLocal = decision.action === 'port';
    if (network === undefined || server === undefined) return false;
    if (isLocal ? server.port !== decision.port : server.peer !== decision.peer) return false;
    if (peer !== undefined && !hasFastPathPort(peer)) return false;
    const isRouted = port === undefined ? origin.routed : vswitch.isOutside(port.scope);
    const client = isRouted ? undefined : network.find(from.key.source);
    const isBehindSender = client !== undefined && client.port === port && client.peer === peer;
    if (!isRouted && (!isBehindSender || this.#deps.mesh.isVip(network.vni, from.key.source)))
      return false;
    const isReturned = isRouted && !isLocal;
    const neighbor = isReturned ? undefined : network.find(to.key.source);
    writeMacWords(reply.from.macs, 0, neighbor ?? GATEWAY_MAC_WORDS);
    writeMacWords(reply.from.macs, 6, isReturned ? GATEWAY_MAC_WORDS : server);
    writeMacWords(reply.to.macs, 0, client ?? port ?? GATEWAY_MAC_WORDS);
    writeMacWords(reply.to.macs, 6, isRouted ? GATEWAY_MAC_WORDS : server);
    reply.from.key.setReplyTo(to.key);
    reply.to.key.setReplyTo(from.key);
    setSender(reply, server.port, server.peer);
    setReceiver(reply, port, peer);
    reply.isOpen = false;
    reply.mutedPackets = this.#entry.mutedPackets;
    return true;
  }

  /** Checks whether the flows of a VNI or of HOST_SCOPE may leave the userspace path. */
  #allows(scope: number): boolean {
    const { vswitch, hooks } = this.#deps;
    if (hooks.covers(scope, vswitch.packet.sourcePort)) return false;
    return scope === HOST_SCOPE || vswitch.networks.get(scope)?.hasFastPath === true;
  }
}

function outScopeOf({ action, port, vni }: Decision): number {
  return action === 'port' ? (port?.scope ?? 0) : vni;
}

function setSender(entry: Entry, port: Port | undefined, peer: Peer | undefined): void {
  entry.from.ifindex = port?.ifindex ?? 0;
  entry.mtuBytes = peer?.innerMtuBytes ?? ANY_MTU_BYTES;
  if (peer !== undefined) entry.from.vtep.copy(peer.destination.words);
}

/** Sets an entry's receiver. Call after {@link setSender}. */
function setReceiver(entry: Entry, port: Port | undefined, peer: Peer | undefined): void {
  entry.to.ifindex = port?.ifindex ?? 0;
  if (peer === undefined) {
    entry.target = port?.scope === HOST_SCOPE ? TO_HOST : TO_TASK;
    return;
  }
  entry.target = TO_VTEP;
  entry.to.vtep.copy(peer.destination.words);
  entry.vtepPort = peer.fastPathPort;
  entry.mtuBytes = peer.innerMtuBytes;
}

function hasFastPathPort(peer: Peer | undefined): boolean {
  return peer?.isKnown === true && peer.fastPathPort !== 0 && !peer.isEncrypted;
}

/** Checks whether a packet is a SYN, an ordinary TCP segment, UDP or ping, with a minimal IP header. */
function isPlain(packet: Packet): boolean {
  const { tcpFlags } = packet;
  const headerBytes = packet.family === 4 ? IPV4_HEADER_BYTES_MIN : IPV6_HEADER_BYTES;
  if (packet.isFragment || packet.ipHeaderBytes !== headerBytes) return false;
  if (packet.protocol !== PROTO_TCP) {
    return packet.protocol === PROTO_UDP || isEchoRequest(packet) || isEchoReply(packet);
  }
  return opensConnection(tcpFlags) || (tcpFlags & (TCP_SYN | TCP_ACK | TCP_RST)) === TCP_ACK;
}
