/** Per-peer counters. Datagrams count as on the wire; bytes exclude the outer headers. */
export const PEER_COUNTERS = [
  'datagrams-in',
  'bytes-in',
  'datagrams-out',
  'bytes-out',
  /** Datagrams from the peer that were dropped. */
  'drops-in',
  /** Datagrams to the peer that could not be sent. */
  'drops-out',
] as const;
export type PeerCounter = (typeof PEER_COUNTERS)[number];

/** Number of sets of counters. Peers without a set of their own share {@link SLOT_OF_OTHERS}. */
export const PEER_SLOTS = 4_096;
export const SLOT_OF_OTHERS = 0;

/** Number of counters per thread. They fill whole cache lines, which avoids false sharing. */
const STRIDE = PEER_SLOTS * PEER_COUNTERS.length;

export function makePeerCounterMemory(threads: number): SharedArrayBuffer {
  return new SharedArrayBuffer(threads * STRIDE * 8);
}

/** Returns the index of a per-peer counter, so that the packet loop handles only small integers. */
export function peerCounterIndex(counter: PeerCounter): number {
  return PEER_COUNTERS.indexOf(counter);
}

/**
 * Per-peer traffic counters in shared memory, written by packet threads and read by the control
 * thread. Values are doubles, as in {@link file://./counters.ts}. The control thread assigns each
 * peer its index (slot).
 */
export class PeerCounters {
  /** Per-peer traffic counters of this packet thread. */
  readonly #own: Float64Array;
  /** Per-peer traffic counters of all packet threads. */
  readonly #all: Float64Array;

  /** Updates the counters of `thread`, in memory from {@link makePeerCounterMemory}. */
  constructor(memory: SharedArrayBuffer = makePeerCounterMemory(1), thread = 0) {
    this.#all = new Float64Array(memory);
    this.#own = this.#all.subarray(thread * STRIDE, (thread + 1) * STRIDE);
  }

  /** Adds to a counter of the peer in `slot`. `index` comes from {@link peerCounterIndex}. */
  add(slot: number, index: number, amount: number): void {
    const at = slot * PEER_COUNTERS.length + index;
    this.#own[at] = (this.#own[at] ?? 0) + amount;
  }

  /** Returns all traffic counters of one peer by name, summed over all packet threads. */
  read(slot: number): Record<PeerCounter, number> {
    const sums = Object.fromEntries(PEER_COUNTERS.map((name) => [name, 0]));
    for (const at of this.#indexesOf(slot)) {
      for (const [index, name] of PEER_COUNTERS.entries()) {
        sums[name] = (sums[name] ?? 0) + (this.#all[at + index] ?? 0);
      }
    }
    return sums as Record<PeerCounter, number>;
  }

  /** Returns one traffic counter of one peer, summed over all packet threads. */
  total(slot: number, counter: PeerCounter): number {
    const first = slot * PEER_COUNTERS.length + peerCounterIndex(counter);
    let sum = 0;
    for (let at = first; at < this.#all.length; at += STRIDE) sum += this.#all[at] ?? 0;
    return sum;
  }

  /** Zeroes a slot. Only the control thread may call this, and only while no peer has the slot. */
  clear(slot: number): void {
    for (const at of this.#indexesOf(slot)) this.#all.fill(0, at, at + PEER_COUNTERS.length);
  }

  /** Yields the array index of one peer's first counter, for each packet thread. */
  *#indexesOf(slot: number): Generator<number> {
    const first = slot * PEER_COUNTERS.length;
    for (let at = first; at < this.#all.length; at += STRIDE) yield at;
  }
}
