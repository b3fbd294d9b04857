import {
  ETHERNET_HEADER_BYTES,
  ETHERTYPE_ARP,
  Packet,
  type ParseFault,
  parseFrame,
  TCP_FIN,
  TCP_RST,
  TCP_SYN,
} from '../../core/net/packet.ts';
import { addressOf, clockGettime, viewAt } from '../../io/linux/ffi.ts';
import { HOST_SCOPE } from '../../routing-mesh/verdict.ts';
import { isNeighborDiscovery } from '../../vxlan/nd.ts';
import { LAYOUT } from '../fast-path/bpf/bytecode.ts';
import { FlowMeters } from '../fast-path/bpf/flow-meters.ts';
import { NOT_RECORDED, placeOf, RecordRings, TICK_MS } from '../fast-path/bpf/record-rings.ts';
import type { RecorderPlace } from './capture-memory.ts';

/** Size of an ARP packet for Ethernet and IPv4 (RFC 826). */
const ARP_BYTES = 28;
/** Size of a Neighbor Solicitation or Advertisement without options (RFC 4861 section 4.3). */
const ND_BYTES = 24;
// Constant from linux/time.h.
const CLOCK_MONOTONIC = 1;
const TCP_CONTROL = TCP_SYN | TCP_FIN | TCP_RST;

/** Fields of the switch's `Decision` that captures and the recorder read. */
export interface Outcome {
  readonly action: 'port' | 'vtep' | 'group' | 'back' | 'drop' | 'keep';
  readonly port: { readonly scope: number } | undefined;
  readonly vni: number;
  readonly drop: number;
  readonly rule: number;
  readonly answerStart: number;
  readonly answerBytes: number;
}

/**
 * Returns the number of bytes of a parsed frame that the recorder may keep. They never include
 * payload, the quote of an ICMP error, or anything behind a header that failed to parse.
 */
export function recordedBytes(packet: Packet, fault: ParseFault): number {
  const { start, length } = packet;
  let bytes = ETHERNET_HEADER_BYTES;
  if (packet.family !== 0) {
    const isNd = fault === 'none' && isNeighborDiscovery(packet);
    const end = packet.l4Start + (isNd ? ND_BYTES : packet.l4HeaderBytes);
    bytes = Math.min(end, packet.ipStart + packet.ipTotalBytes) - start;
  } else if (fault === 'none' && packet.etherType === ETHERTYPE_ARP) bytes += ARP_BYTES;
  return Math.max(0, Math.min(bytes, length, LAYOUT.recordHeadersMax));
}

/** Creates the recorder of a packet thread. Returns undefined if the recorder is off. */
export function openRecorder(
  view: DataView,
  place: RecorderPlace | undefined,
): PacketRecorder | undefined {
  if (place === undefined) return undefined;
  const rings = new RecordRings(viewAt(place.address, place.bytes));
  // `performance.now` would allocate its result. A shared buffer never moves.
  const timespec = new Int32Array(new SharedArrayBuffer(16));
  const address = addressOf(new Uint8Array(timespec.buffer));
  return new PacketRecorder(view, rings, (timeMs) => {
    clockGettime(CLOCK_MONOTONIC, address);
    timeMs[0] = (timespec[0] ?? 0) * 1_000 + (timespec[2] ?? 0) / 1e6;
  });
}

/**
 * Writer of the recorder on a packet thread. Copies the headers of each frame before the switch
 * rewrites them, and stores them once the decision is known. Allocates nothing.
 */
export class PacketRecorder {
  readonly #view: DataView;
  readonly #rings: RecordRings;
  readonly #readClock: (timeMs: Float64Array) => void;
  readonly #timeMs = new Float64Array(1);
  readonly #meters = new FlowMeters();
  readonly #packet = new Packet();
  /** Record of the current frame. */
  readonly #words = new Int32Array(LAYOUT.recordBytes / 4);
  readonly #record = new DataView(this.#words.buffer);
  #start = 0;
  #bytes = 0;
  /** True if the current frame arrived in a flood of new flows, and has no record yet. */
  #isSkipped = false;
  #sender = 0;
  #vni = 0;
  #hash = 0;
  #tick = 0;
  /** Index at which the current frame is stored. */
  #slot = NOT_RECORDED;

  /**
   * @param view - Memory that holds the frames.
   * @param readClock - Stores the monotonic time. A returned number would be allocated.
   */
  constructor(view: DataView, rings: RecordRings, readClock: (timeMs: Float64Array) => void) {
    this.#view = view;
    this.#rings = rings;
    this.#readClock = readClock;
  }

  arrived(isFromPeer: boolean, scope: number, start: number, bytes: number, nowMs: number): void {
    if (isFromPeer) this.#sender = LAYOUT.fromPeer;
    else this.#sender = scope === HOST_SCOPE ? LAYOUT.fromHost : LAYOUT.fromTask;
    this.#vni = scope;
    this.#tick = (nowMs / TICK_MS) & 0xffff;
    this.#start = start;
    this.#bytes = bytes;
    this.#isSkipped = this.#meters.isFlooded(this.#tick);
    if (!this.#isSkipped) this.#copy(start, bytes);
  }

  decided(decision: Outcome): void {
    const { action, rule } = decision;
    const record = this.#record;
    if (this.#isSkipped) {
      if (action !== 'drop' && rule === 0) {
        this.#meters.skip();
        return;
      }
      this.#copyLate();
    }
    if (action === 'port' || action === 'vtep') {
      const { start } = this.#packet;
      record.setUint16(LAYOUT.recordReceiver, this.#view.getUint16(start));
      record.setInt32(LAYOUT.recordReceiver + 2, this.#view.getInt32(start + 2));
      // A packet of the host belongs to the network that it enters.
      if (this.#vni === HOST_SCOPE) {
        this.#vni = action === 'vtep' ? decision.vni : (decision.port?.scope ?? HOST_SCOPE);
      }
    }
    this.#store(action === 'drop' ? decision.drop + 1 : 0, rule);
    if (action === 'back') this.#storeAnswer(decision);
  }

  /** Checks whether the fast path may record the rest of the current SYN's handshake. */
  admitsConnection(): boolean {
    this.#meters.takeConnection();
    return !this.#isSkipped;
  }

  /** Moves the current frame to the ring of the drops. A superframe counts once. */
  dropped(reason: number, answer: Outcome | undefined): void {
    if (this.#isSkipped) this.#copyLate();
    if (this.#record.getUint8(LAYOUT.recordDrop) !== 0) return;
    if (this.#slot !== NOT_RECORDED) this.#rings.erase(this.#slot);
    else this.#meters.omitted -= 1;
    this.#store(reason + 1, 0);
    if (answer?.action === 'back') this.#storeAnswer(answer);
  }

  /** Copies a skipped frame that turns out to be dropped. NAT may have changed the frame. */
  #copyLate(): void {
    this.#isSkipped = false;
    this.#slot = NOT_RECORDED;
    this.#record.setUint8(LAYOUT.recordDrop, 0);
    this.#copy(this.#start, this.#bytes);
  }

  #storeAnswer({ answerStart, answerBytes, rule }: Outcome): void {
    this.#sender |= LAYOUT.fromSwitch;
    this.#copy(answerStart, answerBytes);
    this.#store(0, rule);
  }

  /** Copies a frame's headers into the record, and hashes its flow. */
  #copy(start: number, frameBytes: number): void {
    const view = this.#view;
    const record = this.#record;
    const packet = this.#packet;
    const bytes = recordedBytes(packet, parseFrame(view, start, frameBytes, packet));
    let at = 0;
    for (; at + 4 <= bytes; at += 4) {
      record.setInt32(LAYOUT.recordHeaders + at, view.getInt32(start + at, true), true);
    }
    for (; at < bytes; at++) record.setUint8(LAYOUT.recordHeaders + at, view.getUint8(start + at));
    record.setUint8(LAYOUT.recordHeaderBytes, bytes);
    record.setInt32(LAYOUT.recordFrameBytes, frameBytes, true);
    record.setUint16(LAYOUT.recordReceiver, 0);
    record.setInt32(LAYOUT.recordReceiver + 2, 0);
    // Other frames than IP form one flow per source MAC.
    const isIp = packet.family !== 0;
    const from = isIp ? packet.sourceStart : start + 8;
    const end = from + (isIp ? (packet.family === 6 ? 32 : 8) : bytes >= 12 ? 4 : 0);
    let hash = (packet.sourcePort << 16) | packet.destinationPort;
    for (let word = from; word < end; word += 4) {
      hash = Math.imul(hash ^ (hash >>> 15), 0x9e37_79b1) ^ view.getInt32(word);
    }
    hash = Math.imul(hash ^ (hash >>> 15), 0x9e37_79b1);
    this.#hash = (hash >>> 2) ^ (isIp ? packet.protocol : 0);
  }

  /** Stores the record, unless its flow is heavy. Drops and TCP's control packets are metered apart. */
  #store(drop: number, rule: number): void {
    const meters = this.#meters;
    const record = this.#record;
    const isControl = (this.#packet.tcpFlags & TCP_CONTROL) !== 0;
    const own = drop !== 0 || rule !== 0 ? LAYOUT.ringDrop : isControl ? LAYOUT.ringControl : 0;
    const hash = Math.imul(this.#hash ^ (own << 24) ^ (this.#sender << 16), 0x85eb_ca6b) >>> 2;
    const metered = meters.chooseRing(hash ^ (hash >>> 15), this.#tick);
    record.setUint8(LAYOUT.recordDrop, drop);
    this.#slot = NOT_RECORDED;
    if (metered !== NOT_RECORDED) {
      record.setInt32(LAYOUT.recordPlace, placeOf(this.#sender, this.#vni), true);
      record.setInt32(LAYOUT.recordRule, rule, true);
      record.setInt32(LAYOUT.recordOmitted, meters.omitted, true);
      this.#readClock(this.#timeMs);
      this.#slot = this.#rings.write(own === 0 ? metered : own, this.#words, this.#timeMs);
    }
    meters.omitted = this.#slot === NOT_RECORDED ? meters.omitted + 1 : 0;
  }
}
