import { GATEWAY_MAC_WORDS } from '../core/net/address.ts';
import type { Ip } from '../core/net/ip.ts';
import { Packet, parseFrame, TCP_RST, writeMacWords } from '../core/net/packet.ts';
import { TokenBucket } from '../core/token-bucket.ts';
import { VNET_HEADER_BYTES } from '../io/linux/tap.ts';
import {
  IS_GONE,
  IS_SEARCHING,
  isLive,
  REPEAT_TICKS_MAX,
} from '../routing-mesh/connections/connection-status.ts';
import { FlowKey } from '../routing-mesh/connections/flow-key.ts';
import { TICK_MS } from '../routing-mesh/connections/ticks.ts';
import { ACTION_FORWARD, Flow } from '../routing-mesh/flow.ts';
import type { Mesh } from '../routing-mesh/mesh.ts';
import { Rewrite, rewritePacket } from '../routing-mesh/nat.ts';
import type { Port } from './port.ts';
import type { Switch } from './switch.ts';

/** Interval between checks of the searches. Another thread may get a backend's answer. */
export const SEARCH_CHECK_MS = 10;
/** Rate limit and burst size of the copies, and their maximum total size. */
const COPIES_PER_SECOND = 256;
const COPIES_BURST = 1_024;
const BYTES_MAX = 2 ** 20;

export interface KeptSegment {
  readonly portId: number;
  /** Virtio header and frame, as the client sent them. */
  readonly bytes: Uint8Array;
  readonly key: FlowKey;
  /** Backend that got the original. */
  readonly guess: Ip;
  readonly sinceMs: number;
}

export interface SearchDataDeps {
  readonly view: DataView;
  readonly mesh: Mesh;
  readonly vswitch: Switch;
}

/**
 * Copies of the data that clients send while a search guesses their backend. A wrong backend discards
 * that data, and after a slow handshake the client's retransmission can be a minute away.
 */
export class SearchData {
  readonly #deps: SearchDataDeps;
  readonly #copies = new TokenBucket(COPIES_PER_SECOND, COPIES_BURST);
  readonly #packet = new Packet();
  readonly #flow = new Flow();
  /** Segments in the order of their arrival. BOUNDED by {@link BYTES_MAX}. */
  readonly #kept = new Set<KeptSegment>();
  #bytes = 0;
  #checkedMs = 0;

  constructor(deps: SearchDataDeps) {
    this.#deps = deps;
  }

  get isEmpty(): boolean {
    return this.#kept.size === 0;
  }

  /** Copies the frame that the switch has just decided about, if it takes data to a guessed backend. */
  observe(sender: Port, nowMs: number): void {
    const { status, action } = this.#deps.mesh.path.flow;
    if ((status & IS_SEARCHING) !== 0 && action === ACTION_FORWARD) this.#keep(sender, nowMs);
  }

  /** Forgets the copies of finished searches, and passes on those that the right backend has missed. */
  release(nowMs: number, resend: (segment: KeptSegment) => void): void {
    if (Math.abs(nowMs - this.#checkedMs) < SEARCH_CHECK_MS) return;
    this.#checkedMs = nowMs;
    const flow = this.#flow;
    for (const segment of this.#kept) {
      this.#deps.mesh.table.read(segment.key, flow);
      const isRecent = Math.abs(nowMs - segment.sinceMs) <= REPEAT_TICKS_MAX * TICK_MS;
      // A search has no flow for a moment, while another thread moves it to the next backend.
      const isFound = flow.action === ACTION_FORWARD && (flow.status & IS_SEARCHING) === 0;
      if (isRecent && !isFound) continue;
      this.#kept.delete(segment);
      this.#bytes -= segment.bytes.length;
      const isWanted = isRecent && isLive(flow.status) && (flow.status & IS_GONE) === 0;
      if (isWanted && flow.rewrite.destination.toIp() !== segment.guess) resend(segment);
    }
  }

  #keep(sender: Port, nowMs: number): void {
    const { mesh, vswitch } = this.#deps;
    const { packet, decision } = vswitch;
    const isSent = decision.isTracked && (decision.action === 'port' || decision.action === 'vtep');
    if (!isSent || !hasData(packet)) return;
    if (this.#bytes + packet.length > BYTES_MAX || !this.#copies.take(nowMs)) return;
    const key = new FlowKey();
    key.copy(mesh.path.key);
    const bytes = this.#copyBeforeNat(sender, key);
    const guess = mesh.path.flow.rewrite.destination.toIp();
    this.#kept.add({ portId: sender.id, bytes, key, guess, sinceMs: nowMs });
    this.#bytes += bytes.length;
  }

  #copyBeforeNat(sender: Port, { source, destination, ports }: FlowKey): Uint8Array {
    const { view, vswitch } = this.#deps;
    const { start, length } = vswitch.packet;
    const offset = view.byteOffset + start - VNET_HEADER_BYTES;
    const bytes = new Uint8Array(view.buffer, offset, VNET_HEADER_BYTES + length).slice();
    const copy = new DataView(bytes.buffer);
    const to = new Rewrite();
    to.source.copy(source);
    to.destination.copy(destination);
    to.sourcePort = ports >>> 16;
    to.destinationPort = ports & 0xffff;
    parseFrame(copy, VNET_HEADER_BYTES, length, this.#packet);
    rewritePacket(copy, this.#packet, to, vswitch.needsChecksum);
    writeMacWords(copy, VNET_HEADER_BYTES, GATEWAY_MAC_WORDS);
    writeMacWords(copy, VNET_HEADER_BYTES + 6, sender);
    return bytes;
  }
}

function hasData(packet: Packet): boolean {
  if (packet.isFragment || packet.isIcmp || (packet.tcpFlags & TCP_RST) !== 0) return false;
  return packet.ipTotalBytes > packet.ipHeaderBytes + packet.l4HeaderBytes;
}
