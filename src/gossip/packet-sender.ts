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

/**
 * First memberlist protocol version in which receivers check a packet's CRC (net.go
 * `rawSendMsgPacket`).
 */
const CRC_VERSION = 5;
/**
 * Minimum size at which a gossip packet is compressed. On smaller packets, LZW saves few bytes and
 * costs sender and receiver CPU time.
 */
const COMPRESS_BYTES_MIN = 768;

/** Queue of gossip broadcasts, with a flag that restricts them to weft nodes. */
export interface BroadcastSource {
  readonly queue: BroadcastQueue;
  /** True if only weft nodes understand the queued broadcasts. */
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

  /**
   * Sends `messages` in one packet, followed by piggybacked broadcasts.
   *
   * @param node - Name of the receiver, or empty if unknown.
   */
  send(to: PeerAddress, node: string, messages: readonly Message[]): void {
    const own = messages.map(encodeMessage);
    const usedBytes = own.reduce((sum, part) => sum + part.length + COMPOUND_ENTRY_BYTES, 0);
    this.#emit(to, node, [...own, ...this.#takeBroadcasts(node, usedBytes, own.length)]);
  }

  /**
   * Sends a member one packet of queued gossip broadcasts, if any are queued that the member
   * understands.
   */
  sendBroadcasts(to: PeerAddress, node: string): void {
    const broadcasts = this.#takeBroadcasts(node, 0, 0);
    if (broadcasts.length > 0) this.#emit(to, node, broadcasts);
  }

  /**
   * Sends each encoded memberlist user message in its own UDP packet. The receiver must support
   * memberlist's CRC header.
   */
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
