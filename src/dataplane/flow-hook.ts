import {
  HAS_OTHER_PORT,
  HAS_VIP,
  IS_FROM_HOST,
  IS_GUESSED,
  IS_HAIRPIN,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_ROUTED,
  IS_SERVER_FIRST,
  IS_SERVER_LOCAL,
  NEEDS_ANSWER,
} from '../connections/connection-status.ts';
import { type ConnectionTracker, NewFlow, pingPorts } from '../connections/connection-tracker.ts';
import { FLOW_REFUSALS, type FlowRefusal } from '../connections/flow-event.ts';
import { EPHEMERAL_PORT_MIN, type FlowJudge } from '../connections/flow-judge.ts';
import { PROTO_IPV6_FRAGMENT } from '../core/net/ipv6-headers.ts';
import {
  isEchoReply,
  isEchoRequest,
  type Packet,
  PROTO_TCP,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../core/net/packet.ts';
import { ACTION_REVERSE } from '../routing-mesh/flow-entry.ts';
import { FlowKey, packOwner, packPorts, protocolOf, scopeOf } from '../routing-mesh/flow-key.ts';
import { isIcmpError, QuotedPacket, readQuotedPacket } from '../routing-mesh/icmp-error.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import { mayOpenFlow, opensConnection } from '../routing-mesh/tcp-tracking.ts';
import { PORT_UNREACHABLE, PORT_UNREACHABLE_6 } from '../routing-mesh/too-big.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import { DROP_REASONS, dropIndex } from './counters.ts';
import type { FlowRefuser } from './flow-refuser.ts';
import type { Port } from './port.ts';
import type { Switch } from './switch.ts';

const TCP_EVENTS = TCP_SYN | TCP_FIN | TCP_RST;
const STALE_SYN = dropIndex('stale-syn');
/** Refusals by the index of a drop reason. Other drops concern single packets, not flows. */
const REFUSAL_OF_DROP: readonly (FlowRefusal | undefined)[] = DROP_REASONS.map((reason) =>
  FLOW_REFUSALS.find((refusal) => refusal === reason),
);

export interface FlowHookDeps {
  readonly view: DataView;
  readonly decide: Switch;
  readonly mesh: Mesh;
  readonly tracker: ConnectionTracker;
  readonly refuser: FlowRefuser;
  readonly judge: FlowJudge;
}

/**
 * Hook that sees the switch's decision for every IP packet between endpoints. Finds the packet's
 * connection, has new flows judged, and overrules the decision for refused flows. Allocates nothing.
 *
 * A connection's key has the addresses and ports that the server sees, and so is the same on both
 * nodes.
 */
export class FlowHook {
  readonly #deps: FlowHookDeps;
  readonly #tracker: ConnectionTracker;
  readonly #decide: Switch;
  readonly #packet: Packet;
  readonly #flow = new NewFlow();
  readonly #ownKey = new FlowKey();
  readonly #otherKey = new FlowKey();
  readonly #quoted = new QuotedPacket();
  /** Switch port that sent the current packet. Undefined for a packet from a peer. */
  #sender: Port | undefined = undefined;

  constructor(deps: FlowHookDeps) {
    this.#deps = deps;
    this.#tracker = deps.tracker;
    this.#decide = deps.decide;
    this.#packet = deps.decide.packet;
  }

  /** Checks the switch's current decision, and replaces it if the flow is refused. */
  check(sender: Port | undefined, nowMs: number): void {
    const packet = this.#packet;
    const tracker = this.#tracker;
    const { action } = this.#decide.decision;
    tracker.log.setTime(nowMs);
    if (this.#deps.judge.hasRules && this.#isMisdirected()) {
      this.#deps.refuser.postpone();
      return;
    }
    const isOrdinary = (packet.tcpFlags & TCP_EVENTS) === 0 && !packet.isIcmp && !packet.isFragment;
    const isForwarded = action === 'port' || action === 'vtep';
    const isQuick = isOrdinary && isForwarded;
    if (isQuick && tracker.followQuickly(this.#key(), packet.length, this.#mayOpenDirect())) return;
    this.#sender = sender;
    if (!isForwarded) this.#checkUnforwarded();
    else if (packet.isLaterFragment) this.#checkLaterFragment();
    else if (packet.isIcmp && isIcmpError(packet)) this.#checkError();
    else this.#checkPacket();
  }

  /** Follows the current packet, which a peer returned, to the source port that NAT has just given it. */
  portChanged(): void {
    const { key } = this.#deps.mesh;
    const ports = packPorts(this.#packet.sourcePort, this.#packet.destinationPort);
    this.#ownKey.set(key.owner, key.source, key.destination, ports);
    this.#tracker.move(key, this.#ownKey);
  }

  #checkPacket(): void {
    const packet = this.#packet;
    const tracker = this.#tracker;
    const { decision } = this.#decide;
    const key = this.#key();
    if (this.#mayOpenDirect()) tracker.yieldToDirect(key);
    const following = tracker.follow(key, packet.tcpFlags, opensFlow(packet), packet.length);
    if (following === 'unknown') this.#admit(key, !isStray(packet));
    else if (following === 'forbidden') this.#deps.refuser.cut(this.#sender, tracker.judgment.rule);
    else if (following === 'duplicate') decision.toNowhere(STALE_SYN);
    if (decision.refusal === 'none') {
      decision.allowRule = tracker.judgment.rule;
      decision.trialRule = tracker.judgment.trialRule;
    }
    if (packet.isFragment) tracker.noteFragments(this.#datagramKey(), decision.isTracked);
  }

  /** Checks a fragment without ports by the fate of the datagram's first fragment. */
  #checkLaterFragment(): void {
    const tracker = this.#tracker;
    const following = tracker.followFragment(this.#datagramKey(), this.#packet.length);
    if (following === 'forbidden') this.#deps.refuser.refuse(this.#sender, tracker.judgment.rule);
    // The routing mesh forwards a later fragment only after a first fragment.
    else if (following === 'unknown' && !this.#isMeshed()) this.#admit(this.#key(), false);
  }

  /** Lets an ICMP error pass if the error quotes a packet that its receiver sent in a known flow. */
  #checkError(): void {
    const { view, mesh } = this.#deps;
    const quoted = this.#quoted;
    const key = this.#otherKey;
    const isMeshed = this.#isMeshed();
    if (isMeshed) key.copy(mesh.quotedKey);
    else if (readQuotedPacket(view, this.#packet, quoted)) {
      const owner = packOwner(scopeOf(mesh.key.owner), quoted.protocol);
      const ports = packPorts(quoted.destinationPort, quoted.sourcePort);
      key.set(owner, quoted.destination, mesh.key.destination, ports);
    } else key.copy(mesh.key);
    if (protocolOf(key.owner) === this.#packet.protocol)
      key.ports = pingPorts(key.ports >>> 16, false);
    const isRelated = this.#tracker.followError(key, isPortUnreachable(view, this.#packet));
    if (!isRelated && !isMeshed) this.#admit(this.#key(), false);
  }

  /** Tracks a ping that the switch answers for a VIP, or reports a flow that the switch refused. */
  #checkUnforwarded(): void {
    const { decision, verdict } = this.#decide;
    if (this.#sender === undefined) return;
    if (verdict.followUp !== 'none' && this.#checkHeld()) return;
    if (verdict.kind === 'echo') this.#checkVipPing();
    else if (verdict.dropReason === 'backend-gone') {
      this.#tracker.close(this.#translatedKey(), 'server-gone');
    } else if (opensFlow(this.#packet) || this.#isDatagram()) {
      const isReset = decision.action === 'back';
      const reason = isReset ? resetReason(verdict.dropReason) : REFUSAL_OF_DROP[decision.drop];
      if (reason === undefined || this.#isReply()) return;
      this.#describe(this.#key());
      if (verdict.kind !== 'pass' && !verdict.changed) this.#addVipWithoutBackend();
      this.#tracker.judgment.reset();
      this.#tracker.refuse(this.#flow, reason);
      decision.refusal = reason;
    }
  }

  /**
   * Has a client judged before it waits for a backend. A held SYN has no connection yet.
   *
   * @returns false for an allowed datagram, which is reported as dropped
   */
  #checkHeld(): boolean {
    const { decision, verdict } = this.#decide;
    const isHold = verdict.followUp === 'hold' || verdict.followUp === 'hold-again';
    if (isHold) this.#admit(this.#key(), false);
    return !decision.isTracked || this.#packet.protocol === PROTO_TCP;
  }

  #checkVipPing(): void {
    const packet = this.#packet;
    if (packet.isLaterFragment) {
      this.#checkLaterFragment();
      return;
    }
    this.#checkPacket();
    if (!this.#decide.decision.isTracked) return;
    this.#otherKey.setReplyTo(this.#key());
    this.#tracker.follow(this.#otherKey, 0, false, packet.length);
  }

  /** Has a new flow judged. `needsEntry` is false for a packet that starts no lasting flow. */
  #admit(key: FlowKey, needsEntry: boolean): void {
    const { judge, refuser } = this.#deps;
    const tracker = this.#tracker;
    const { judgment } = tracker;
    const flow = this.#flow;
    this.#describe(key);
    const { kind } = this.#decide.verdict;
    if (kind === 'echo' || kind === 'drop') this.#addVipWithoutBackend();
    judgment.reset();
    judge.judge(flow, judgment, false);
    if (judgment.isPending) refuser.postpone();
    else if (!judgment.isAllowed) {
      tracker.refuse(flow, 'rule');
      refuser.refuse(this.#sender, judgment.rule);
    } else if (needsEntry) tracker.open(flow);
  }

  /** Fills `#flow` from the current packet, which has `key`. */
  #describe(key: FlowKey): void {
    const { decision, origin, verdict } = this.#decide;
    const packet = this.#packet;
    const flow = this.#flow;
    const isTcp = packet.protocol === PROTO_TCP;
    const isReply = this.#isReply();
    const isRouted = this.#sender === undefined && origin.routed;
    const isMidStream = isTcp && !opensConnection(packet.tcpFlags);
    flow.isGuessed = isMidStream && !this.#isMeshed() && !isRouted;
    flow.isReversed = flow.isGuessed && looksLikeReply(packet);
    const isServerFirst = isReply || flow.isReversed;
    const receiver = decision.action === 'port' ? decision.port : undefined;
    const clientPort = isServerFirst ? receiver : this.#sender;
    if (isServerFirst) flow.key.setReplyTo(key);
    else flow.key.copy(key);
    flow.setEnds(flow.key);
    flow.isOrigin = clientPort !== undefined;
    flow.isFromHost = clientPort?.scope === HOST_SCOPE;
    flow.isRouted = isRouted || verdict.kind === 'viaVtep';
    flow.bytes = packet.length;
    flow.flags =
      (flow.isOrigin ? IS_ORIGIN : 0) |
      (flow.isFromHost ? IS_FROM_HOST : 0) |
      (flow.isRouted ? IS_ROUTED : 0) |
      (flow.isGuessed ? IS_GUESSED : 0) |
      (isServerFirst ? IS_SERVER_FIRST : 0) |
      (isServerFirst || isMidStream ? IS_PICKED_UP : 0) |
      (isTcp || isEchoRequest(packet) ? NEEDS_ANSWER : 0) |
      ((isServerFirst ? this.#sender : receiver) === undefined ? 0 : IS_SERVER_LOCAL);
    if (verdict.changed) this.#describeNat(isReply);
  }

  /** Adds what the client sees of a translated flow to `#flow`. */
  #describeNat(isReply: boolean): void {
    const { key, flow: entry } = this.#deps.mesh;
    const { rewrite } = entry;
    const flow = this.#flow;
    const client = isReply ? rewrite.destination : key.source;
    if (!client.equals(flow.client)) flow.flags |= IS_HAIRPIN;
    flow.client.copy(client);
    flow.clientPort = isReply ? rewrite.destinationPort : key.ports >>> 16;
    if (flow.clientPort !== flow.key.ports >>> 16) flow.flags |= HAS_OTHER_PORT;
    flow.vip.copy(isReply ? rewrite.source : key.destination);
    flow.hasVip = !flow.vip.equals(flow.server);
    if (flow.hasVip) flow.flags |= HAS_VIP;
  }

  #addVipWithoutBackend(): void {
    const flow = this.#flow;
    const { mesh } = this.#deps;
    flow.hasVip =
      mesh.isVip(flow.scope, flow.server) || mesh.isVip(scopeOf(mesh.key.owner), flow.server);
    flow.vip.copy(flow.server);
    if (flow.hasVip) flow.flags |= HAS_VIP;
  }

  /** Returns the current packet's key on the server's side of NAT. */
  #key(): FlowKey {
    const { verdict, reachedScope } = this.#decide;
    const { key, flow } = this.#deps.mesh;
    const packet = this.#packet;
    const own = this.#ownKey;
    if (verdict.changed && flow.action !== ACTION_REVERSE) this.#translatedKey();
    else if (!packet.isIcmp && scopeOf(key.owner) !== HOST_SCOPE) return key;
    else own.set(packOwner(reachedScope, packet.protocol), key.source, key.destination, key.ports);
    if (packet.isIcmp) own.ports = pingPorts(packet.sourcePort, isEchoRequest(packet));
    return own;
  }

  /** Returns the key that NAT gives the packets of the current packet's client. */
  #translatedKey(): FlowKey {
    const { rewrite, outScope } = this.#deps.mesh.flow;
    const ports = packPorts(rewrite.sourcePort, rewrite.destinationPort);
    const owner = packOwner(outScope, this.#packet.protocol);
    this.#ownKey.set(owner, rewrite.source, rewrite.destination, ports);
    return this.#ownKey;
  }

  /** Returns the key that all fragments of the current datagram have before NAT. */
  #datagramKey(): FlowKey {
    const { owner, source, destination } = this.#deps.mesh.key;
    const fragments = packOwner(scopeOf(owner), PROTO_IPV6_FRAGMENT);
    this.#otherKey.set(fragments, source, destination, this.#packet.identification);
    return this.#otherKey;
  }

  /** Checks whether the frame's MAC leads to another endpoint than the address that rules judge. */
  #isMisdirected(): boolean {
    const { decision, verdict } = this.#decide;
    if (decision.action !== 'port' || verdict.kind !== 'pass') return false;
    return decision.port?.has(this.#deps.mesh.key.destination) === false;
  }

  /** Checks whether the current packet is a SYN or datagram that the routing mesh has left alone. */
  #mayOpenDirect(): boolean {
    return mayOpenFlow(this.#packet) && this.#decide.verdict.kind === 'pass';
  }

  /** Checks whether a flow of the routing mesh has decided the current packet. */
  #isMeshed(): boolean {
    const { kind } = this.#decide.verdict;
    return kind === 'forward' || kind === 'viaVtep';
  }

  /** Checks whether the routing mesh knows the current packet as a server's. */
  #isReply(): boolean {
    const { kind, changed } = this.#decide.verdict;
    return kind === 'viaVtep' || (changed && this.#deps.mesh.flow.action === ACTION_REVERSE);
  }

  #isDatagram(): boolean {
    const { protocol, isIcmp, isLaterFragment } = this.#packet;
    return protocol !== PROTO_TCP && !isIcmp && !isLaterFragment;
  }
}

/** Checks whether only a client sends such a packet. */
function opensFlow(packet: Packet): boolean {
  return packet.isIcmp ? isEchoRequest(packet) : opensConnection(packet.tcpFlags);
}

/** Checks whether a packet without a connection is a leftover, which starts no flow. */
function isStray(packet: Packet): boolean {
  return (packet.tcpFlags & (TCP_FIN | TCP_RST)) !== 0 || isEchoReply(packet);
}

/** Guesses from the ports of a segment that a server sent the segment. */
function looksLikeReply({ sourcePort, destinationPort }: Packet): boolean {
  return destinationPort >= EPHEMERAL_PORT_MIN && sourcePort < destinationPort;
}

function isPortUnreachable(view: DataView, { family, l4Start }: Packet): boolean {
  return view.getUint16(l4Start) === (family === 6 ? PORT_UNREACHABLE_6 : PORT_UNREACHABLE);
}

function resetReason(reason: string): FlowRefusal {
  return reason === 'no-port' ? reason : 'no-backend';
}
