// A data message above the path MTU travels in pieces. Each repeats the message's header, whose
// reserved bytes number it. Only the whole message has a tag.
//
//   | type 4 | 1 | index | count | receiver index 32 | counter 64 | next bytes of the message |
import type { ChecksumKernel } from '../../core/net/checksum.ts';
import type { Arena } from '../../io/linux/arena.ts';
import { UDP_PAYLOAD_BYTES_MAX } from '../../io/linux/udp-socket.ts';
import { type Counters, dropIndex } from '../counters.ts';
import {
  DATA_COUNTER_OFFSET,
  DATA_HEADER_BYTES,
  MESSAGE_DATA,
} from '../noise/handshake-messages.ts';
import { peerCounterIndex } from '../peer-counters.ts';
import type { SecureSession } from './secure-session.ts';

const PIECE_MARK = (MESSAGE_DATA << 8) | 1;
const INDEX_OFFSET = 2;
const COUNT_OFFSET = 3;
/** Maximum number of messages whose pieces a thread can receive interleaved. */
const ASSEMBLIES_MAX = 8;
/** Arena space of a {@link PieceJoiner}. */
export const JOINER_BYTES: number = ASSEMBLIES_MAX * 65_536;

const INCOMPLETE = dropIndex('incomplete-message');
const PEER_DROPS_IN = peerCounterIndex('drops-in');

/** Returns the number of pieces for a message of `bytes`. All but the last have `pieceBytes`. */
export function countPieces(bytes: number, pieceBytes: number): number {
  const room = pieceBytes - DATA_HEADER_BYTES;
  return ((bytes - DATA_HEADER_BYTES + room - 1) / room) | 0;
}

/**
 * Turns the message at the arena offset `message` into consecutive pieces, in place. They end where
 * the message ends, so the caller leaves room before it for the header of each further piece.
 */
export function splitMessage(
  view: DataView,
  checksum: ChecksumKernel,
  message: number,
  bytes: number,
  pieceBytes: number,
): void {
  const count = countPieces(bytes, pieceBytes);
  const room = pieceBytes - DATA_HEADER_BYTES;
  const first = message - (count - 1) * DATA_HEADER_BYTES;
  const receiver = view.getInt32(message + 4);
  const high = view.getInt32(message + DATA_COUNTER_OFFSET);
  const low = view.getInt32(message + DATA_COUNTER_OFFSET + 4);
  for (let index = 0; index < count; index += 1) {
    const piece = first + index * pieceBytes;
    const from = message + DATA_HEADER_BYTES + index * room;
    view.setInt32(piece, (PIECE_MARK << 16) | (index << 8) | count);
    view.setInt32(piece + 4, receiver);
    view.setInt32(piece + DATA_COUNTER_OFFSET, high);
    view.setInt32(piece + DATA_COUNTER_OFFSET + 4, low);
    checksum.copy(from, piece + DATA_HEADER_BYTES, Math.min(room, message + bytes - from));
  }
}

/** Checks whether the datagram at the arena offset `at` is a piece of a message. */
export function isPiece(view: DataView, at: number, length: number): boolean {
  const isMarked = length > DATA_HEADER_BYTES && view.getUint16(at) === PIECE_MARK;
  return isMarked && view.getUint8(at + COUNT_OFFSET) > 1;
}

/** Buffer in which the pieces of one message are joined. */
export class Assembly {
  /** Arena offset of the message. */
  readonly message: number;
  bytes = 0;
  pieces = 0;
  /** Undefined while the buffer is free. */
  session: SecureSession | undefined = undefined;

  constructor(message: number) {
    this.message = message;
  }
}

/**
 * Joins the pieces of messages. Pieces must arrive in order. One lost piece costs a whole
 * superframe, so after any failure the session asks its peer for single segments.
 */
export class PieceJoiner {
  readonly #view: DataView;
  readonly #checksum: ChecksumKernel;
  readonly #counters: Counters;
  readonly #assemblies: readonly Assembly[];
  #evictions = 0;

  constructor(arena: Arena, checksum: ChecksumKernel, counters: Counters) {
    this.#view = arena.view;
    this.#checksum = checksum;
    this.#counters = counters;
    // The offset of 2 aligns the inner IP header.
    const allocate = () => new Assembly(arena.allocate(JOINER_BYTES / ASSEMBLIES_MAX) + 2);
    this.#assemblies = Array.from({ length: ASSEMBLIES_MAX }, allocate);
  }

  /**
   * Copies the piece at the arena offset `at`. After the last piece, returns the message, which is
   * not authenticated yet and stays valid until the next call.
   */
  add(session: SecureSession, at: number, length: number): Assembly | undefined {
    const index = this.#view.getUint8(at + INDEX_OFFSET);
    const assembly =
      this.#find(session, at) ?? (index === 0 ? this.#begin(session, at) : undefined);
    const bytes = length - DATA_HEADER_BYTES;
    if (assembly?.pieces !== index || assembly.bytes + bytes > UDP_PAYLOAD_BYTES_MAX) {
      if (assembly !== undefined) this.#abandon(assembly);
      this.#drop(session, 1);
      return undefined;
    }
    this.#checksum.copy(at + DATA_HEADER_BYTES, assembly.message + assembly.bytes, bytes);
    assembly.bytes += bytes;
    assembly.pieces += 1;
    if (assembly.pieces < this.#view.getUint8(at + COUNT_OFFSET)) return undefined;
    assembly.session = undefined;
    return assembly;
  }

  #find(session: SecureSession, piece: number): Assembly | undefined {
    const view = this.#view;
    const counter = piece + DATA_COUNTER_OFFSET;
    for (let index = 0; index < ASSEMBLIES_MAX; index += 1) {
      const assembly = this.#assemblies[index] as Assembly;
      if (assembly.session !== session) continue;
      const own = assembly.message + DATA_COUNTER_OFFSET;
      const isSameLane = view.getInt32(own) === view.getInt32(counter);
      if (isSameLane && view.getInt32(own + 4) === view.getInt32(counter + 4)) return assembly;
    }
    return undefined;
  }

  /** Starts a message in a free buffer. If there is none, the buffers take turns to give way. */
  #begin(session: SecureSession, piece: number): Assembly {
    let index = 0;
    while (this.#assemblies[index]?.session !== undefined) index += 1;
    if (index === ASSEMBLIES_MAX) {
      index = this.#evictions;
      this.#evictions = (index + 1) % ASSEMBLIES_MAX;
    }
    const assembly = this.#assemblies[index] as Assembly;
    this.#abandon(assembly);
    this.#checksum.copy(piece, assembly.message, DATA_HEADER_BYTES);
    assembly.session = session;
    assembly.bytes = DATA_HEADER_BYTES;
    assembly.pieces = 0;
    return assembly;
  }

  #abandon(assembly: Assembly): void {
    if (assembly.session !== undefined) this.#drop(assembly.session, assembly.pieces);
    assembly.session = undefined;
  }

  #drop(session: SecureSession, pieces: number): void {
    this.#counters.dropMany(INCOMPLETE, pieces);
    session.peer.count(PEER_DROPS_IN, pieces);
    session.offers.refuseSuperframes();
  }
}
