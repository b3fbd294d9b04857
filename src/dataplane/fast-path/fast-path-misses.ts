import { AddressWords } from '../../core/net/address-words.ts';
import { TCP_SYN } from '../../core/net/packet.ts';
import type { Arena } from '../../io/linux/arena.ts';
import { readAt } from '../../io/linux/ffi.ts';
import { VNET_HEADER_BYTES } from '../../io/linux/tap.ts';
import { clampMss } from '../../routing-mesh/mss-clamp.ts';
import { VXLAN_HEADER_BYTES } from '../../vxlan/header.ts';
import { isProbe, PROBE_HEADER_BYTES } from '../../vxlan/path-probe.ts';
import { type CaptureHooks, CROSSING_PEER_IN } from '../capture/capture-hooks.ts';
import { type Counters, dropIndex, trafficIndex } from '../counters.ts';
import type { Ingress } from '../ingress.ts';
import { GSO_NONE, moveHeaderForward, Offload, readOffload } from '../offload.ts';
import type { PathProbes } from '../path-probes.ts';
import { peerCounterIndex } from '../peer-counters.ts';
import type { Peer, Peers } from '../peers.ts';
import type { PortWriter } from '../port-writer.ts';
import type { Switch } from '../switch.ts';
import { LAYOUT } from './bpf/bytecode.ts';
import { PROBE_FRAME_HEADER_BYTES, PROBE_VNI } from './bpf/probe-frame.ts';
import type { FastPathFlows } from './fast-path-flows.ts';
import { isIntact, isOffloadProbe } from './offload-probe.ts';

/** Size of the headers that the kernel and the BPF program put in front of a frame. */
const MISS_HEADROOM_BYTES: number = VNET_HEADER_BYTES + LAYOUT.missBytes;

const MISSES = trafficIndex('fast-path-misses');
const DATAGRAMS_IN = trafficIndex('underlay-datagrams-in');
const BYTES_IN = trafficIndex('underlay-bytes-in');
const PEER_DATAGRAMS_IN = peerCounterIndex('datagrams-in');
const PEER_BYTES_IN = peerCounterIndex('bytes-in');
const PEER_DROPS_IN = peerCounterIndex('drops-in');
const MULTICAST = dropIndex('multicast');
const RUNT = dropIndex('runt');
const UNKNOWN_VTEP = dropIndex('unknown-vtep');
const UNKNOWN_VNI = dropIndex('unknown-vni');
const NOT_ENCRYPTED = dropIndex('not-encrypted');

export interface FastPathMissesDeps {
  readonly arena: Arena;
  readonly counters: Counters;
  readonly vswitch: Switch;
  readonly ports: PortWriter;
  readonly peers: Peers;
  readonly hooks: CaptureHooks;
  readonly probes: Pick<PathProbes, 'receive'>;
  readonly ingress: Pick<Ingress, 'answer'>;
  readonly flows: FastPathFlows;
  readonly encryptedVnis: ReadonlySet<number>;
}

/**
 * Receive path for frames that reached the fast path port and have no entry. The kernel has
 * removed the tunnel headers and coalesced the segments. The rules are those of {@link Ingress}.
 */
export class FastPathMisses {
  readonly #deps: FastPathMissesDeps;
  readonly #offload = new Offload();
  readonly #vtep = new AddressWords();

  constructor(deps: FastPathMissesDeps) {
    this.#deps = deps;
  }

  /**
   * Reads one frame from the TAP `fd` and forwards the frame.
   *
   * @param frame - Arena offset for the frame, behind {@link MISS_HEADROOM_BYTES} of headroom.
   * @param room - Maximum size of the frame.
   * @returns false if the read failed; errno has the reason
   */
  receive(fd: number, frame: number, room: number, nowMs: number): boolean {
    const { arena, counters, peers, probes } = this.#deps;
    const start = frame - MISS_HEADROOM_BYTES;
    const read = readAt(fd, arena.base + start, MISS_HEADROOM_BYTES + room);
    if (read < 0) return false;
    const length = Math.min(read - MISS_HEADROOM_BYTES, room);
    const miss = frame - LAYOUT.missBytes;
    this.#vtep.read(arena.view, miss, 6);
    const vni = arena.view.getInt32(miss + LAYOUT.missVni, true);
    const peer = peers.findOuter(this.#vtep);
    const probe = frame + PROBE_FRAME_HEADER_BYTES;
    const probeBytes = length - PROBE_FRAME_HEADER_BYTES;
    if (length <= 0) counters.drop(RUNT);
    else if (vni === PROBE_VNI && isOffloadProbe(arena.view, frame, length)) {
      readOffload(arena.view, start, this.#offload);
      if (peer?.isKnown === true && isIntact(arena.view, frame, length, this.#offload)) {
        probes.receive(peer, frame + length - PROBE_HEADER_BYTES, PROBE_HEADER_BYTES, nowMs);
      }
    } else if (vni === PROBE_VNI && isProbe(arena.view, probe, probeBytes)) {
      if (peer?.isKnown === true) probes.receive(peer, probe, probeBytes, nowMs);
    } else if (peer?.isKnown !== true) counters.drop(UNKNOWN_VTEP);
    else {
      moveHeaderForward(arena.view, start, LAYOUT.missBytes);
      readOffload(arena.view, frame - VNET_HEADER_BYTES, this.#offload);
      this.#forward(peer, vni, frame, length, nowMs);
    }
    return true;
  }

  #forward(peer: Peer, vni: number, frame: number, length: number, nowMs: number): void {
    const { arena, vswitch, encryptedVnis, flows, hooks, ingress, peers, ports } = this.#deps;
    const { decision, packet } = vswitch;
    const offload = this.#offload;
    const datagrams = this.#count(peer, length);
    const network = vswitch.networks.get(vni);
    const isRefused = encryptedVnis.has(vni) || !peers.acceptsPlaintext(peer, this.#vtep);
    if (network === undefined || isRefused) {
      this.#drop(peer, network === undefined ? UNKNOWN_VNI : NOT_ENCRYPTED, datagrams);
      return;
    }
    hooks.arrived(CROSSING_PEER_IN, vni, frame, length, nowMs);
    if (hooks.active) hooks.frame(CROSSING_PEER_IN, vni, peer.slot, frame, length);
    vswitch.origin.vtep.copy(peer.words);
    vswitch.origin.vtepPort = peer.port;
    flows.arriving(frame);
    vswitch.fromVtep(network, frame, length, offload.needsChecksum, nowMs);
    // Peers send multicast only to the data path port.
    if (decision.action === 'group') decision.toNowhere(MULTICAST);
    hooks.decided(decision);
    if (decision.action === 'drop') this.#drop(peer, decision.drop, datagrams);
    else if (decision.action === 'back') ingress.answer(vni, peer, offload);
    else if (decision.port !== undefined) {
      if ((packet.tcpFlags & TCP_SYN) !== 0) {
        clampMss(arena.view, packet, peer.innerMtuBytes, offload.needsChecksum);
      }
      flows.fromPeer(peer);
      ports.forward(decision.port, packet, offload);
    }
  }

  /** Counts the current frame, and returns the approximate number of its datagrams. */
  #count(peer: Peer, length: number): number {
    const { counters } = this.#deps;
    const { gsoType, gsoBytes } = this.#offload;
    const datagrams = gsoType === GSO_NONE ? 1 : Math.max(1, Math.round(length / (gsoBytes || 1)));
    const bytes = length + datagrams * VXLAN_HEADER_BYTES;
    counters.add(MISSES, 1);
    counters.add(DATAGRAMS_IN, datagrams);
    counters.add(BYTES_IN, bytes);
    peer.count(PEER_DATAGRAMS_IN, datagrams);
    peer.count(PEER_BYTES_IN, bytes);
    return datagrams;
  }

  #drop(peer: Peer, reason: number, datagrams: number): void {
    this.#deps.counters.drop(reason);
    peer.count(PEER_DROPS_IN, datagrams);
  }
}
