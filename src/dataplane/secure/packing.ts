// The plaintext of a data message is a VXLAN packet. Its reserved bits, which earlier releases set
// to zero and ignore, negotiate and mark two denser forms:
//
//   | VXLAN flags 8 | packing flags 8 | size 16 | VNI 24 | reserved 8 | frame |
//
// A *bundle* has several small packets back to back, and `size` is the length of each. A
// *superframe* is an unsegmented TCP packet, and `size` is the payload length of its segments.

export const PACKING_FLAGS_OFFSET = 1;
export const PACKING_SIZE_OFFSET = 2;

/** Flags for the forms that the sender accepts in return. Every message repeats them. */
export const ACCEPTS_BUNDLES = 0x01;
export const ACCEPTS_SUPERFRAMES = 0x02;
export const ACCEPTS_ALL: number = ACCEPTS_BUNDLES | ACCEPTS_SUPERFRAMES;
/** Flags for the form of this message. */
export const IS_BUNDLE = 0x10;
export const IS_SUPERFRAME = 0x20;

/** Marks the VXLAN header at `packet` with {@link IS_BUNDLE} or {@link IS_SUPERFRAME}. */
export function writePacking(view: DataView, packet: number, form: number, size: number): void {
  view.setUint8(packet + PACKING_FLAGS_OFFSET, form);
  view.setUint16(packet + PACKING_SIZE_OFFSET, size);
}

/**
 * Duration for which a session asks for single segments after a damaged superframe. On a lossy path,
 * superframes then travel for only one round trip in this time.
 */
const SUPERFRAME_PAUSE_SECONDS = 10;
const PEER_ACCEPTS = 0;
const PAUSE_SECONDS = 1;

/** Returns the memory of one session's {@link Offers}. */
export function makeOfferWords(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT));
}

/**
 * Forms that the two ends of a session accept. The packet threads share them, because a flow can
 * arrive on one thread and leave on another. A lost update only shifts the end of a pause.
 */
export class Offers {
  readonly #words: Int32Array;

  constructor(words: Int32Array) {
    this.#words = words;
  }

  /** Flags that this node's next message carries. */
  get own(): number {
    return this.#words[PAUSE_SECONDS] === 0 ? ACCEPTS_ALL : ACCEPTS_BUNDLES;
  }

  /** Checks the peer's latest offer for {@link ACCEPTS_BUNDLES} or {@link ACCEPTS_SUPERFRAMES}. */
  peerAccepts(form: number): boolean {
    return ((this.#words[PEER_ACCEPTS] ?? 0) & form) !== 0;
  }

  /** Notes the packing flags of an authentic message. */
  hear(flags: number): void {
    const accepted = flags & ACCEPTS_ALL;
    // A write would take the cache line from the other threads.
    if (this.#words[PEER_ACCEPTS] !== accepted) this.#words[PEER_ACCEPTS] = accepted;
  }

  refuseSuperframes(): void {
    this.#words[PAUSE_SECONDS] = SUPERFRAME_PAUSE_SECONDS;
  }

  /** Lets a second of the pause pass. Only one thread calls this. */
  tick(): void {
    const seconds = this.#words[PAUSE_SECONDS] ?? 0;
    if (seconds > 0) this.#words[PAUSE_SECONDS] = seconds - 1;
  }
}
