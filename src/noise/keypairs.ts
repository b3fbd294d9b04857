/**
 * Maximum number of threads that send on one session. Each thread has its own counter range, or
 * lane, selected by the counter's first byte. The receiver keeps one replay window per lane.
 */
export const SESSION_LANES_MAX = 8;

/**
 * Keys of one session. Holds only plain values, because structured clone copies it to the packet
 * threads.
 */
export interface Keypair {
  /**
   * Session index that the peer puts in its data messages. Nonzero, at most 31 bits, and unique on
   * this node.
   */
  readonly localIndex: number;
  /** Session index that this node puts in its data messages, an unsigned 32-bit number. */
  readonly remoteIndex: number;
  /** AES-256 keys. */
  readonly sendKey: Uint8Array;
  readonly receiveKey: Uint8Array;
  readonly isInitiator: boolean;
  /** Creation time on the control thread's monotonic clock. */
  readonly createdAtMs: number;
}

/**
 * Previous, current and next session of one peer (wireguard-go `Keypairs`,
 * `BeginSymmetricSession`). Data is sent with `current` and accepted with all three, so a rekey
 * loses no packets. A responder's new session stays `next` until the initiator's first message
 * confirms it.
 */
export class Keypairs {
  #previous: Keypair | undefined;
  #current: Keypair | undefined;
  #next: Keypair | undefined;

  get current(): Keypair | undefined {
    return this.#current;
  }

  get next(): Keypair | undefined {
    return this.#next;
  }

  /** Returns all existing sessions. */
  all(): Keypair[] {
    return [this.#previous, this.#current, this.#next].filter((pair) => pair !== undefined);
  }

  find(localIndex: number): Keypair | undefined {
    return this.all().find((pair) => pair.localIndex === localIndex);
  }

  /**
   * Adds the session of a handshake that this node initiated. Returns the sessions that it
   * displaces.
   */
  addInitiated(pair: Keypair): Keypair[] {
    const ended = [this.#previous];
    if (this.#next === undefined) {
      this.#previous = this.#current;
    } else {
      // The peer is about to send with the `next` session, so keep that session and drop `current`.
      ended.push(this.#current);
      this.#previous = this.#next;
      this.#next = undefined;
    }
    this.#current = pair;
    return ended.filter((each) => each !== undefined);
  }

  /**
   * Adds the session of a handshake that the peer initiated. Returns the sessions that it
   * displaces.
   */
  addAnswered(pair: Keypair): Keypair[] {
    const ended = [this.#previous, this.#next];
    this.#previous = undefined;
    this.#next = pair;
    return ended.filter((each) => each !== undefined);
  }

  /**
   * Promotes `next` to `current` after the peer has used it. Returns the sessions that it
   * displaces.
   */
  confirmNext(): Keypair[] {
    if (this.#next === undefined) return [];
    const ended = [this.#previous];
    this.#previous = this.#current;
    this.#current = this.#next;
    this.#next = undefined;
    return ended.filter((each) => each !== undefined);
  }

  /** Removes and returns the sessions that satisfy `isOver`. */
  end(isOver: (pair: Keypair) => boolean): Keypair[] {
    const ended = this.all().filter(isOver);
    const keep = (pair: Keypair | undefined): Keypair | undefined =>
      pair === undefined || ended.includes(pair) ? undefined : pair;
    this.#previous = keep(this.#previous);
    this.#current = keep(this.#current);
    this.#next = keep(this.#next);
    return ended;
  }
}
