interface Broadcast {
  readonly name: string;
  readonly bytes: Uint8Array;
  /** Length of `bytes`. A search that reads it here touches half as much memory. */
  readonly size: number;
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
    if (older !== undefined) this.#leaveTier(older);
    const broadcast = { name, bytes, size: bytes.length, id: this.#nextId++, transmits: 0 };
    this.#enterTier(broadcast);
    this.#byName.set(name, broadcast);
    if (this.#byName.size > this.#queueMax) {
      const last = this.#tiers.findLast(({ length }) => length > 0)?.at(-1);
      if (last === undefined) return;
      this.#leaveTier(last);
      this.#byName.delete(last.name);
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
        if (broadcast.size > free) {
          place = placeOf(tier, free, Number.POSITIVE_INFINITY) - 1;
          continue;
        }
        free -= broadcast.size + overheadBytes;
        taken.push(broadcast);
      }
    }
    for (const broadcast of taken) {
      this.#leaveTier(broadcast);
      broadcast.transmits++;
      if (broadcast.transmits < transmitsMax) this.#enterTier(broadcast);
      else this.#byName.delete(broadcast.name);
    }
    return taken.map(({ bytes }) => bytes);
  }

  #enterTier(broadcast: Broadcast): void {
    while (this.#tiers.length <= broadcast.transmits) this.#tiers.push([]);
    const tier = this.#tiers[broadcast.transmits];
    tier?.splice(placeOf(tier, broadcast.size, broadcast.id), 0, broadcast);
  }

  #leaveTier(broadcast: Broadcast): void {
    const tier = this.#tiers[broadcast.transmits];
    tier?.splice(placeOf(tier, broadcast.size, broadcast.id), 1);
  }
}

/** Finds the index at which a broadcast is, or belongs, in its sorted tier. */
function placeOf(tier: readonly Broadcast[], size: number, id: number): number {
  let low = 0;
  let high = tier.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    const other = tier[middle];
    if (other && (other.size < size || (other.size === size && other.id <= id))) high = middle;
    else low = middle + 1;
  }
  return low;
}
