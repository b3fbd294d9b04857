import { viewOf } from '../core/byte-arrays.ts';
import { crc32 } from './checksums.ts';
import { type CompressionDrop, decompress } from './compression.ts';
import type { LabelDrop } from './label.ts';
import { decodeMessage, MESSAGE_TYPE, type Message, type MessageDrop } from './messages.ts';
import type { SealDrop } from './sealing.ts';

/** Size of memberlist's `hasCrc` header: a type byte and the CRC-32 of the rest of the packet. */
export const CRC_HEADER_BYTES = 5;
/** Size of the header of memberlist's compound message, excluding the per-message length fields. */
export const COMPOUND_HEADER_BYTES = 2;
export const COMPOUND_ENTRY_BYTES = 2;
/** Maximum number of messages in one memberlist compound message, whose count field is one byte. */
export const COMPOUND_MESSAGES_MAX = 255;
/**
 * Maximum total decompressed size of the messages in one gossip packet, about the size of the
 * largest UDP datagram. memberlist allows 40 MiB per compressed message.
 */
export const PACKET_DECOMPRESSED_BYTES_MAX = 65_536;
/** Maximum nesting of compound and compressed messages. memberlist sends two levels. */
const DEPTH_MAX = 4;

/** Reason for dropping a gossip packet or a message in it. Each reason has its own counter. */
export type PacketDrop =
  | MessageDrop
  | CompressionDrop
  | LabelDrop
  | SealDrop
  | 'bad-checksum'
  | 'truncated-compound'
  | 'too-deep';

/** Messages of a UDP packet in order, and a reason for each dropped message. */
export interface DecodedPacket {
  readonly messages: readonly Message[];
  readonly drops: readonly PacketDrop[];
}

/**
 * Splits a packet into messages, after label removal and decryption. Never throws. The work is
 * bounded by the packet's length and {@link PACKET_DECOMPRESSED_BYTES_MAX}.
 */
export function decodePacket(bytes: Uint8Array, defaultPort = 0): DecodedPacket {
  let body = bytes;
  if (bytes[0] === MESSAGE_TYPE.hasCrc) {
    body = bytes.subarray(CRC_HEADER_BYTES);
    if (bytes.length < CRC_HEADER_BYTES || viewOf(bytes).getUint32(1) !== crc32(body)) {
      return { messages: [], drops: ['bad-checksum'] };
    }
  }
  const decoder = new PacketDecoder(defaultPort);
  decoder.decode(body, 0);
  return decoder;
}

class PacketDecoder implements DecodedPacket {
  readonly messages: Message[] = [];
  readonly drops: PacketDrop[] = [];
  readonly #defaultPort: number;
  #decompressedLeft = PACKET_DECOMPRESSED_BYTES_MAX;

  constructor(defaultPort: number) {
    this.#defaultPort = defaultPort;
  }

  decode(bytes: Uint8Array, depth: number): void {
    const type = bytes[0];
    if (type !== MESSAGE_TYPE.compound && type !== MESSAGE_TYPE.compress) {
      const message = decodeMessage(bytes, this.#defaultPort);
      if (typeof message === 'string') this.drops.push(message);
      else this.messages.push(message);
    } else if (depth === DEPTH_MAX) this.drops.push('too-deep');
    else if (type === MESSAGE_TYPE.compound) this.#compound(bytes, depth);
    else this.#compressed(bytes, depth);
  }

  #compressed(bytes: Uint8Array, depth: number): void {
    const limits = { inMax: Number.POSITIVE_INFINITY, outMax: this.#decompressedLeft };
    const inner = decompress(bytes, limits);
    if (typeof inner === 'string') {
      // After one message exceeds the limit, drop the packet's other compressed messages too.
      if (inner === 'too-large') this.#decompressedLeft = 0;
      this.drops.push(inner === 'truncated' ? 'bad-compression' : inner);
      return;
    }
    this.#decompressedLeft -= inner.length;
    this.decode(inner, depth + 1);
  }

  #compound(bytes: Uint8Array, depth: number): void {
    const view = viewOf(bytes);
    const count = bytes[1] ?? 0;
    let offset = COMPOUND_HEADER_BYTES + count * COMPOUND_ENTRY_BYTES;
    let whole = count > 0 && offset <= bytes.length;
    for (let index = 0; index < count && whole; index++) {
      const length = view.getUint16(COMPOUND_HEADER_BYTES + index * COMPOUND_ENTRY_BYTES);
      whole = offset + length <= bytes.length;
      if (whole) this.decode(bytes.subarray(offset, offset + length), depth + 1);
      offset += length;
    }
    if (!whole) this.drops.push('truncated-compound');
  }
}

/** Packs 1 to {@link COMPOUND_MESSAGES_MAX} messages. A single one is returned unchanged. */
export function encodeCompound(messages: readonly Uint8Array[]): Uint8Array {
  const [only] = messages;
  if (only !== undefined && messages.length === 1) return only;
  let offset = COMPOUND_HEADER_BYTES + messages.length * COMPOUND_ENTRY_BYTES;
  const bytes = new Uint8Array(messages.reduce((sum, { length }) => sum + length, offset));
  bytes[0] = MESSAGE_TYPE.compound;
  bytes[1] = messages.length;
  const view = viewOf(bytes);
  for (const [index, message] of messages.entries()) {
    view.setUint16(COMPOUND_HEADER_BYTES + index * COMPOUND_ENTRY_BYTES, message.length);
    bytes.set(message, offset);
    offset += message.length;
  }
  return bytes;
}

/** Prepends a CRC header, which receivers verify from memberlist protocol 5 on. */
export function withChecksum(body: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(CRC_HEADER_BYTES + body.length);
  bytes[0] = MESSAGE_TYPE.hasCrc;
  viewOf(bytes).setUint32(1, crc32(body));
  bytes.set(body, CRC_HEADER_BYTES);
  return bytes;
}

/** Packs 1 to {@link COMPOUND_MESSAGES_MAX} messages, without compression or encryption. */
export function encodePacket(messages: readonly Uint8Array[], checksum: boolean): Uint8Array {
  const body = encodeCompound(messages);
  return checksum ? withChecksum(body) : body;
}
