import { GATEWAY_MAC_WORDS } from '../core/net/address.ts';
import type { AddressWords } from '../core/net/address-words.ts';
import {
  copyMac,
  PROTO_TCP,
  TCP_ACK,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
  writeMacWords,
} from '../core/net/packet.ts';
import type { FlowParties } from '../routing-mesh/connections/flow-judge.ts';
import { FlowKey, packPorts, scopeOf } from '../routing-mesh/connections/flow-key.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import { Rewrite, rewritePacket } from '../routing-mesh/nat.ts';
import { writeEmptySegment, writeTcpReset } from '../routing-mesh/replies.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import { dropIndex } from './counters.ts';
import type { Peer } from './peers.ts';
import type { Port } from './port.ts';
import type { Switch } from './switch.ts';

const RULE = dropIndex('rule');
const RULE_PENDING = dropIndex('rule-pending');

/** Sender of generated frames, beside the switch's decision. The frame's buffer is free afterward. */
export interface FrameOutlet {
  toPort(port: Port, start: number, bytes: number): void;
  toPeer(vni: number, peer: Peer, start: number, bytes: number): void;
}

export interface FlowRefuserDeps {
  readonly view: DataView;
  readonly vswitch: Switch;
  readonly mesh: Mesh;
  readonly outlet: FrameOutlet;
  /** Arena offset of the switch's buffer for generated replies. */
  readonly scratch: number;
}

/**
 * Enforcement of refusals: overrules the switch's decision for the current packet, and resets TCP
 * connections. A refused packet leaves no NAT flow behind. Allocates nothing.
 */
export class FlowRefuser {
  readonly #deps: FlowRefuserDeps;
  readonly #key = new FlowKey();
  readonly #original = new Rewrite();

  constructor(deps: FlowRefuserDeps) {
    this.#deps = deps;
  }

  /** Drops a packet that the rules cannot judge yet. The sender's next packet is judged again. */
  postpone(): void {
    this.#withdraw();
    this.#deps.vswitch.decision.toNowhere(RULE_PENDING);
  }

  /**
   * Refuses a packet of a new flow. Only the sender's node answers with a reset, because the
   * receiver's node may know the sender wrongly for a moment.
   *
   * @param sender - Undefined for a packet from a peer.
   */
  refuse(sender: Port | undefined, rule: number): void {
    const { decision } = this.#deps.vswitch;
    this.#withdraw();
    this.#endReturnFlow(sender);
    decision.toNowhere(RULE);
    decision.refusal = 'rule';
    decision.rule = rule;
    if (sender !== undefined) this.#resetSender(sender);
  }

  /** Refuses a packet of a connection that a rule has ended. Both ends of TCP get a reset. */
  cut(sender: Port | undefined, rule: number): void {
    const { packet } = this.#deps.vswitch;
    const isTcp = packet.protocol === PROTO_TCP;
    if (isTcp && (packet.tcpFlags & TCP_RST) !== 0) {
      // Pass on the reset that the other node has generated. A reset with data is not such a reset.
      if (packet.ipTotalBytes === packet.ipHeaderBytes + packet.l4HeaderBytes) return;
    } else if (isTcp) this.#resetReceiver();
    this.refuse(sender, rule);
    if (sender === undefined) this.#resetSender(undefined);
  }

  /**
   * Makes the local ends of an ended TCP connection send a segment, which {@link cut} answers. A
   * reset needs the exact sequence number, which the data plane does not track. An end answers a
   * segment outside its window with an acknowledgment (RFC 9293 section 3.10.7.4).
   */
  provoke(flow: FlowParties, serverKey: FlowKey): void {
    if (flow.protocol !== PROTO_TCP) return;
    this.#probe(flow.scope, serverKey, flow.server);
    if (flow.isFromHost) return; // The host's conntrack would drop the segment.
    const ports = packPorts(flow.serverPort, flow.clientPort);
    this.#key.set(0, flow.hasVip ? flow.vip : flow.server, flow.client, ports);
    this.#probe(flow.scope, this.#key, flow.client);
  }

  /** Makes the client of the NAT flow with `key` send a segment, like {@link provoke}. */
  provokeClient(key: FlowKey): void {
    this.#key.setReplyTo(key);
    this.#probe(scopeOf(key.owner), this.#key, key.source);
  }

  #probe(scope: number, key: FlowKey, receiver: AddressWords): void {
    const { view, vswitch, outlet, scratch } = this.#deps;
    const isHost = scope === HOST_SCOPE;
    const port = vswitch.localPortOf(scope, receiver);
    // Conntrack translates no segment outside the window, except a SYN-ACK. The client answers that
    // with an acknowledgment too (RFC 5961 section 4.2). Linux answers only one bare
    // acknowledgment outside the window per 0.5 s (`tcp_invalid_ratelimit`), but every FIN.
    const flags = TCP_ACK | (isHost ? TCP_SYN : TCP_FIN);
    if (port === undefined) return;
    writeMacWords(view, scratch, port);
    writeMacWords(view, scratch + 6, GATEWAY_MAC_WORDS);
    outlet.toPort(port, scratch, writeEmptySegment(view, scratch, key, 0, flags));
  }

  /** Takes back what the routing mesh has done for the current packet. */
  #withdraw(): void {
    const { view, vswitch, mesh } = this.#deps;
    const { decision, packet, verdict } = vswitch;
    decision.isTracked = false;
    if (!verdict.changed) return;
    mesh.path.removeFlow();
    const original = this.#original;
    original.source.copy(mesh.path.key.source);
    original.destination.copy(mesh.path.key.destination);
    original.sourcePort = mesh.path.key.ports >>> 16;
    original.destinationPort = mesh.path.key.ports & 0xffff;
    rewritePacket(view, packet, original, vswitch.needsChecksum);
  }

  /** Removes the return flow of a refused segment. No generated reset passes that flow. */
  #endReturnFlow(sender: Port | undefined): void {
    const { vswitch, mesh } = this.#deps;
    const { packet, verdict, origin } = vswitch;
    if (packet.protocol !== PROTO_TCP) return;
    if (verdict.kind === 'viaVtep') mesh.path.removeFlow();
    else if (verdict.kind === 'pass' && sender === undefined && origin.routed) {
      this.#key.setReplyTo(mesh.path.key);
      mesh.path.removeFlow('rule', this.#key);
    }
  }

  #resetSender(sender: Port | undefined): void {
    const { view, vswitch, mesh, scratch } = this.#deps;
    const bytes = writeTcpReset(view, scratch, vswitch.packet);
    if (bytes === 0) return;
    // The switch has rewritten the packet's MACs. A client outside the overlay has no endpoint.
    const receiver =
      sender ?? vswitch.networks.get(vswitch.origin.scope)?.find(mesh.path.key.source);
    writeMacWords(view, scratch, receiver ?? GATEWAY_MAC_WORDS);
    writeMacWords(view, scratch + 6, GATEWAY_MAC_WORDS);
    vswitch.decision.toSender('reset', scratch, bytes);
  }

  /** Sends a reset in place of the current segment, with the segment's sequence number. */
  #resetReceiver(): void {
    const { view, vswitch, outlet, scratch } = this.#deps;
    const { packet, decision } = vswitch;
    const key = this.#key;
    key.source.read(view, packet.sourceStart, packet.family);
    key.destination.read(view, packet.destinationStart, packet.family);
    key.ports = packPorts(packet.sourcePort, packet.destinationPort);
    copyMac(view, packet.start, scratch);
    copyMac(view, packet.start + 6, scratch + 6);
    const sequence = view.getInt32(packet.l4Start + 4);
    const bytes = writeEmptySegment(view, scratch, key, sequence, TCP_RST);
    const { action, port, peer, vni } = decision;
    if (action === 'port' && port !== undefined) outlet.toPort(port, scratch, bytes);
    else if (peer !== undefined) outlet.toPeer(vni, peer, scratch, bytes);
  }
}
