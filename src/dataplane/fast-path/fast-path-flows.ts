import type { ConnectionTracker } from '../../connections/connection-tracker.ts';
import { IPV6_HEADER_BYTES } from '../../core/net/ipv6-headers.ts';
import {
  IPV4_HEADER_BYTES_MIN,
  isEchoReply,
  isEchoRequest,
  type Packet,
  PROTO_TCP,
  PROTO_UDP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../core/net/packet.ts';
import { Entry, TO_HOST, TO_TASK, TO_VTEP } from '../../fast-path/entry-table.ts';
import { FlowCandidates } from '../../fast-path/flow-candidates.ts';
import { packOwner, packPorts, scopeOf } from '../../routing-mesh/flow-key.ts';
import type { Mesh } from '../../routing-mesh/mesh.ts';
import { toTicks } from '../../routing-mesh/ticks.ts';
import { HOST_SCOPE } from '../../routing-mesh/verdict.ts';
import type { CaptureHooks } from '../capture/capture-hooks.ts';
import type { Peer } from '../peers.ts';
import type { Port } from '../port.ts';
import type { Switch } from '../switch.ts';
import type { FastPathEntries } from './fast-path-entries.ts';

const TCP_CLOSING = TCP_FIN | TCP_RST;

export interface FastPathFlowsDeps {
  readonly view: DataView;
  readonly decide: Switch;
  readonly mesh: Mesh;
  readonly hooks: Pick<CaptureHooks, 'covers'>;
  readonly entries: FastPathEntries;
  readonly tracker: Pick<ConnectionTracker, 'stayedInUserspace'>;
}

/**
 * Observer of the switch that moves flows to the fast path. An entry records the headers of a frame
 * before and after the switch, so the BPF programs repeat exactly what the switch did. Allocates
 * nothing.
 */
export class FastPathFlows {
  readonly #deps: FastPathFlowsDeps;
  readonly #candidates = new FlowCandidates();
  readonly #entry = new Entry();

  constructor(deps: FastPathFlowsDeps) {
    this.#deps = deps;
  }

  /** Saves the MACs of the frame that the switch handles next. */
  arriving(start: number): void {
    this.#entry.from.readMacs(this.#deps.view, start);
  }

  /** Observes the decision for a frame from a port with a BPF program. Needs {@link arriving}. */
  fromPort(port: Port, nowMs: number): void {
    if (this.removeIfClosing() || !this.#mayHaveEntry()) return;
    if (!this.#candidates.count(this.#deps.mesh.key, toTicks(nowMs))) return;
    this.#entry.from.ifindex = port.ifindex;
    this.#add(nowMs);
  }

  /**
   * Observes the switch's decision for a frame that reached the fast path port. The peer has an
   * entry for the flow, so this node adds its own at once. Needs {@link arriving}.
   */
  fromPeer(peer: Peer, nowMs: number): void {
    if (this.removeIfClosing() || !this.#mayHaveEntry()) return;
    this.#entry.from.ifindex = 0;
    this.#entry.from.vtep.copy(peer.words);
    this.#add(nowMs);
  }

  /** Removes both entries, and returns true, if the switch has just forwarded a FIN or reset. */
  removeIfClosing(): boolean {
    const { decide, mesh, entries, tracker } = this.#deps;
    if ((decide.packet.tcpFlags & TCP_CLOSING) === 0 || !this.#isForwarded()) return false;
    this.#candidates.forget(mesh.key);
    // Most short connections never get an entry, and each of the four lookups misses the CPU's cache.
    if (decide.decision.isTracked && tracker.stayedInUserspace()) return true;
    this.#readLeavingKey();
    mesh.lock();
    entries.removeFlow(mesh.key);
    entries.removeFlow(this.#entry.to.key);
    mesh.unlock();
    return true;
  }

  #isForwarded(): boolean {
    const { action, hasFlowKey } = this.#deps.decide.decision;
    return hasFlowKey && (action === 'port' || action === 'vtep');
  }

  /** Checks whether the programs can parse the current frame and reach its receiver. */
  #mayHaveEntry(): boolean {
    const { decision, packet } = this.#deps.decide;
    if (!this.#isForwarded()) return false;
    const { action, port, peer } = decision;
    const isReachable =
      action === 'port' ? port?.ifindex !== 0 : peer?.isKnown === true && peer.fastPathPort !== 0;
    return isReachable && isPlain(packet);
  }

  #add(nowMs: number): void {
    const { view, decide, mesh, entries } = this.#deps;
    const { decision, packet } = decide;
    const { port, peer } = decision;
    const entry = this.#entry;
    const { owner, source, destination, ports } = mesh.key;
    entry.from.key.set(owner, source, destination, ports);
    this.#readLeavingKey();
    if (!this.#allows(scopeOf(owner)) || !this.#allows(scopeOf(entry.to.key.owner))) return;
    entry.to.readMacs(view, packet.start);
    entry.icmpType = packet.isIcmp ? packet.icmpType : 0;
    if (decision.action === 'port' && port !== undefined) {
      entry.target = port.scope === HOST_SCOPE ? TO_HOST : TO_TASK;
      entry.to.ifindex = port.ifindex;
    } else if (peer !== undefined) {
      entry.target = TO_VTEP;
      entry.to.vtep.copy(peer.words);
      entry.vtepPort = peer.fastPathPort;
      entry.mtuBytes = peer.innerMtuBytes;
    }
    entries.add(entry, decision.isTracked, nowMs);
  }

  /** Sets the entry's key after NAT from the rewritten frame. */
  #readLeavingKey(): void {
    const { view, decide } = this.#deps;
    const { decision, packet } = decide;
    const { key } = this.#entry.to;
    const scope = decision.action === 'port' ? (decision.port?.scope ?? 0) : decision.vni;
    key.owner = packOwner(scope, packet.protocol);
    key.source.read(view, packet.sourceStart, packet.family);
    key.destination.read(view, packet.destinationStart, packet.family);
    key.ports = packPorts(packet.sourcePort, packet.destinationPort);
  }

  /** Checks whether the flows of a VNI or of HOST_SCOPE may leave the userspace path. */
  #allows(scope: number): boolean {
    const { decide, hooks } = this.#deps;
    if (hooks.covers(scope)) return false;
    return scope === HOST_SCOPE || decide.networks.get(scope)?.hasFastPath === true;
  }
}

/** Checks whether a packet is TCP after the handshake, UDP or ping, with a minimal IP header. */
function isPlain(packet: Packet): boolean {
  const isIpv4 = packet.family === 4;
  const headerBytes = isIpv4 ? IPV4_HEADER_BYTES_MIN : IPV6_HEADER_BYTES;
  if (packet.isFragment || packet.ipHeaderBytes !== headerBytes) return false;
  if (packet.protocol === PROTO_TCP) return (packet.tcpFlags & (TCP_SYN | TCP_ACK)) === TCP_ACK;
  return packet.protocol === PROTO_UDP || isEchoRequest(packet) || isEchoReply(packet);
}
