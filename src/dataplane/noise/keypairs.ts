/**
 * Maximum number of threads that encrypt with one Noise session. Each thread has its own range of
 * nonce counters (a lane), identified by the counter's first byte. The receiver keeps one replay
 * window per lane.
 */
export const SESSION_LANES_MAX = 8;

/** Keys of one session. Holds only plain values, because it is copied to the packet threads. */
export interface Keypair {
  /** Index of the session in the peer's messages. Nonzero, at most 31 bits, and unique here. */
  readonly localIndex: number;
  /** Index of the session in this node's messages. An unsigned 32-bit number. */
  readonly remoteIndex: number;
  /** AES-256 keys of the Noise session, one for each direction. */
  readonly sendKey: Uint8Array;
  readonly receiveKey: Uint8Array;
  readonly isInitiator: boolean;
  /** Creation time of the Noise session, on the control thread's monotonic clock. */
  readonly createdAtMs: number;
}

/**
 * Previous, current and next Noise sessions with one peer. Data is sent with the current session and
 * accepted with all, so a rekey loses no packets. A responder's new session becomes current only when
 * the initiator's first data message confirms it.
 *
 * Unlike in wireguard-go's `Keypairs`, two previous sessions can exist, and they outlast an answered
 * initiation. After 15 s of silence, both peers rekey at once, and still send with the old session.
 */
export class Keypairs {
  /** Sessions with which the peer may still send. BOUNDED to two. */
  #previous: Keypair[] = [];
  #current: Keypair | undefined;
  #next: Keypair | undefined;

  get current(): Keypair | undefined {
    return this.#current;
  }

  get next(): Keypair | undefined {
    return this.#next;
  }

  all(): Keypair[] {
    return [...this.#previous, this.#current, this.#next].filter((pair) => pair !== undefined);
  }

  find(localIndex: number): Keypair | undefined {
    return this.all().find((pair) => pair.localIndex === localIndex);
  }

  /** Adds a session that this node initiated. Returns the sessions that it displaces. */
  addInitiated(pair: Keypair): Keypair[] {
    return this.#makeCurrent(pair);
  }

  /** Adds a session that the peer initiated. Returns the sessions that it displaces. */
  addAnswered(pair: Keypair): Keypair[] {
    const ended = this.#next === undefined ? [] : [this.#next];
    this.#next = pair;
    return ended;
  }

  /** Makes `next` current after the peer has sent data with it. Returns the displaced sessions. */
  confirmNext(): Keypair[] {
    return this.#next === undefined ? [] : this.#makeCurrent(this.#next);
  }

  /** Removes and returns the sessions that `isOver` selects. */
  end(isOver: (pair: Keypair) => boolean): Keypair[] {
    const ended = this.all().filter(isOver);
    const keep = (pair: Keypair | undefined): Keypair | undefined =>
      pair === undefined || ended.includes(pair) ? undefined : pair;
    this.#previous = this.#previous.filter(keep);
    this.#current = keep(this.#current);
    this.#next = keep(this.#next);
    return ended;
  }

  #makeCurrent(pair: Keypair): Keypair[] {
    const ended = this.#previous;
    this.#previous = this.all().filter((other) => other !== pair && !ended.includes(other));
    this.#current = pair;
    this.#next = undefined;
    return ended;
  }
}
