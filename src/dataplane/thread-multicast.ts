import { AddressWords } from '../core/net/address-words.ts';
import { isEchoRequest, type Packet, PROTO_TCP } from '../core/net/packet.ts';
import { type FlowJudge, FlowParties, Judgment } from '../routing-mesh/connections/flow-judge.ts';
import type { Endpoint, Network } from '../vxlan/fdb.ts';
import type { CaptureHooks } from './capture/capture-hooks.ts';
import { type Counters, dropIndex, trafficIndex } from './counters.ts';
import type { Decision } from './decision.ts';
import type { Egress } from './egress.ts';
import { FragmentPorts } from './multicast/fragment-ports.ts';
import { hasGroupMacAt, isCarriedGroup } from './multicast/group-addresses.ts';
import { type Group, GroupTable } from './multicast/group-table.ts';
import { isReport, PROTO_IGMP } from './multicast/membership-messages.ts';
import type { MulticastCommand } from './multicast/multicast-commands.ts';
import { SenderLimits } from './multicast/sender-limits.ts';
import { GSO_NONE, type Offload } from './offload.ts';
import type { Peer, Peers } from './peers.ts';
import type { Port } from './port.ts';
import type { PortWriter } from './port-writer.ts';
import { isSuperframe } from './segment-headers.ts';
import { Snooping, type SnoopingDeps } from './snooping.ts';
import type { Switch, SwitchMulticast } from './switch.ts';

const MULTICAST = dropIndex('multicast');
const NO_MEMBERS = dropIndex('no-members');
const MULTICAST_LIMITED = dropIndex('multicast-limited');
const REPORT_LIMITED = dropIndex('report-limited');
const SPOOFED = dropIndex('spoofed');
const SPOOFED_VTEP = dropIndex('spoofed-vtep');
const BAD_OFFLOAD = dropIndex('bad-offload');
const RULE = dropIndex('rule');
const RULE_PENDING = dropIndex('rule-pending');
const PORT_COPIES = trafficIndex('multicast-port-copies');
const PEER_COPIES = trafficIndex('multicast-peer-copies');

export interface ThreadMulticastDeps extends SnoopingDeps {
  readonly vswitch: Switch;
  readonly counters: Counters;
  readonly hooks: Pick<CaptureHooks, 'dropped'>;
  readonly judge: FlowJudge;
  readonly peers: Peers;
  readonly ports: Pick<PortWriter, 'forward'>;
  readonly egress: Pick<Egress, 'send' | 'flush' | 'completeChecksum'>;
  readonly allPorts: () => Iterable<Port>;
}

interface MulticastNetwork {
  readonly vni: number;
  readonly groups: GroupTable;
  readonly limits: SenderLimits;
}

/**
 * A packet thread's part of multicast. The switch asks it for a decision about each frame to a
 * group MAC. The action `group` then needs {@link replicate} for a frame from a switch port, or
 * {@link admit} and {@link member} for a frame from a peer. Forwarding allocates nothing.
 */
export class ThreadMulticast implements SwitchMulticast {
  readonly snooping: Snooping;
  readonly #deps: ThreadMulticastDeps;
  /** Networks with multicast, by VNI. The map is BOUNDED by the number of networks. */
  readonly #networks = new Map<number, MulticastNetwork>();
  readonly #fragments = new FragmentPorts();
  readonly #flow = new FlowParties();
  readonly #judgment = new Judgment();
  readonly #destination = new AddressWords();
  /** Network, group and sender of the latest frame with the action `group`. */
  #network: MulticastNetwork | undefined;
  #group: Group | undefined;
  #sender: Endpoint<Port, Peer> | undefined;
  /** Number of datagrams in the current frame. */
  #datagrams = 0;

  constructor(deps: ThreadMulticastDeps, isFirst: boolean) {
    this.#deps = deps;
    this.snooping = new Snooping(deps, isFirst);
  }

  apply(command: MulticastCommand, nowMs: number): void {
    const { vni } = command;
    const known = this.#networks.get(vni)?.groups;
    if (command.kind === 'setGroup') {
      const vteps = command.vteps.map((vtep) => AddressWords.of(vtep));
      known?.set({ address: AddressWords.of(command.group), portIds: command.portIds, vteps });
      return;
    }
    const { limit } = command;
    if (limit === undefined) this.#networks.delete(vni);
    else {
      const limits = new SenderLimits(limit.memory, limit.copiesPerSecond);
      this.#networks.set(vni, { vni, groups: known ?? new GroupTable(), limits });
    }
    for (const port of this.#deps.allPorts()) {
      if (port.scope !== vni) continue;
      if (limit === undefined) this.snooping.remove(port);
      else this.snooping.add(port, nowMs);
    }
  }

  portAdded(port: Port, nowMs: number): void {
    if (this.#networks.has(port.scope)) this.snooping.add(port, nowMs);
  }

  /** Decides about the switch's current frame, whose source MAC is that of `port`. */
  fromPort(port: Port, nowMs: number): Decision {
    const { view, vswitch } = this.#deps;
    const { decision, packet } = vswitch;
    const network = this.#networks.has(port.scope) ? vswitch.networks.get(port.scope) : undefined;
    if (network === undefined || (packet.family === 6 && port.address6 === undefined)) {
      return decision.toNowhere(MULTICAST);
    }
    if (!isReport(view, packet)) return this.#decide(network, SPOOFED);
    // A report speaks only for its port, so its source address does not matter.
    const isTaken = this.snooping.report(port, packet, nowMs);
    return isTaken ? decision.keep() : decision.toNowhere(REPORT_LIMITED);
  }

  /** Decides about the switch's current frame, whose source MAC is not behind another VTEP. */
  fromVtep(network: Network<Port, Peer>): Decision {
    return this.#decide(network, SPOOFED_VTEP);
  }

  #decide(network: Network<Port, Peer>, spoofed: number): Decision {
    const { view, vswitch } = this.#deps;
    const { decision, packet } = vswitch;
    const { client } = this.#flow;
    const destination = this.#destination;
    const multicast = this.#networks.get(network.vni);
    if (multicast === undefined || !isCarriedProtocol(packet)) return decision.toNowhere(MULTICAST);
    destination.read(view, packet.destinationStart, packet.family);
    if (!isCarriedGroup(destination) || !hasGroupMacAt(view, packet.start, destination)) {
      return decision.toNowhere(MULTICAST);
    }
    const sender = network.byMacAt(view, packet.start + 6);
    if (sender === undefined) return decision.toNowhere(MULTICAST);
    client.read(view, packet.sourceStart, packet.family);
    if (network.find(client) !== sender) return decision.toNowhere(spoofed);
    const group = multicast.groups.find(destination);
    if (group === undefined || copiesFor(group, sender) === 0) {
      return decision.toNowhere(NO_MEMBERS);
    }
    this.#network = multicast;
    this.#group = group;
    this.#sender = sender;
    return decision.toGroup(network.vni);
  }

  /**
   * Copies the current frame to the other local members, and to the peers with members.
   *
   * @returns 0, or the MTU to report to the sender if an IPv6 packet was too big for a peer
   */
  replicate(offload: Offload, nowMs: number): number {
    const { vswitch, ports } = this.#deps;
    const { packet } = vswitch;
    const group = this.#group;
    if (group === undefined) return 0;
    const isSingle = offload.gsoType === GSO_NONE;
    if (!isSingle && !isSuperframe(packet, offload)) return this.#drop(BAD_OFFLOAD, 1);
    const payloadBytes = packet.ipTotalBytes - packet.ipHeaderBytes - packet.l4HeaderBytes;
    const datagrams = isSingle ? 1 : Math.max(1, Math.ceil(payloadBytes / offload.gsoBytes));
    if (!this.admit(datagrams, nowMs)) return 0;
    // Members come first, because the VXLAN header overwrites the virtio-net header.
    for (let index = 0; index < group.portIds.length; index += 1) {
      const port = this.member(index);
      if (port !== undefined) ports.forward(port, packet, offload);
    }
    return group.vteps.length === 0 ? 0 : this.#sendToPeers(group, offload);
  }

  #sendToPeers({ vteps }: Group, offload: Offload): number {
    const { counters, vswitch, egress, peers } = this.#deps;
    const { decision, packet } = vswitch;
    if (offload.gsoType === GSO_NONE && offload.needsChecksum) {
      // The checksum is completed in place, which must happen only once.
      if (!egress.completeChecksum(packet, offload)) return 0;
      offload.clear();
    }
    let smallestMtuBytes = 0;
    for (let index = 0; index < vteps.length; index += 1) {
      const peer = peers.find(vteps[index] as AddressWords);
      if (peer === undefined) continue;
      const mtuBytes = egress.send(packet, offload, decision.vni, peer);
      if (mtuBytes === 0) counters.add(PEER_COPIES, this.#datagrams);
      else if (smallestMtuBytes === 0 || mtuBytes < smallestMtuBytes) smallestMtuBytes = mtuBytes;
    }
    egress.flush();
    return smallestMtuBytes;
  }

  /** Charges the sender for all copies of the current frame. Counts a drop above the rate limit. */
  admit(datagrams: number, nowMs: number): boolean {
    const network = this.#network;
    const sender = this.#sender;
    if (network === undefined || sender === undefined || this.#group === undefined) return false;
    const copies = datagrams * copiesFor(this.#group, sender);
    if (!network.limits.take(sender.address | 0, copies, nowMs)) {
      this.#drop(MULTICAST_LIMITED, datagrams);
      return false;
    }
    const { packet } = this.#deps.vswitch;
    const flow = this.#flow;
    this.#datagrams = datagrams;
    flow.scope = network.vni;
    flow.protocol = packet.protocol;
    flow.serverPort = packet.isIcmp ? 0 : this.#fragments.portOf(network.vni, packet);
    return true;
  }

  /** Number of local members of the current frame's group. */
  get members(): number {
    return this.#group?.portIds.length ?? 0;
  }

  /**
   * Returns the port of a local member if the admitted frame goes there, and counts the copy. The
   * rules judge the frame as if the sender had addressed that member.
   */
  member(index: number): Port | undefined {
    const { counters, judge } = this.#deps;
    const port = this.snooping.port(this.#group?.portIds[index] ?? 0);
    if (port === undefined || port === this.#sender?.port) return undefined;
    const judgment = this.#judgment;
    judgment.reset();
    this.#flow.server.setIpv4(port.address | 0);
    judge.judge(this.#flow, judgment, false);
    if (judgment.isAllowed) counters.add(PORT_COPIES, this.#datagrams);
    else counters.dropMany(judgment.isPending ? RULE_PENDING : RULE, this.#datagrams);
    return judgment.isAllowed ? port : undefined;
  }

  #drop(reason: number, datagrams: number): 0 {
    this.#deps.counters.dropMany(reason, datagrams);
    this.#deps.hooks.dropped(reason);
    return 0;
  }
}

/** Counts the copies that this node makes of a frame. A frame from a peer goes to no other peer. */
function copiesFor({ portIds, vteps }: Group, { port }: Endpoint<Port, Peer>): number {
  if (port === undefined) return portIds.length;
  return portIds.length - (portIds.includes(port.id) ? 1 : 0) + vteps.length;
}

/** Checks for an IP packet that cannot change a receiver's memberships, routes or connections. */
function isCarriedProtocol(packet: Packet): boolean {
  if (packet.family === 0) return false;
  if (packet.isIcmp) return packet.isLaterFragment || isEchoRequest(packet);
  return packet.protocol !== PROTO_IGMP && packet.protocol !== PROTO_TCP;
}
