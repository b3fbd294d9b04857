import type { BroadcastQueue } from './broadcast-queue.ts';
import { type GossipTuning, retransmitLimit } from './config.ts';
import type { Outbox } from './effects.ts';
import type { MemberTable } from './member-table.ts';
import { isWeftMeta } from './member-tags.ts';
import { encodeMessage, type Message } from './messages.ts';
import {
  COMPOUND_ENTRY_BYTES,
  COMPOUND_HEADER_BYTES,
  COMPOUND_MESSAGES_MAX,
  CRC_HEADER_BYTES,
} from './packet-codec.ts';
import type { PeerAddress } from './peer-address.ts';
import type { Wire } from './wire.ts';

/** First memberlist protocol in which receivers check the CRC (net.go `rawSendMsgPacket`). */
const CRC_VERSION = 5;
/** Minimum size for compression. On smaller packets, LZW costs CPU time and saves few bytes. */
const COMPRESS_BYTES_MIN = 768;

export interface BroadcastSource {
  readonly queue: BroadcastQueue;
  readonly weftOnly: boolean;
}

export interface PacketSenderParts {
  readonly tuning: GossipTuning;
  readonly table: MemberTable;
  readonly outbox: Outbox;
  readonly wire: Wire;
  /** Queues of the broadcasts that piggyback on outgoing gossip packets, in order of priority. */
  readonly queues: readonly BroadcastSource[];
}

/** Packs messages into packets and fills the remaining space with queued broadcasts. */
export class PacketSender {
  readonly #parts: PacketSenderParts;

  constructor(parts: PacketSenderParts) {
    this.#parts = parts;
  }

  /** Sends one packet, filled up with broadcasts. `node` is the receiver, or empty if unknown. */
  send(to: PeerAddress, node: string, messages: readonly Message[]): void {
    const own = messages.map(encodeMessage);
    const usedBytes = own.reduce((sum, part) => sum + part.length + COMPOUND_ENTRY_BYTES, 0);
    this.#emit(to, node, [...own, ...this.#takeBroadcasts(node, usedBytes, own.length)]);
  }

  /** Sends one packet of the queued broadcasts that the member understands, if there are any. */
  sendBroadcasts(to: PeerAddress, node: string): void {
    const broadcasts = this.#takeBroadcasts(node, 0, 0);
    if (broadcasts.length > 0) this.#emit(to, node, broadcasts);
  }

  /** Sends each user message in its own packet. The receiver must support the CRC header. */
  sendUser(to: PeerAddress, messages: readonly Uint8Array[]): void {
    for (const message of messages) this.#push(to, [message], true);
  }

  #takeBroadcasts(node: string, usedBytes: number, usedCount: number): Uint8Array[] {
    const { tuning, table, queues, wire } = this.#parts;
    const limit = retransmitLimit(tuning.retransmitMult, table.size);
    const aroundBytes = wire.packetOverheadBytes + CRC_HEADER_BYTES + COMPOUND_HEADER_BYTES;
    let freeBytes = tuning.packetBytesMax - aroundBytes - usedBytes;
    const meta = table.get(node)?.meta;
    const isWeft = meta !== undefined && isWeftMeta(meta);
    const taken: Uint8Array[] = [];
    for (const { queue, weftOnly } of queues) {
      if (queue.size === 0 || (weftOnly && !isWeft)) continue;
      const countMax = COMPOUND_MESSAGES_MAX - usedCount - taken.length;
      const some = queue.take(freeBytes, COMPOUND_ENTRY_BYTES, limit, countMax);
      for (const bytes of some) freeBytes -= bytes.length + COMPOUND_ENTRY_BYTES;
      taken.push(...some);
    }
    return taken;
  }

  #emit(to: PeerAddress, node: string, messages: readonly Uint8Array[]): void {
    const version = this.#parts.table.get(node)?.versions[1] ?? 0;
    this.#push(to, messages, version >= CRC_VERSION);
  }

  #push({ address, port }: PeerAddress, messages: readonly Uint8Array[], checksum: boolean): void {
    const bytes = this.#parts.wire.sealPacket(messages, checksum, COMPRESS_BYTES_MIN);
    this.#parts.outbox.push({ kind: 'send', to: { address, port }, bytes });
  }
}
