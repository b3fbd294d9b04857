import type { Clock } from '../../core/capabilities.ts';
import { IPV6_HEADER_BYTES } from '../../core/net/ipv6-headers.ts';
import { Packet, PROTO_TCP, PROTO_UDP, parseFrame } from '../../core/net/packet.ts';
import { type Arena, IOVEC_BYTES } from '../../io/linux/arena.ts';
import type { Outcome, PacketRecorder } from './capture-recorder.ts';
import { CaptureRingWriter } from './capture-ring.ts';

// The `CROSSING_` constants identify where a captured frame enters or leaves the virtual switch.
// Their low two bits are the pcapng direction: 1 is into the switch, 2 is out of it.
/** Capture point of a frame that a task or the host sent to the virtual switch. */
export const CROSSING_PORT_IN = 1;
/** Capture point of a frame that the virtual switch delivers to a task or the host. */
export const CROSSING_PORT_OUT = 2;
/** Capture point of a frame received from a peer node. */
export const CROSSING_PEER_IN = 5;
/** Capture point of a frame sent to a peer node. */
export const CROSSING_PEER_OUT = 6;
const PEER_BIT = 4;
const DIRECTION_BITS = 3;

/** Checks whether a frame was captured to or from a peer, rather than a local switch port. */
export function isPeerCrossing(crossing: number): boolean {
  return (crossing & PEER_BIT) !== 0;
}

/** Returns the pcapng direction of a captured frame: 1 for inbound, 2 for outbound. */
export function directionOf(crossing: number): number {
  return crossing & DIRECTION_BITS;
}

/** Maximum number of concurrent captures. Each capture needs megabytes of ring buffer. */
export const CAPTURES_MAX = 4;

export interface CaptureFilter {
  /** VNIs to capture. HOST_SCOPE selects the frames of the host interface. */
  readonly scopes: readonly number[];
  /** ID of the only switch port to capture. */
  readonly port?: number;
  /** Index in `PeerCounters` of the only peer node whose traffic is captured. */
  readonly peer?: number;
  /**
   * Port or echo identifier of the only flow to capture, together with ICMP errors about that flow.
   * Such a capture leaves other flows on the fast path, and omits coalesced frames.
   */
  readonly clientPort?: number;
  /** Maximum number of bytes to keep of each frame. */
  readonly snaplen: number;
  /**
   * Wall clock minus monotonic clock, for all threads. A thread's own reading is up to a millisecond
   * off, which would put a reply before its request.
   */
  readonly clockOffsetMs?: number;
}

/** Returns the size of a capture's ring buffers, or undefined for the default size. */
export function ringBytesFor({ clientPort }: CaptureFilter): number | undefined {
  return clientPort === undefined ? undefined : 64 * 1024;
}

interface Tap {
  readonly id: number;
  readonly scopes: Int32Array;
  /** {@link PEER_BIT} for traffic with peers, 0 for that of local switch ports, or ANY. */
  readonly kind: number;
  readonly point: number;
  /** {@link CaptureFilter.clientPort}, or ANY. */
  readonly clientPort: number;
  readonly snaplen: number;
  readonly ring: CaptureRingWriter;
  /** Wall clock minus monotonic clock, read once so that clock steps do not affect timestamps. */
  readonly clockOffsetMs: number;
}

const ANY = -1;
/** Minimum size of the quote in an ICMP error: an IPv4 header and 8 bytes (RFC 792). */
const QUOTE_BYTES_MIN = 28;

/**
 * Packet capture on a packet thread: copies matching frames into each capture's ring buffer.
 * A matching frame costs one copy and one clock read. The hooks also pass every frame that enters
 * the switch to the recorder. No method blocks.
 */
export class CaptureHooks {
  /** True if any capture is running. The packet loop checks this before it passes a frame. */
  active = false;
  readonly #arena: Arena;
  readonly #clock: Clock;
  /** Running captures. The list is BOUNDED by {@link CAPTURES_MAX}. */
  #hooks: readonly Tap[] = [];
  readonly #packet = new Packet();
  readonly #recorder: PacketRecorder | undefined;
  /** True between {@link arrived} and {@link decided}. Captured frames then wait for the decision. */
  #isDeciding = false;

  constructor(arena: Arena, clock: Clock, recorder?: PacketRecorder) {
    this.#recorder = recorder;
    this.#arena = arena;
    this.#clock = clock;
  }

  /**
   * Starts a capture, replacing any capture with the same ID.
   *
   * @param ring - Memory from `makeCaptureRing`. This thread must be its only writer.
   * @throws {RangeError} if {@link CAPTURES_MAX} other captures are running
   */
  set(id: number, filter: CaptureFilter, ring: SharedArrayBuffer): void {
    const others = this.#hooks.filter((tap) => tap.id !== id);
    if (others.length >= CAPTURES_MAX) {
      throw new RangeError(`Cannot start capture ${id}: ${CAPTURES_MAX} are already running`);
    }
    const { scopes, port, peer, snaplen } = filter;
    const kind = port !== undefined ? 0 : peer !== undefined ? PEER_BIT : ANY;
    const tap: Tap = {
      id,
      scopes: Int32Array.from(scopes),
      kind,
      point: port ?? peer ?? 0,
      clientPort: filter.clientPort ?? ANY,
      snaplen,
      ring: new CaptureRingWriter(ring),
      clockOffsetMs: filter.clockOffsetMs ?? this.#clock.epochMs() - this.#clock.nowMs(),
    };
    this.#hooks = [...others, tap];
    this.active = true;
  }

  /** Stops a capture. Does nothing if the capture is not running. */
  clear(id: number): void {
    this.#hooks = this.#hooks.filter((tap) => tap.id !== id);
    this.active = this.#hooks.length > 0;
  }

  /** Checks whether a capture may want frames from a port, in a VNI or in HOST_SCOPE. */
  covers(scope: number, sourcePort: number): boolean {
    for (let index = 0; index < this.#hooks.length; index++) {
      const tap = this.#hooks[index];
      if (tap === undefined || !tap.scopes.includes(scope)) continue;
      if (tap.clientPort === ANY || tap.clientPort === sourcePort) return true;
    }
    return false;
  }

  /**
   * Announces a frame before the switch changes it. Call {@link decided} directly after the switch.
   *
   * @param crossing - {@link CROSSING_PORT_IN} or {@link CROSSING_PEER_IN}.
   */
  arrived(crossing: number, scope: number, start: number, bytes: number, nowMs: number): void {
    this.#isDeciding = this.active;
    this.#recorder?.arrived(isPeerCrossing(crossing), scope, start, bytes, nowMs);
  }

  /** Adds the switch's decision to the frame that has arrived. */
  decided(decision: Outcome): void {
    this.#recorder?.decided(decision);
    if (!this.#isDeciding) return;
    this.#isDeciding = false;
    const drop = decision.action === 'drop' ? decision.drop + 1 : 0;
    for (let index = 0; index < this.#hooks.length; index++) {
      this.#hooks[index]?.ring.commit(drop, decision.rule);
    }
  }

  /** See {@link PacketRecorder.admitsConnection}. */
  admitsConnection(): boolean {
    return this.#recorder?.admitsConnection() === true;
  }

  /**
   * Tells the recorder that the frame was dropped after the switch's decision.
   *
   * @param reason - Index for `Counters.drop`.
   * @param answer - Decision about an ICMP error to the sender.
   */
  dropped(reason: number, answer?: Outcome): void {
    this.#recorder?.dropped(reason, answer);
  }

  /**
   * Copies a contiguous frame into every packet capture whose filter matches.
   *
   * @param crossing - Capture point, as one of the `CROSSING_` constants.
   * @param scope - VNI of the frame, or HOST_SCOPE for the host interface.
   * @param point - ID of the switch port, or `PeerCounters` index of the peer node.
   * @param start - Arena offset of the Ethernet header.
   */
  frame(crossing: number, scope: number, point: number, start: number, bytes: number): void {
    const hooks = this.#hooks;
    for (let index = 0; index < hooks.length; index++) {
      const tap = hooks[index];
      if (tap === undefined || !matches(tap, crossing, scope, point)) continue;
      if (tap.clientPort !== ANY && !this.#hasPort(start, bytes, tap.clientPort)) continue;
      const captured = Math.min(bytes, tap.snaplen);
      if (!tap.ring.begin(point, crossing, captured, bytes, this.#timeUs(tap))) continue;
      tap.ring.append(this.#arena.view, start, captured);
      if (!this.#isDeciding) tap.ring.commit();
    }
  }

  /**
   * Copies a frame described by `count` iovecs into every capture whose filter matches. The frame
   * is the last `bytes` bytes. Any earlier bytes are a virtio-net or VXLAN header and are skipped.
   *
   * @param iovecs - Arena offset of the first iovec. All iovecs point into the arena.
   */
  vectors(
    crossing: number,
    scope: number,
    point: number,
    iovecs: number,
    count: number,
    bytes: number,
  ): void {
    const hooks = this.#hooks;
    for (let index = 0; index < hooks.length; index++) {
      const tap = hooks[index];
      if (tap === undefined || !matches(tap, crossing, scope, point)) continue;
      if (tap.clientPort !== ANY) continue;
      const captured = Math.min(bytes, tap.snaplen);
      if (!tap.ring.begin(point, crossing, captured, bytes, this.#timeUs(tap))) continue;
      this.#gather(tap.ring, iovecs, count, bytes, captured);
      if (!this.#isDeciding) tap.ring.commit();
    }
  }

  /** Checks whether a frame, or the packet that its ICMP error quotes, has a port or echo ID. */
  #hasPort(start: number, bytes: number, port: number): boolean {
    const { view } = this.#arena;
    const packet = this.#packet;
    if (parseFrame(view, start, bytes, packet) !== 'none') return false;
    if (packet.sourcePort !== 0 || !packet.isIcmp || packet.isLaterFragment) {
      return packet.sourcePort === port || packet.destinationPort === port;
    }
    const quote = packet.l4Start + packet.l4HeaderBytes;
    const end = packet.ipStart + packet.ipTotalBytes;
    if (quote + QUOTE_BYTES_MIN > end || view.getUint8(quote) >>> 4 !== packet.family) return false;
    const isIpv4 = packet.family === 4;
    const l4 = quote + (isIpv4 ? (view.getUint8(quote) & 15) * 4 : IPV6_HEADER_BYTES);
    if (l4 + 8 > end) return false;
    const protocol = view.getUint8(quote + (isIpv4 ? 9 : 6));
    if (protocol !== PROTO_TCP && protocol !== PROTO_UDP) return view.getUint16(l4 + 4) === port;
    return view.getUint16(l4) === port || view.getUint16(l4 + 2) === port;
  }

  #timeUs(tap: Tap): number {
    return (tap.clockOffsetMs + this.#clock.nowMs()) * 1_000;
  }

  #gather(
    ring: CaptureRingWriter,
    iovecs: number,
    count: number,
    bytes: number,
    captured: number,
  ): void {
    const { view } = this.#arena;
    const base = this.#arena.base | 0; // Packet memory is under 4 GiB: 32 address bits suffice.
    let skip = -bytes;
    for (let index = 0; index < count; index++) {
      skip += view.getInt32(iovecs + index * IOVEC_BYTES + 8, true);
    }
    let left = captured;
    for (let index = 0; index < count && left > 0; index++) {
      const at = iovecs + index * IOVEC_BYTES;
      const start = (view.getInt32(at, true) - base) | 0;
      const length = view.getInt32(at + 8, true);
      const skipped = Math.min(skip, length);
      const taken = Math.min(length - skipped, left);
      ring.append(view, start + skipped, taken);
      skip -= skipped;
      left -= taken;
    }
  }
}

function matches(tap: Tap, crossing: number, scope: number, point: number): boolean {
  if (tap.kind !== ANY && (tap.kind !== (crossing & PEER_BIT) || tap.point !== point)) return false;
  return tap.scopes.includes(scope);
}
