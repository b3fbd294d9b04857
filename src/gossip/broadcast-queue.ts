interface Broadcast {
  readonly name: string;
  readonly bytes: Uint8Array;
  /** Sequence number of the broadcast, in order of queueing. */
  readonly id: number;
  transmits: number;
}

/**
 * Queue of gossip broadcasts that piggyback on packets (memberlist queue.go
 * `TransmitLimitedQueue`). Each broadcast is sent a limited number of times, and the broadcast with
 * the fewest transmissions goes first.
 *
 * The queue is BOUNDED by `queueMax`. A full queue drops the broadcast with the most transmissions.
 */
export class BroadcastQueue {
  readonly #queueMax: number;
  readonly #byName = new Map<string, Broadcast>();
  /**
   * Queued gossip broadcasts, in one list (tier) per transmit count. Each list is sorted largest
   * first, so that small broadcasts fill a packet's remaining space. Among equal sizes, the newest
   * comes first.
   */
  readonly #tiers: Broadcast[][] = [[]];
  #nextId = 0;

  constructor(queueMax: number) {
    this.#queueMax = queueMax;
  }

  get size(): number {
    return this.#byName.size;
  }

  has(name: string): boolean {
    return this.#byName.has(name);
  }

  /** Queues a broadcast. Replaces an older one with the same subject `name`, such as a member. */
  push(name: string, bytes: Uint8Array): void {
    const older = this.#byName.get(name);
    if (older !== undefined) this.#remove(older);
    this.#insert({ name, bytes, id: this.#nextId++, transmits: 0 });
    if (this.#byName.size > this.#queueMax) {
      const last = this.#tiers.findLast(({ length }) => length > 0)?.at(-1);
      if (last !== undefined) this.#remove(last);
    }
  }

  clear(): void {
    this.#byName.clear();
    this.#tiers.length = 1;
    this.#tiers[0] = [];
  }

  /**
   * Picks broadcasts for one packet and counts them as sent.
   *
   * @param freeBytes - Free space in the packet. Each broadcast uses its length plus
   *   `overheadBytes`.
   * @param transmitsMax - Number of transmissions after which a broadcast leaves the queue.
   * @param countMax - Maximum number of broadcasts to pick.
   */
  take(
    freeBytes: number,
    overheadBytes: number,
    transmitsMax: number,
    countMax: number,
  ): Uint8Array[] {
    const taken: Broadcast[] = [];
    let free = freeBytes - overheadBytes;
    for (const tier of this.#tiers) {
      for (let place = 0; place < tier.length && taken.length < countMax; place++) {
        const broadcast = tier[place];
        if (broadcast === undefined) break;
        if (broadcast.bytes.length > free) {
          place = firstOfAtMost(tier, free) - 1;
          continue;
        }
        free -= broadcast.bytes.length + overheadBytes;
        taken.push(broadcast);
      }
    }
    for (const broadcast of taken) {
      this.#remove(broadcast);
      broadcast.transmits++;
      if (broadcast.transmits < transmitsMax) this.#insert(broadcast);
    }
    return taken.map(({ bytes }) => bytes);
  }

  #insert(broadcast: Broadcast): void {
    while (this.#tiers.length <= broadcast.transmits) this.#tiers.push([]);
    const tier = this.#tiers[broadcast.transmits];
    tier?.splice(placeOf(tier, broadcast), 0, broadcast);
    this.#byName.set(broadcast.name, broadcast);
  }

  #remove(broadcast: Broadcast): void {
    const tier = this.#tiers[broadcast.transmits];
    tier?.splice(placeOf(tier, broadcast), 1);
    this.#byName.delete(broadcast.name);
  }
}

/** Returns the index at which a broadcast is, or belongs, in its sorted tier. */
function placeOf(tier: readonly Broadcast[], { bytes, id }: Broadcast): number {
  return firstThat(
    tier,
    (other) =>
      other.bytes.length < bytes.length || (other.bytes.length === bytes.length && other.id <= id),
  );
}

/** Returns the index of the first broadcast that fits in `bytes`, or the tier's length. */
function firstOfAtMost(tier: readonly Broadcast[], bytes: number): number {
  return firstThat(tier, (other) => other.bytes.length <= bytes);
}

/** Finds an index by binary search. `holds` must be false for a prefix and true for the rest. */
function firstThat(tier: readonly Broadcast[], holds: (other: Broadcast) => boolean): number {
  let low = 0;
  let high = tier.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    const other = tier[middle];
    if (other !== undefined && holds(other)) high = middle;
    else low = middle + 1;
  }
  return low;
}
