import { PROTO_TCP } from '../core/packet.ts';
import { type FlowKey, protocolOf } from '../routing-mesh/flow-key.ts';
import { ticksBetween, toTicks } from '../routing-mesh/ticks.ts';
import { hashOf } from './entry-table.ts';

/** Number of flows whose packets are counted at once. A new flow replaces one with the same slot. */
const CANDIDATES = 4_096;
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

  /**
   * Counts a packet of one direction of a flow.
   *
   * @param now - Time in ticks of the flow table.
   * @returns true if the flow deserves an entry. The count then starts again.
   */
  count(key: FlowKey, now: number): boolean {
    const hash = hashOf(key);
    const slot = hash & (CANDIDATES - 1);
    const packets = this.#hashes[slot] === hash ? (this.#packets[slot] ?? 0) + 1 : 1;
    if (packets === 1) {
      this.#hashes[slot] = hash;
      this.#firstSeen[slot] = now;
    }
    const age = Math.abs(ticksBetween(this.#firstSeen[slot] ?? 0, now));
    const isDue =
      protocolOf(key.owner) === PROTO_TCP
        ? packets >= TCP_PACKETS
        : packets >= DATAGRAM_PACKETS && age >= DATAGRAM_AGE_TICKS;
    this.#packets[slot] = isDue ? 0 : packets;
    return isDue;
  }

  /** Restarts the count of a flow. */
  forget(key: FlowKey): void {
    const hash = hashOf(key);
    const slot = hash & (CANDIDATES - 1);
    if (this.#hashes[slot] === hash) this.#packets[slot] = 0;
  }
}
