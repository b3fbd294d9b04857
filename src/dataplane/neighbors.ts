import { GATEWAY_MAC_WORDS, type MacWords } from '../core/net/address.ts';
import { AddressWords } from '../core/net/address-words.ts';
import { hasMacAt, type Packet } from '../core/net/packet.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import { HOST_SCOPE } from '../routing-mesh/verdict.ts';
import {
  ARP_FRAME_BYTES,
  answerArp,
  arpSenderAt,
  arpTargetAt,
  isArpRequest,
} from '../vxlan/arp.ts';
import type { Network } from '../vxlan/fdb.ts';
import {
  isAddressProbe,
  isNeighborSolicitation,
  NEIGHBOR_ADVERTISEMENT_FRAME_BYTES,
  readSolicitedTarget,
  writeNeighborAdvertisement,
} from '../vxlan/nd.ts';
import { dropIndex } from './counters.ts';
import type { Decision } from './decision.ts';
import type { Peer } from './peers.ts';
import type { Port } from './port.ts';

const ARP_MALFORMED = dropIndex('arp-malformed');
const ARP_UNKNOWN = dropIndex('arp-unknown');
const ND_MALFORMED = dropIndex('nd-malformed');
const ND_UNKNOWN = dropIndex('nd-unknown');
const SPOOFED = dropIndex('spoofed');
const LIMITED = dropIndex('neighbor-limited');

export interface NeighborsDeps {
  readonly view: DataView;
  readonly mesh: Mesh;
  readonly networks: ReadonlyMap<number, Network<Port, Peer>>;
  /** Arena offset of the buffer for generated Neighbor Advertisements. */
  readonly scratch: number;
}

/**
 * Proxy for ARP and Neighbor Discovery that replies from the FDB. Neither protocol is ever
 * forwarded, so a task cannot claim another task's address.
 */
export class Neighbors {
  readonly #deps: NeighborsDeps;
  readonly #target = new AddressWords();
  readonly #sender = new AddressWords();

  constructor(deps: NeighborsDeps) {
    this.#deps = deps;
  }

  /** Handles an ARP frame from a switch port. The caller has verified the source MAC. */
  arpFromPort(port: Port, packet: Packet, nowMs: number, decision: Decision): Decision {
    const { view } = this.#deps;
    const { start, length } = packet;
    if (!isArpRequest(view, start, length)) return decision.toNowhere(ARP_MALFORMED);
    const target = this.#target;
    const sender = this.#sender;
    target.read(view, arpTargetAt(start), 4);
    sender.read(view, arpSenderAt(start), 4);
    if (!hasMacAt(view, arpSenderAt(start) - 6, port)) return decision.toNowhere(SPOOFED);
    const mayBe = port.scope === HOST_SCOPE || sender.w3 === 0 || port.has(sender);
    if (!mayBe) return decision.toNowhere(SPOOFED);
    // A request for the sender's own address is a probe (RFC 5227). Silence means that it is free.
    if (target.equals(sender) || port.has(target)) return decision.toNowhere(ARP_UNKNOWN);
    const owner = this.#ownerFor(port.scope, sender.w3 === 0);
    if (owner === undefined) return decision.toNowhere(ARP_UNKNOWN);
    if (!port.neighborAnswers.take(nowMs)) return decision.toNowhere(LIMITED);
    return this.#answerArp(packet, owner, decision);
  }

  /** Handles an ARP request from a kernel VTEP. Replies only for local endpoints. */
  arpFromVtep(network: Network<Port, Peer>, packet: Packet, decision: Decision): Decision {
    const { view } = this.#deps;
    const { start, length } = packet;
    if (!isArpRequest(view, start, length)) return decision.toNowhere(ARP_MALFORMED);
    this.#target.read(view, arpTargetAt(start), 4);
    const endpoint = network.find(this.#target);
    if (endpoint?.port === undefined) return decision.toNowhere(ARP_UNKNOWN);
    return this.#answerArp(packet, endpoint, decision);
  }

  /** Handles Neighbor Discovery from a switch port. The caller has verified the source MAC. */
  ndFromPort(port: Port, packet: Packet, nowMs: number, decision: Decision): Decision {
    const { view } = this.#deps;
    if (!isNeighborSolicitation(view, packet)) return decision.toNowhere(ND_MALFORMED);
    const isHost = port.scope === HOST_SCOPE;
    const isProbe = isAddressProbe(view, packet);
    this.#sender.read(view, packet.sourceStart, 6);
    if (!isHost && !isProbe && !port.has(this.#sender)) return decision.toNowhere(SPOOFED);
    readSolicitedTarget(view, packet, this.#target);
    // Do not reply to the host's duplicate address probes, or to a solicitation for the sender's
    // own address. No reply means that the address is free (RFC 4862 section 5.4).
    if (port.has(this.#target) || (isHost && isProbe)) return decision.toNowhere(ND_UNKNOWN);
    const owner = this.#ownerFor(port.scope, isProbe);
    if (owner === undefined) return decision.toNowhere(ND_UNKNOWN);
    if (!port.neighborAnswers.take(nowMs)) return decision.toNowhere(LIMITED);
    return this.#advertise(packet, owner, decision);
  }

  /** Handles a Neighbor Solicitation from a kernel VTEP. Replies only for local endpoints. */
  ndFromVtep(network: Network<Port, Peer>, packet: Packet, decision: Decision): Decision {
    const { view } = this.#deps;
    if (!isNeighborSolicitation(view, packet)) return decision.toNowhere(ND_MALFORMED);
    readSolicitedTarget(view, packet, this.#target);
    const endpoint = network.find(this.#target);
    if (endpoint?.port === undefined) return decision.toNowhere(ND_UNKNOWN);
    return this.#advertise(packet, endpoint, decision);
  }

  /**
   * Returns the MAC for the target address of an ARP request or Neighbor Solicitation. On the
   * ingress network, an unknown address may belong to a host that connects to a published port.
   * Such addresses resolve to the gateway, and a return flow routes the packets. Duplicate address
   * probes for them get no reply.
   */
  #ownerFor(scope: number, isProbe: boolean): MacWords | undefined {
    const target = this.#target;
    if (scope === HOST_SCOPE || this.#deps.mesh.isVip(scope, target)) return GATEWAY_MAC_WORDS;
    const network = this.#deps.networks.get(scope);
    if (network === undefined) return undefined;
    if (network.isGateway(target)) return GATEWAY_MAC_WORDS;
    const mayBeHost = network.ingress && !isProbe && !target.isLinkLocal;
    return network.find(target) ?? (mayBeHost ? GATEWAY_MAC_WORDS : undefined);
  }

  #answerArp(packet: Packet, owner: MacWords, decision: Decision): Decision {
    answerArp(this.#deps.view, packet.start, owner);
    return decision.toSender('arp', packet.start, ARP_FRAME_BYTES);
  }

  #advertise(packet: Packet, owner: MacWords, decision: Decision): Decision {
    const { view, scratch } = this.#deps;
    writeNeighborAdvertisement(view, scratch, packet, owner, owner === GATEWAY_MAC_WORDS);
    return decision.toSender('nd', scratch, NEIGHBOR_ADVERTISEMENT_FRAME_BYTES);
  }
}
