/**
 * Maximum number of threads that encrypt with one Noise session. Each thread has its own range of
 * nonce counters (a lane), identified by the counter's first byte. The receiver keeps one replay
 * window per lane.
 */
export const SESSION_LANES_MAX = 8;

/**
 * Keys of one Noise session. Holds only plain values, because the object is copied to the data
 * plane's worker threads.
 */
export interface Keypair {
  /**
   * Index by which this node recognizes the Noise session in the peer's encrypted messages.
   * Nonzero, at most 31 bits, and unique on this node.
   */
  readonly localIndex: number;
  /**
   * Index by which the peer recognizes the Noise session in this node's encrypted messages. An
   * unsigned 32-bit number.
   */
  readonly remoteIndex: number;
  /** AES-256 keys of the Noise session, one for each direction. */
  readonly sendKey: Uint8Array;
  readonly receiveKey: Uint8Array;
  readonly isInitiator: boolean;
  /** Creation time of the Noise session, on the control thread's monotonic clock. */
  readonly createdAtMs: number;
}

/**
 * Previous, current and next Noise session with one peer (wireguard-go `Keypairs`,
 * `BeginSymmetricSession`). Data is sent with the current session and accepted with all three, so a
 * rekey loses no packets. A responder's new session becomes current only when the initiator's first
 * data message confirms it.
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

  /** Returns the previous, current and next Noise session with the peer, as far as they exist. */
  all(): Keypair[] {
    return [this.#previous, this.#current, this.#next].filter((pair) => pair !== undefined);
  }

  find(localIndex: number): Keypair | undefined {
    return this.all().find((pair) => pair.localIndex === localIndex);
  }

  /**
   * Adds the Noise session from a handshake that this node initiated. Returns the older sessions
   * that are discarded to make room.
   */
  addInitiated(pair: Keypair): Keypair[] {
    const ended = [this.#previous];
    if (this.#next === undefined) {
      this.#previous = this.#current;
    } else {
      // The peer is about to send with the unconfirmed Noise session (`next`), so keep that session
      // and discard the current one.
      ended.push(this.#current);
      this.#previous = this.#next;
      this.#next = undefined;
    }
    this.#current = pair;
    return ended.filter((each) => each !== undefined);
  }

  /**
   * Adds the Noise session from a handshake that the peer initiated. Returns the older sessions
   * that are discarded to make room.
   */
  addAnswered(pair: Keypair): Keypair[] {
    const ended = [this.#previous, this.#next];
    this.#previous = undefined;
    this.#next = pair;
    return ended.filter((each) => each !== undefined);
  }

  /**
   * Makes the unconfirmed Noise session (`next`) current after the peer has sent data with it.
   * Returns the older session that is discarded, if any.
   */
  confirmNext(): Keypair[] {
    if (this.#next === undefined) return [];
    const ended = [this.#previous];
    this.#previous = this.#current;
    this.#current = this.#next;
    this.#next = undefined;
    return ended.filter((each) => each !== undefined);
  }

  /**
   * Removes and returns the peer's Noise sessions for which `isOver` returns true, such as expired
   * sessions.
   */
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
