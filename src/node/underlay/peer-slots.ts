import type { Ip } from '../../core/net/ip.ts';
import { PEER_SLOTS, type PeerCounters, SLOT_OF_OTHERS } from '../../dataplane/peer-counters.ts';

/**
 * Allocator of slots in the fixed-size array of per-peer traffic counters. A departed peer keeps
 * its slot and counters until another peer needs the slot.
 */
export class PeerSlots {
  readonly #counters: PeerCounters;
  /**
   * Index of each peer in the array of traffic counters, keyed by VTEP address. The peer that has
   * been absent longest comes first and is evicted first. The map is BOUNDED by the length of the
   * array.
   */
  readonly #slots = new Map<Ip, number>();

  constructor(counters: PeerCounters) {
    this.#counters = counters;
  }

  /**
   * Returns a peer's index in the traffic counters. Peers without counters of their own share one
   * index.
   */
  slotOf(address: Ip): number {
    return this.#slots.get(address) ?? SLOT_OF_OTHERS;
  }

  /**
   * Gives each peer its own slot in the array of traffic counters, as long as slots are available.
   *
   * @param peers - All current peers.
   */
  place<Peer extends { readonly address: Ip }>(
    peers: readonly Peer[],
  ): (Peer & { readonly slot: number })[] {
    for (const { address } of peers) this.#refresh(address);
    const present = new Set(peers.map(({ address }) => address));
    for (const { address } of peers) {
      if (!this.#slots.has(address)) this.#allocate(address, present);
    }
    return peers.map((peer) => ({ ...peer, slot: this.slotOf(peer.address) }));
  }

  /**
   * Marks a peer's traffic counter slot as recently used, so that the slots of departed peers are
   * reused first.
   */
  #refresh(address: Ip): void {
    const slot = this.#slots.get(address);
    if (slot === undefined) return;
    this.#slots.delete(address);
    this.#slots.set(address, slot);
  }

  #allocate(address: Ip, present: ReadonlySet<Ip>): void {
    const next = this.#slots.size + SLOT_OF_OTHERS + 1;
    if (next < PEER_SLOTS) {
      this.#slots.set(address, next);
      return;
    }
    const [gone, slot] = this.#slots.entries().next().value ?? [];
    if (gone === undefined || slot === undefined || present.has(gone)) return;
    this.#slots.delete(gone);
    this.#counters.clear(slot);
    this.#slots.set(address, slot);
  }
}
