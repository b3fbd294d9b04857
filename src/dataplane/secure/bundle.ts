import type { ChecksumKernel } from '../../core/net/checksum.ts';
import type { DatagramQueue, Destination } from '../../io/linux/datagram-queue.ts';
import { DATA_HEADER_BYTES, DATA_OVERHEAD_BYTES } from '../noise/handshake-messages.ts';
import type { SendingSession } from '../peers.ts';
import { IS_BUNDLE, writePacking } from './packing.ts';

/**
 * Maximum plaintext of a bundle. With the IPv6 and UDP headers, the message has 1280 bytes, so that
 * small packets still pass a black hole that the path probes have not found yet.
 */
export const BUNDLE_BYTES_MAX: number = 1280 - 48 - DATA_OVERHEAD_BYTES;

/**
 * Data message that collects consecutive small packets for one peer and socket. They share the cost
 * of the cipher and of a datagram's way through both kernels.
 */
export class Bundle {
  readonly #view: DataView;
  readonly #checksum: ChecksumKernel;
  #session: SendingSession | undefined;
  #queue: DatagramQueue | undefined;
  #destination: Destination | undefined;
  /** Arena offsets of the plaintext, of its end, and of the end of its room. */
  #start = 0;
  #end = 0;
  #limit = 0;
  #firstBytes = 0;

  constructor(view: DataView, checksum: ChecksumKernel) {
    this.#view = view;
    this.#checksum = checksum;
  }

  /** Checks whether the bundle is open for `session` and `queue`, and has room for `bytes`. */
  takes(session: SendingSession, queue: DatagramQueue, bytes: number): boolean {
    return this.#session === session && this.#queue === queue && this.#end + bytes <= this.#limit;
  }

  /** Begins a bundle at the arena offset `start`, between room for a message's header and tag. */
  open(
    session: SendingSession,
    queue: DatagramQueue,
    destination: Destination,
    start: number,
    roomBytes: number,
  ): void {
    this.#session = session;
    this.#queue = queue;
    this.#destination = destination;
    this.#start = start;
    this.#end = start;
    this.#limit = start + roomBytes;
  }

  /** Copies a VXLAN packet into the bundle. */
  add(packet: number, bytes: number): void {
    this.#checksum.copy(packet, this.#end, bytes);
    if (this.#end === this.#start) this.#firstBytes = bytes;
    else writePacking(this.#view, this.#end, IS_BUNDLE, bytes);
    this.#end += bytes;
  }

  /** Encrypts and queues the bundle, if one is open. A lone packet becomes an ordinary message. */
  close(): void {
    if (this.#session === undefined || this.#destination === undefined) return;
    const bytes = this.#end - this.#start;
    const message = this.#start - DATA_HEADER_BYTES;
    if (bytes > this.#firstBytes)
      writePacking(this.#view, this.#start, IS_BUNDLE, this.#firstBytes);
    this.#session.seal(message, bytes);
    this.#session = undefined;
    this.#queue?.add(this.#destination, message, bytes + DATA_OVERHEAD_BYTES);
  }
}
