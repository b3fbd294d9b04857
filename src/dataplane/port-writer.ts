import type { ChecksumKernel } from '../core/net/checksum.ts';
import { ETHERNET_HEADER_BYTES, type Packet, PROTO_TCP } from '../core/net/packet.ts';
import { type Arena, IOVEC_BYTES } from '../io/linux/arena.ts';
import { EINVAL, EIO, errno, writeAt, writev } from '../io/linux/ffi.ts';
import { VNET_HEADER_BYTES } from '../io/linux/tap.ts';
import { type CaptureHooks, CROSSING_PORT_OUT } from './capture/capture-hooks.ts';
import type { Coalescer } from './coalesce.ts';
import { type Counters, dropIndex, trafficIndex } from './counters.ts';
import type { Answer } from './decision.ts';
import { GSO_NONE, type Offload, writeNeedsChecksum, writeSuperframe } from './offload.ts';
import { TCP_CHECKSUM_OFFSET, UDP_CHECKSUM_OFFSET } from './partial-checksum.ts';
import type { Port } from './port.ts';
import { HEADER_SLOT_BYTES, isSuperframe, SegmentHeaders } from './segment-headers.ts';

const FRAMES_OUT = trafficIndex('port-frames-out');
const BYTES_OUT = trafficIndex('port-bytes-out');
const PORT_DOWN = dropIndex('port-down');
const PORT_WRITE_FAILED = dropIndex('port-write-failed');
const ANSWERS: Readonly<Record<Answer, number>> = {
  arp: trafficIndex('arp-replies'),
  nd: trafficIndex('nd-replies'),
  echo: trafficIndex('echo-replies'),
  reset: trafficIndex('tcp-resets'),
  'too-big': trafficIndex('too-big-answers'),
  unreachable: trafficIndex('unreachable-answers'),
  'port-taken': trafficIndex('taken-ports'),
};

/** System calls that write to a TAP. Tests simulate kernels that refuse superframes with them. */
export interface TapCalls {
  readonly write: (fd: number, address: number, length: number) => number;
  readonly writev: (fd: number, vectors: number, count: number) => number;
  /** Returns the errno of the last failed system call. */
  readonly errno: () => number;
}

const LINUX_CALLS: TapCalls = { write: writeAt, writev, errno };

export interface PortWriterDeps {
  readonly arena: Arena;
  readonly checksum: ChecksumKernel;
  readonly counters: Counters;
  readonly hooks: CaptureHooks;
  readonly calls?: TapCalls;
}

/**
 * Writer of frames to TAPs, which also counts the results. If the kernel refuses a TCP or UDP
 * superframe, the writer segments it in software. That switch port then gets no more superframes of
 * that protocol.
 */
export class PortWriter {
  readonly #arena: Arena;
  readonly #counters: Counters;
  readonly #hooks: CaptureHooks;
  readonly #calls: TapCalls;
  readonly #headers: SegmentHeaders;
  /** Arena offset of the buffer for one segment's headers. The virtio-net header precedes it. */
  readonly #slot: number;
  /** Iovecs of one segment: its headers and its payload. */
  readonly #iovecs: number;

  constructor({ arena, checksum, counters, hooks, calls = LINUX_CALLS }: PortWriterDeps) {
    this.#arena = arena;
    this.#counters = counters;
    this.#hooks = hooks;
    this.#calls = calls;
    this.#headers = new SegmentHeaders(arena.view, checksum);
    this.#slot = arena.allocate(VNET_HEADER_BYTES + HEADER_SLOT_BYTES) + VNET_HEADER_BYTES;
    this.#iovecs = arena.allocate(2 * IOVEC_BYTES);
  }

  /** Writes the frame at the offset `frame`, which its virtio-net header must precede. */
  write(port: Port, frame: number, frameBytes: number): void {
    this.#capture(port, frame, frameBytes);
    this.#count(this.#writeWhole(port, frame, frameBytes), frameBytes);
  }

  /** Forwards a frame from another TAP with its virtio-net header, which `offload` describes. */
  forward(port: Port, packet: Packet, offload: Offload): void {
    const { start, length } = packet;
    if (offload.gsoType === GSO_NONE || !isSuperframe(packet, offload)) {
      this.write(port, start, length);
      return;
    }
    this.#capture(port, start, length);
    if (port.takesSuperframes(packet.protocol)) {
      const written = this.#writeWhole(port, start, length);
      if (!this.#isRefused(written)) {
        this.#count(written, length);
        return;
      }
    }
    const headerBytes = packet.l4Start + packet.l4HeaderBytes - start;
    const payloadBytes = ETHERNET_HEADER_BYTES + packet.ipTotalBytes - headerBytes;
    const { gsoBytes } = offload;
    this.#writeSegments(port, packet, gsoBytes, payloadBytes, gsoBytes);
  }

  /** Writes a superframe that was coalesced from a peer's datagrams. `packet` has its headers. */
  writeJoined(port: Port, packet: Packet, joined: Coalescer): void {
    const { iovecs, iovecCount, headerBytes, payloadBytes, gsoBytes } = joined;
    const header = packet.start - VNET_HEADER_BYTES;
    writeSuperframe(this.#arena.view, header, joined);
    this.#arena.setIovec(iovecs, header, VNET_HEADER_BYTES + headerBytes + gsoBytes);
    const frameBytes = headerBytes + payloadBytes;
    if (this.#hooks.active) {
      const { scope, id } = port;
      this.#hooks.vectors(CROSSING_PORT_OUT, scope, id, iovecs, iovecCount, frameBytes);
    }
    if (port.takesSuperframes(packet.protocol)) {
      const written = this.#calls.writev(port.fd, this.#arena.base + iovecs, iovecCount);
      if (!this.#isRefused(written)) {
        this.#count(written, frameBytes);
        return;
      }
    }
    this.#writeSegments(port, packet, gsoBytes, payloadBytes, joined.stride);
  }

  /** Counts a reply that the data plane generated, such as an ARP reply or a TCP reset. */
  countAnswer(answer: Answer): void {
    this.#counters.add(ANSWERS[answer], 1);
  }

  #capture(port: Port, frame: number, frameBytes: number): void {
    if (!this.#hooks.active) return;
    this.#hooks.frame(CROSSING_PORT_OUT, port.scope, port.id, frame, frameBytes);
  }

  #writeWhole(port: Port, frame: number, frameBytes: number): number {
    const start = this.#arena.base + frame - VNET_HEADER_BYTES;
    return this.#calls.write(port.fd, start, VNET_HEADER_BYTES + frameBytes);
  }

  #isRefused(written: number): boolean {
    return written < 0 && this.#calls.errno() === EINVAL;
  }

  /**
   * Writes a GSO superframe that a TAP refused as separate segments. If the TAP accepts a segment,
   * it gets no more superframes of this protocol.
   *
   * @param stride - Distance between the payloads of two segments.
   */
  #writeSegments(
    port: Port,
    packet: Packet,
    gsoBytes: number,
    payloadBytes: number,
    stride: number,
  ): void {
    const headers = this.#headers;
    const slot = this.#slot;
    const payload = packet.l4Start + packet.l4HeaderBytes;
    const checksumOffset =
      packet.protocol === PROTO_TCP ? TCP_CHECKSUM_OFFSET : UDP_CHECKSUM_OFFSET;
    const header = slot - VNET_HEADER_BYTES;
    const checksumStart = packet.l4Start - packet.start;
    writeNeedsChecksum(this.#arena.view, header, checksumStart, checksumOffset);
    headers.begin(packet, 0);
    this.#arena.setIovec(this.#iovecs, header, VNET_HEADER_BYTES + headers.bytes);
    let isAccepted = false;
    let done = 0;
    for (let index = 0; done < payloadBytes; index += 1) {
      const bytes = Math.min(gsoBytes, payloadBytes - done);
      headers.write(packet, slot, index, done, bytes, done + bytes === payloadBytes);
      this.#arena.setIovec(this.#iovecs + IOVEC_BYTES, payload + index * stride, bytes);
      const written = this.#calls.writev(port.fd, this.#arena.base + this.#iovecs, 2);
      this.#count(written, headers.bytes + bytes);
      if (written >= 0) isAccepted = true;
      done += bytes;
    }
    if (isAccepted) port.refuseSuperframes(packet.protocol);
  }

  #count(written: number, frameBytes: number): void {
    if (written < 0) {
      // EIO means that the interface is down, for example while its task starts or stops.
      const reason = this.#calls.errno() === EIO ? PORT_DOWN : PORT_WRITE_FAILED;
      this.#counters.drop(reason);
      this.#hooks.dropped(reason);
      return;
    }
    this.#counters.add(FRAMES_OUT, 1);
    this.#counters.add(BYTES_OUT, frameBytes);
  }
}
