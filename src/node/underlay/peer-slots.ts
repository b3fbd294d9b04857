import type { Ip } from '../../core/net/ip.ts';
import { PEER_SLOTS, type PeerCounters, SLOT_OF_OTHERS } from '../../dataplane/peer-counters.ts';

/** Slots of the peers' traffic counters. A departed peer keeps its own until one is needed. */
export class PeerSlots {
  readonly #counters: PeerCounters;
  /** Slots by VTEP address, longest absent first. BOUNDED by the array of counters. */
  readonly #slots = new Map<Ip, number>();

  constructor(counters: PeerCounters) {
    this.#counters = counters;
  }

  /** Peers without counters of their own share one slot. */
  slotOf(address: Ip): number {
    return this.#slots.get(address) ?? SLOT_OF_OTHERS;
  }

  /** Gives each of all current peers its own slot, as long as slots are available. */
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

  /** Marks a slot as recently used, so that those of departed peers are reused first. */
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
