import {
  isEchoReply,
  isEchoRequest,
  type Packet,
  PROTO_TCP,
  TCP_FIN,
  TCP_RST,
} from '../core/net/packet.ts';
import {
  firstStatus,
  HAS_VIP,
  IS_FROM_HOST,
  IS_GUESSED,
  IS_HAIRPIN,
  IS_ORIGIN,
  IS_PICKED_UP,
  IS_ROUTED,
  IS_SERVER_FIRST,
  IS_SERVER_LOCAL,
  isMapped,
  mayOpenFlow,
  NEEDS_ANSWER,
  opensConnection,
  opensFlow,
} from '../routing-mesh/connections/connection-status.ts';
import { CLIENT_SIDE, NO_CONNECTION } from '../routing-mesh/connections/connection-table.ts';
import {
  type ConnectionTracker,
  type Following,
  NewFlow,
} from '../routing-mesh/connections/connection-tracker.ts';
import { FLOW_REFUSALS, type FlowRefusal } from '../routing-mesh/connections/flow-event.ts';
import { EPHEMERAL_PORT_MIN, type FlowJudge } from '../routing-mesh/connections/flow-judge.ts';
import { FlowKey, packOwner, packPorts, scopeOf } from '../routing-mesh/connections/flow-key.ts';
import { ACTION_REVERSE, Flow } from '../routing-mesh/flow.ts';
import { FATE_REFUSED, FATE_UNKNOWN } from '../routing-mesh/fragment-table.ts';
import { isIcmpError, QuotedPacket, readQuotedPacket } from '../routing-mesh/icmp-error.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import type { PacketPath } from '../routing-mesh/packet-path.ts';
import { PORT_UNREACHABLE, PORT_UNREACHABLE_6 } from '../routing-mesh/too-big.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import { DROP_REASONS, dropIndex } from './counters.ts';
import type { FlowRefuser } from './flow-refuser.ts';
import type { Port } from './port.ts';
import type { Switch, SwitchHook } from './switch.ts';

const STALE_SYN = dropIndex('stale-syn');
/** Refusals by the index of a drop reason. Other drops concern single packets, not flows. */
const REFUSAL_OF_DROP: readonly (FlowRefusal | undefined)[] = DROP_REASONS.map((reason) =>
  FLOW_REFUSALS.find((refusal) => refusal === reason),
);

export interface FlowHookDeps {
  readonly view: DataView;
  readonly vswitch: Switch;
  readonly mesh: Mesh;
  readonly refuser: FlowRefuser;
  readonly judge: FlowJudge;
}

/**
 * Hook that sees the switch's decision for every IP packet between endpoints. Follows the
 * connections that have no mapping, has new flows judged, and overrules the decision for refused
 * flows. Allocates nothing.
 *
 * A connection's key has the addresses and ports that the server sees, and so is the same on both
 * nodes.
 */
export class FlowHook implements SwitchHook {
  readonly #deps: FlowHookDeps;
  readonly #tracker: ConnectionTracker;
  readonly #path: PacketPath;
  readonly #switch: Switch;
  readonly #packet: Packet;
  readonly #flow = new NewFlow();
  readonly #ownKey = new FlowKey();
  readonly #otherKey = new FlowKey();
  readonly #found = new Flow();
  readonly #quoted = new QuotedPacket();
  /** Switch port that sent the current packet. Undefined for a packet from a peer. */
  #sender: Port | undefined = undefined;

  constructor(deps: FlowHookDeps) {
    this.#deps = deps;
    this.#tracker = deps.mesh.tracker;
    this.#path = deps.mesh.path;
    this.#switch = deps.vswitch;
    this.#packet = deps.vswitch.packet;
  }

  /** Checks the switch's current decision, and replaces it if the flow is refused. */
  check(sender: Port | undefined): void {
    const packet = this.#packet;
    const { action } = this.#switch.decision;
    this.#sender = sender;
    if (this.#deps.judge.hasRules && this.#isMisdirected()) this.#deps.refuser.postpone();
    else if (action !== 'port' && action !== 'vtep') this.#checkUnforwarded();
    else if (packet.isLaterFragment) this.#checkLaterFragment();
    else if (packet.isIcmp && isIcmpError(packet)) this.#checkError();
    else this.#checkPacket(this.#path.key, this.#path.flow);
  }

  /** Checks a packet whose `key` has led to `found`. */
  #checkPacket(key: FlowKey, found: Flow): void {
    const { mesh, refuser } = this.#deps;
    const packet = this.#packet;
    const tracker = this.#tracker;
    const { decision } = this.#switch;
    const hasMapping = tracker.following !== undefined;
    // A packet that has only the key of another flow's mapping must not change that flow.
    const isForeign = !hasMapping && isMapped(found.status);
    const following = tracker.following ?? (isForeign ? 'unknown' : this.#follow(key, found));
    if (following === 'known' && !opensFlow(packet) && !packet.isFragment && !packet.isIcmp) return;
    tracker.recallRules();
    if (following === 'unknown')
      this.#admit(this.#key(), hasMapping || !(isForeign || isStray(packet)));
    else if (following === 'forbidden') refuser.cut(this.#sender, tracker.judgment.rule);
    else if (following === 'duplicate') decision.toNowhere(STALE_SYN);
    if (decision.refusal === 'none') {
      decision.allowRule = tracker.judgment.rule;
      decision.trialRule = tracker.judgment.trialRule;
    }
    if (!packet.isFragment) return;
    const fate = decision.isTracked
      ? tracker.slot * 2 + Number(tracker.isFromClient)
      : FATE_REFUSED;
    mesh.fragments.judged(packet, this.#path.key, fate, tracker.judgment.rule);
  }

  /** Follows a packet without a mapping. A direct flow replaces a record whose NAT has gone. */
  #follow(key: FlowKey, found: Flow): Following {
    const tracker = this.#tracker;
    const isDirect = found.side === CLIENT_SIDE && mayOpenFlow(this.#packet);
    const isReplaced =
      isDirect && found.slot !== NO_CONNECTION && tracker.table.records.isTranslated(found.slot);
    if (!isReplaced) return tracker.follow(key, found, this.#packet);
    tracker.slot = found.slot;
    return 'unknown';
  }

  /** Checks a fragment without ports by the fate of the datagram's first fragment. */
  #checkLaterFragment(): void {
    const { mesh, refuser } = this.#deps;
    const { fate, rule } = mesh.fragments;
    if (fate === FATE_UNKNOWN) {
      // The routing mesh forwards a later fragment only after a first fragment.
      if (!this.#isMeshed()) this.#admit(this.#key(), false);
    } else if (
      fate === FATE_REFUSED ||
      !this.#tracker.followFragment(fate >> 1, (fate & 1) !== 0, this.#packet.length)
    ) {
      refuser.refuse(this.#sender, rule);
    }
  }

  /** Lets an ICMP error pass if the error quotes a packet that its receiver sent in a known flow. */
  #checkError(): void {
    const { view } = this.#deps;
    const path = this.#path;
    const quoted = this.#quoted;
    const key = this.#otherKey;
    const isMeshed = this.#isMeshed();
    if (isMeshed) key.copy(path.quotedKey);
    else if (readQuotedPacket(view, this.#packet, quoted)) {
      const owner = packOwner(scopeOf(path.key.owner), quoted.protocol);
      key.set(owner, quoted.destination, path.key.destination, path.quotedKey.ports);
    } else key.copy(path.key);
    const isRelated = this.#tracker.followError(key, isPortUnreachable(view, this.#packet));
    if (!isRelated && !isMeshed) this.#admit(this.#key(), false);
  }

  /** Tracks a ping that the switch answers for a VIP, or reports a flow that the switch refused. */
  #checkUnforwarded(): void {
    const { decision, verdict } = this.#switch;
    if (this.#sender === undefined) return;
    if (verdict.followUp !== 'none' && this.#checkHeld()) return;
    if (verdict.kind === 'echo') this.#checkVipPing();
    else if (verdict.dropReason === 'backend-gone') return;
    else if (opensFlow(this.#packet) || this.#isDatagram()) {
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
    const { decision, verdict } = this.#switch;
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
    const tracker = this.#tracker;
    tracker.read(this.#key(), this.#found);
    this.#checkPacket(this.#key(), this.#found);
    if (this.#switch.decision.isTracked) tracker.answerPing(this.#key(), packet.length);
  }

  /** Has a new flow judged. `needsRecord` is false for a packet that starts no lasting flow. */
  #admit(key: FlowKey, needsRecord: boolean): void {
    const { judge, refuser } = this.#deps;
    const tracker = this.#tracker;
    const { judgment } = tracker;
    const flow = this.#flow;
    this.#describe(key);
    const { kind } = this.#switch.verdict;
    if (kind === 'echo' || kind === 'drop') this.#addVipWithoutBackend();
    judgment.reset();
    judge.judge(flow, judgment, false);
    if (judgment.isPending) refuser.postpone();
    else if (!judgment.isAllowed) {
      tracker.refuse(flow, 'rule');
      refuser.refuse(this.#sender, judgment.rule);
    } else if (needsRecord) {
      const isFromTask = this.#sender !== undefined && this.#sender.scope !== HOST_SCOPE;
      const isDirect = isFromTask && kind === 'pass' && mayOpenFlow(this.#packet);
      this.#switch.decision.isOvertaken = !tracker.open(flow, isDirect);
    }
  }

  /** Fills `#flow` from the current packet, which has `key`. */
  #describe(key: FlowKey): void {
    const { decision, origin, verdict } = this.#switch;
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
    flow.setEnds();
    flow.isOrigin = clientPort !== undefined;
    flow.isFromHost = clientPort?.scope === HOST_SCOPE;
    const isFromProxy =
      flow.isOrigin && !flow.isFromHost && this.#switch.isOutside(clientPort?.scope ?? 0);
    flow.isRouted = isRouted || isFromProxy || verdict.kind === 'viaVtep';
    flow.bytes = packet.length;
    flow.status =
      firstStatus(packet.protocol, packet.tcpFlags) |
      (flow.isOrigin ? IS_ORIGIN : 0) |
      (flow.isFromHost ? IS_FROM_HOST : 0) |
      (flow.isRouted ? IS_ROUTED : 0) |
      (flow.isGuessed ? IS_GUESSED : 0) |
      (isServerFirst ? IS_SERVER_FIRST | IS_PICKED_UP : 0) |
      ((isServerFirst ? this.#sender : receiver) === undefined ? 0 : IS_SERVER_LOCAL);
    if (packet.isIcmp && !isEchoRequest(packet)) flow.status &= ~NEEDS_ANSWER;
    if (verdict.changed) this.#describeNat(isReply);
  }

  /** Adds what the client sees of a translated flow to `#flow`. */
  #describeNat(isReply: boolean): void {
    const { key, flow: found } = this.#path;
    const { rewrite } = found;
    const flow = this.#flow;
    const client = isReply ? rewrite.destination : key.source;
    if (!client.equals(flow.client)) flow.status |= IS_HAIRPIN;
    flow.client.copy(client);
    flow.clientPort = isReply ? rewrite.destinationPort : key.ports >>> 16;
    flow.vip.copy(isReply ? rewrite.source : key.destination);
    flow.original.ports = packPorts(flow.clientPort, flow.serverPort);
    flow.original.destination.copy(flow.vip);
    flow.hasVip = !flow.vip.equals(flow.server);
    if (flow.hasVip) flow.status |= HAS_VIP;
  }

  #addVipWithoutBackend(): void {
    const flow = this.#flow;
    const { mesh } = this.#deps;
    flow.hasVip =
      mesh.isVip(flow.scope, flow.server) || mesh.isVip(scopeOf(this.#path.key.owner), flow.server);
    flow.vip.copy(flow.server);
    if (flow.hasVip) flow.status |= HAS_VIP;
  }

  /** Returns the current packet's key on the server's side of NAT. */
  #key(): FlowKey {
    const { verdict, reachedScope } = this.#switch;
    const { key, flow } = this.#path;
    const { protocol } = this.#packet;
    const own = this.#ownKey;
    if (verdict.changed && flow.action !== ACTION_REVERSE) {
      const { source, destination, sourcePort, destinationPort } = flow.rewrite;
      own.set(
        packOwner(flow.outScope, protocol),
        source,
        destination,
        packPorts(sourcePort, destinationPort),
      );
    } else if (scopeOf(key.owner) !== HOST_SCOPE) return key;
    else own.set(packOwner(reachedScope, protocol), key.source, key.destination, key.ports);
    return own;
  }

  /** Checks whether the frame's MAC leads to another endpoint than the address that rules judge. */
  #isMisdirected(): boolean {
    const { decision, verdict } = this.#switch;
    if (decision.action !== 'port' || verdict.kind !== 'pass') return false;
    return decision.port?.has(this.#path.key.destination) === false;
  }

  /** Checks whether a flow of the routing mesh has decided the current packet. */
  #isMeshed(): boolean {
    const { kind } = this.#switch.verdict;
    return kind === 'forward' || kind === 'viaVtep';
  }

  /** Checks whether the routing mesh knows the current packet as a server's. */
  #isReply(): boolean {
    const { kind, changed } = this.#switch.verdict;
    return kind === 'viaVtep' || (changed && this.#path.flow.action === ACTION_REVERSE);
  }

  #isDatagram(): boolean {
    const { protocol, isIcmp, isLaterFragment } = this.#packet;
    return protocol !== PROTO_TCP && !isIcmp && !isLaterFragment;
  }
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
