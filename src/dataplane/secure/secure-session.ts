import type { Arena } from '../../io/linux/arena.ts';
import type { Destination } from '../../io/linux/datagram-queue.ts';
import {
  DATA_COUNTER_OFFSET,
  DATA_HEADER_BYTES,
  DATA_OVERHEAD_BYTES,
  dataHeader,
} from '../noise/handshake-messages.ts';
import { type Keypair, SESSION_LANES_MAX } from '../noise/keypairs.ts';
import { REPLAY_WINDOW_WORDS, ReplayWindow } from '../noise/replay-window.ts';
import type { Peer, SendingSession } from '../peers.ts';
import type { AeadProvider, RecordOpener, RecordSealer } from './aead.ts';
import { Offers, PACKING_FLAGS_OFFSET } from './packing.ts';

/** Per-thread resources that a session needs for encryption. */
export interface SecureSessionDeps {
  readonly arena: Arena;
  readonly aead: AeadProvider;
  /** Index of the packet thread. Each thread has its own range of nonce counters, its lane. */
  readonly lane: number;
}

interface SharedWords {
  /** Memory for {@link SESSION_LANES_MAX} replay windows. */
  readonly replayWords: Int32Array;
  readonly offerWords: Int32Array;
}

/** Session with a peer on one packet thread. Encrypts and decrypts messages in the arena. */
export class SecureSession implements SendingSession {
  readonly peer: Peer;
  readonly localIndex: number;
  /** True if the peer is known to have the keys. Only such a session is used for sending. */
  isConfirmed: boolean;
  /** Time at which this packet thread installed the encryption session, on the monotonic clock. */
  readonly installedAtMs: number;
  // Numbers of data messages and keepalives since the last report to the control thread.
  sent = 0;
  received = 0;
  keepalivesSent = 0;
  keepalivesReceived = 0;
  readonly offers: Offers;
  readonly #arena: Arena;
  readonly #sealer: RecordSealer;
  readonly #opener: RecordOpener;
  readonly #windows: readonly ReplayWindow[];
  readonly #header0: number;
  readonly #header4: number;

  /**
   * @param shared - State that all packet threads share.
   * @param installedAtMs - Current time on the monotonic clock.
   */
  constructor(
    deps: SecureSessionDeps,
    peer: Peer,
    keypair: Keypair,
    { replayWords, offerWords }: SharedWords,
    isConfirmed: boolean,
    installedAtMs: number,
  ) {
    const { arena, aead, lane } = deps;
    const { localIndex, remoteIndex, sendKey, receiveKey } = keypair;
    const header = dataHeader(remoteIndex);
    const view = new DataView(header.buffer);
    this.peer = peer;
    this.offers = new Offers(offerWords);
    this.localIndex = localIndex;
    this.isConfirmed = isConfirmed;
    this.installedAtMs = installedAtMs;
    this.#arena = arena;
    this.#header0 = view.getInt32(0);
    this.#header4 = view.getInt32(4);
    this.#sealer = aead.sealer(sendKey, header, lane);
    this.#opener = aead.opener(receiveKey, dataHeader(localIndex));
    this.#windows = Array.from(
      { length: SESSION_LANES_MAX },
      (_, index) => new ReplayWindow(replayWords, index * REPLAY_WINDOW_WORDS),
    );
  }

  /** Underlay address and port to which the session's encrypted messages are sent. */
  get destination(): Destination {
    return this.peer.secureDestination;
  }

  /**
   * Builds an encrypted data message in place: writes the header, encrypts the plaintext and
   * appends the AEAD tag.
   *
   * @param message - Arena offset of the message. The plaintext starts {@link DATA_HEADER_BYTES}
   *   later.
   * @param length - Length of the VXLAN packet in bytes; 0 for a keepalive.
   */
  seal(message: number, length: number): void {
    const { view } = this.#arena;
    view.setInt32(message, this.#header0);
    view.setInt32(message + 4, this.#header4);
    if (length > 0) {
      const flags = message + DATA_HEADER_BYTES + PACKING_FLAGS_OFFSET;
      view.setUint8(flags, view.getUint8(flags) | this.offers.own);
    }
    this.#sealer.seal(message + DATA_COUNTER_OFFSET, length);
    if (length === 0) this.keepalivesSent += 1;
    else this.sent += 1;
  }

  /**
   * Authenticates and decrypts a data message of this session in place. The plaintext may be used
   * only after {@link SecureSession.accept} has accepted the message.
   *
   * @param message - Arena offset of the message.
   * @param bytes - Length of the whole message, at least {@link DATA_OVERHEAD_BYTES}.
   * @returns false if the message is forged or corrupted
   */
  decrypt(message: number, bytes: number): boolean {
    const counter = message + DATA_COUNTER_OFFSET;
    const hasLane = this.#arena.view.getUint8(counter) < SESSION_LANES_MAX;
    return hasLane && this.#opener.open(counter, bytes - DATA_OVERHEAD_BYTES);
  }

  /**
   * Checks decrypted messages against the replay window, as far as their counters are consecutive.
   *
   * @param start - Arena offset of the first message. {@link SecureSession.decrypt} must have
   *   authenticated all messages up to `end`.
   * @param stride - Distance between messages.
   * @returns the number of accepted messages; 0 if the first message is a replay or too old
   */
  accept(start: number, stride: number, end: number): number {
    const { view } = this.#arena;
    const high = view.getInt32(start + DATA_COUNTER_OFFSET);
    const low = view.getInt32(start + DATA_COUNTER_OFFSET + 4);
    let count = 1;
    for (let at = start + stride + DATA_COUNTER_OFFSET; at < end; at += stride) {
      if (view.getInt32(at) !== high || view.getInt32(at + 4) !== ((low + count) | 0)) break;
      count += 1;
    }
    const accepted = this.#windows[high >>> 24]?.accept(high, low, count) ?? 0;
    if (end - start === DATA_OVERHEAD_BYTES) this.keepalivesReceived += accepted;
    else this.received += accepted;
    return accepted;
  }

  /** Releases the session keys. */
  close(): void {
    this.#sealer.close();
    this.#opener.close();
  }
}
