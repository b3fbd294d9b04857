import { PROTO_TCP } from '../core/net/packet.ts';
import { type FlowKey, protocolOf } from '../routing-mesh/flow-key.ts';
import { ticksBetween, toTicks } from '../routing-mesh/ticks.ts';
import { hashOf } from './entry-table.ts';

/** Number of flows whose packets are counted at once. */
const CANDIDATES = 8_192;
/** Number of flows per set. With one, two alternating flows would reset each other forever. */
const WAYS = 8;
/** Number of TCP segments that earn an entry. A connection with one small request needs none. */
const TCP_PACKETS = 4;
/**
 * Number of datagrams and minimum age that earn an entry. The first packets of the fast path can
 * overtake those of the userspace path, so a single burst should not get an entry.
 */
const DATAGRAM_PACKETS = 8;
const DATAGRAM_AGE_TICKS: number = toTicks(20);

/**
 * Packet counts of the flows on one packet thread's userspace path. The counts select the flows
 * that deserve an entry. Allocates nothing.
 */
export class FlowCandidates {
  readonly #hashes = new Int32Array(CANDIDATES);
  readonly #packets = new Int32Array(CANDIDATES);
  readonly #firstSeen = new Int32Array(CANDIDATES);

  /** Counts a packet at the tick `now`. Returns true, and restarts, if it earns an entry. */
  count(key: FlowKey, now: number): boolean {
    const hash = hashOf(key);
    const slot = this.#find(hash) ?? this.#claim(hash, now);
    const packets = (this.#packets[slot] ?? 0) + 1;
    const isDue =
      protocolOf(key.owner) === PROTO_TCP
        ? packets >= TCP_PACKETS
        : packets >= DATAGRAM_PACKETS && this.#age(slot, now) >= DATAGRAM_AGE_TICKS;
    this.#packets[slot] = isDue ? 0 : packets;
    return isDue;
  }

  forget(key: FlowKey): void {
    const slot = this.#find(hashOf(key));
    if (slot !== undefined) this.#packets[slot] = 0;
  }

  #find(hash: number): number | undefined {
    const first = firstSlotOf(hash);
    for (let slot = first; slot < first + WAYS; slot++) {
      if (this.#hashes[slot] === hash && this.#packets[slot] !== 0) return slot;
    }
    return undefined;
  }

  /** Starts a count in a free slot, or in the slot of the set's oldest count. */
  #claim(hash: number, now: number): number {
    const first = firstSlotOf(hash);
    let claimed = first;
    for (let slot = first + 1; slot < first + WAYS && this.#packets[claimed] !== 0; slot++) {
      const isOlder = this.#age(slot, now) > this.#age(claimed, now);
      if (isOlder || this.#packets[slot] === 0) claimed = slot;
    }
    this.#hashes[claimed] = hash;
    this.#packets[claimed] = 0;
    this.#firstSeen[claimed] = now;
    return claimed;
  }

  #age(slot: number, now: number): number {
    return Math.abs(ticksBetween(this.#firstSeen[slot] ?? 0, now));
  }
}

function firstSlotOf(hash: number): number {
  return (hash & (CANDIDATES / WAYS - 1)) * WAYS;
}
