import { AddressWords } from '../core/net/address-words.ts';
import { type Ip, isIpv6 } from '../core/net/ip.ts';
import { TokenBucket } from '../core/token-bucket.ts';
import type { Arena } from '../io/linux/arena.ts';
import { DatagramQueue, type Destination } from '../io/linux/datagram-queue.ts';
import { VNET_HEADER_BYTES } from '../io/linux/tap.ts';
import { kernelPathMtu } from '../io/linux/udp-socket.ts';
import { LINUX_SOCKETS, type SenderOptions } from '../io/linux/vxlan-socket.ts';
import { VXLAN_HEADER_BYTES, writeVxlanHeader } from '../vxlan/header.ts';
import {
  answerProbe,
  countedNonce,
  PROBE_BYTES_MAX,
  PROBE_HEADER_BYTES,
  PROBE_KIND,
  PROBE_REPLY_KIND,
  readProbeReply,
  writeProbe,
} from '../vxlan/path-probe.ts';
import type { DataPlaneCommand, PathEvent } from './commands.ts';
import {
  PROBE_FRAME_HEADER_BYTES,
  PROBE_VNI,
  writeProbeFrame,
} from './fast-path/bpf/probe-frame.ts';
import { writeOffloadProbe } from './fast-path/offload-probe.ts';
import { writePlain } from './offload.ts';
import type { Peer, Peers } from './peers.ts';

/** Rate limit for replies. Allows for more than a thousand peers that search at once. */
const ANSWERS_PER_SECOND = 4_000;
const ANSWERS_BURST = 400;
/** Minimum interval between "packet too big" reports to the control thread, per peer. */
const REFUSAL_INTERVAL_MS = 100;
/** Maximum plausible round-trip time of a PMTU probe. Slower replies are ignored. */
const RTT_US_MAX = 60_000_000;
/** Headroom before a probe, for a VXLAN header or a virtio-net header. */
const HEADROOM_BYTES = 16;

type ProbeCommand = Extract<DataPlaneCommand, { readonly kind: 'probe' }>;

export interface PathProbesDeps extends Pick<SenderOptions, 'calls' | 'sockets'> {
  readonly arena: Arena;
  readonly peers: Peers;
  /** This node's VTEP address. Peers ignore probes from other addresses. */
  readonly address: Ip;
  readonly post: (event: PathEvent) => void;
}

/** Sender of a probe frame, with its virtio-net header, through the BPF program of the fast path. */
export interface ProgramSender {
  readonly sendProbe: (to: Destination, sourcePort: number, frame: number, bytes: number) => void;
}

/**
 * The packet thread's part of path MTU discovery. Sends probes for the control thread, measures
 * their round-trip time, and replies to the probes of peers.
 */
export class PathProbes {
  /** Sender of probes through the fast path's BPF program. Undefined without a fast path. */
  fastPath: ProgramSender | undefined = undefined;
  /** Queue of a socket that is bound to this node's local address. */
  readonly queue: DatagramQueue;
  readonly #deps: PathProbesDeps;
  readonly #buffer: number;
  readonly #answers = new TokenBucket(ANSWERS_PER_SECOND, ANSWERS_BURST);

  constructor(deps: PathProbesDeps) {
    this.#deps = deps;
    const { arena, address, sockets = LINUX_SOCKETS } = deps;
    // Send failures are ignored: a refused probe counts as lost, which is a valid result.
    const fd = sockets.openUdp(address, 0, { oversize: 'tried' });
    this.queue = new DatagramQueue(arena, fd, isIpv6(address), { ...deps, onFailure: () => {} });
    this.#buffer = arena.allocate(HEADROOM_BYTES + PROBE_BYTES_MAX) + HEADROOM_BYTES;
  }

  /** Sends a PMTU probe immediately. Does nothing if the peer is not a cluster member. */
  send(command: ProbeCommand): void {
    const { to, sequence, nonce, sizeBytes, fastPath } = command;
    const { arena, peers } = this.#deps;
    const peer = peers.find(AddressWords.of(to));
    if (peer?.isKnown !== true) return;
    if (fastPath !== undefined) {
      const destination = { words: peer.destination.words, port: fastPath.port, segmentError: 0 };
      this.#sendToFastPath(destination, command);
      return;
    }
    writeProbe(arena.view, this.#buffer, { sizeBytes, sequence, nonce, sentUs: nowUs() });
    this.queue.add(peer.destination, this.#buffer, sizeBytes);
    this.queue.flush();
  }

  /** Sends a probe to a fast path port, inside a frame. */
  #sendToFastPath(to: Destination, command: ProbeCommand): void {
    const { view } = this.#deps.arena;
    const frame = this.#buffer;
    const { via, sourcePort = 0, offload } = command.fastPath ?? {};
    const place = { header: frame - VNET_HEADER_BYTES, start: frame };
    if (offload !== undefined) {
      const bytes = writeOffloadProbe(view, place, offload, command.sizeBytes - VXLAN_HEADER_BYTES);
      const probe = { ...command, sizeBytes: PROBE_HEADER_BYTES, sentUs: nowUs() };
      writeProbe(view, frame + bytes - PROBE_HEADER_BYTES, probe);
      this.fastPath?.sendProbe(to, sourcePort, frame, bytes);
      return;
    }
    const headerBytes = PROBE_FRAME_HEADER_BYTES;
    const room = command.sizeBytes - VXLAN_HEADER_BYTES - headerBytes;
    const sizeBytes = Math.max(PROBE_HEADER_BYTES, room);
    writeProbeFrame(view, frame, sizeBytes);
    writeProbe(view, frame + headerBytes, { ...command, sizeBytes, sentUs: nowUs() });
    if (via === 'program') {
      writePlain(view, place.header);
      this.fastPath?.sendProbe(to, sourcePort, frame, headerBytes + sizeBytes);
      return;
    }
    const start = frame - VXLAN_HEADER_BYTES;
    writeVxlanHeader(view, start, PROBE_VNI);
    this.queue.add(to, start, VXLAN_HEADER_BYTES + headerBytes + sizeBytes);
    this.queue.flush();
  }

  /** Processes a non-VXLAN datagram. Returns true if it is a probe or a probe reply. */
  receive(peer: Peer, offset: number, length: number, nowMs: number): boolean {
    if (length < PROBE_HEADER_BYTES) return false;
    switch (this.#deps.arena.view.getUint8(offset)) {
      case PROBE_KIND:
        return this.#answer(peer, offset, length, nowMs);
      case PROBE_REPLY_KIND:
        return this.#report(peer, offset, length);
      default:
        return false;
    }
  }

  /** Reports the kernel's PMTU to the control thread, after a send failed with EMSGSIZE. */
  refused(destination: Destination, nowMs: number): void {
    const peer = this.#deps.peers.findOuter(destination.words);
    if (peer === undefined || nowMs - peer.refusedMs < REFUSAL_INTERVAL_MS) return;
    peer.refusedMs = nowMs;
    const limitBytes = kernelPathMtu(destination.words.toIp());
    const limit = limitBytes === undefined ? {} : { limitBytes };
    this.#deps.post({ kind: 'pathTooBig', to: peer.address, ...limit });
  }

  close(): void {
    const { sockets = LINUX_SOCKETS } = this.#deps;
    sockets.close(this.queue.fd);
  }

  #answer(peer: Peer, offset: number, length: number, nowMs: number): boolean {
    const bytes = answerProbe(this.#deps.arena.view, offset, length);
    if (bytes === 0) return false;
    const nonce = countedNonce(this.#deps.arena.view, offset);
    if (nonce !== undefined) this.#deps.post({ kind: 'probeArrived', from: peer.address, nonce });
    if (this.#answers.take(nowMs)) {
      this.queue.add(peer.destination, offset, bytes);
      this.queue.flush();
    }
    return true;
  }

  #report(peer: Peer, offset: number, length: number): boolean {
    const reply = readProbeReply(this.#deps.arena.view, offset, length);
    if (reply === undefined) return false;
    const { nonce, sizeBytes, sentUs } = reply;
    const rttUs = Number(nowUs() - sentUs);
    if (rttUs >= 0 && rttUs <= RTT_US_MAX) {
      this.#deps.post({ kind: 'probeReply', from: peer.address, nonce, sizeBytes, rttUs });
    }
    return true;
  }
}

/** Returns the host's monotonic time in microseconds. All threads share this clock. */
function nowUs(): bigint {
  return process.hrtime.bigint() / 1000n;
}
