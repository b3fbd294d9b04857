import type { AddressWords } from '../core/net/address-words.ts';
import { ADDRESS_ENTRY_BYTES, AddressTable } from './address-table.ts';
import {
  FLOW_DATAGRAM,
  FLOW_ESTABLISHED,
  FLOW_SYN_SENT,
  MARK_GONE,
  MARK_GUESSED,
  MARK_HALF_OPEN,
  MARK_SERVER_FIN,
  MARK_UNANSWERED,
} from './tcp-tracking.ts';

/** Size of the memory for the counts, with room for 32,768 backends that have open flows. */
export const OPEN_FLOWS_BYTES: number = 32_768 * ADDRESS_ENTRY_BYTES;

const STALLED = MARK_HALF_OPEN | MARK_UNANSWERED;

/**
 * Checks whether a flow with this status occupies its backend. A client's FIN alone does not end
 * that, because the backend may still be working on the request, or may hang. A handshake
 * counts, so that a burst of SYNs spreads, but only until the backend repeats its SYN-ACK.
 */
export function isOpenStatus(status: number): boolean {
  if (((status >>> 8) & (MARK_GONE | MARK_SERVER_FIN | MARK_GUESSED)) !== 0) return false;
  if (((status >>> 8) & STALLED) === STALLED) return false;
  const state = status & 0xff;
  return state === FLOW_ESTABLISHED || state === FLOW_SYN_SENT || state === FLOW_DATAGRAM;
}

/**
 * Numbers of the open flows that this node has led to each backend address. The flow table keeps
 * the numbers current for all packet threads. The fast path passes SYN, FIN and RST to those
 * threads, so its flows count too.
 */
export class OpenFlows {
  readonly #table: AddressTable;

  /** @param memory - Memory of {@link OPEN_FLOWS_BYTES}, zeroed when the data plane starts. */
  constructor(memory: ArrayBufferLike) {
    // The hash needs no secret key, because clients cannot choose the addresses of backends.
    this.#table = new AddressTable(new Int32Array(memory), { low: 0, high: 0 });
  }

  /** Returns the number of open flows to an address on the network `scope`. Needs no lock. */
  of(scope: number, address: AddressWords): number {
    return this.#table.get(scope, address);
  }

  /** Returns the tick at which a flow to an address last opened or ended, or 0 if none is open. */
  changedAt(scope: number, address: AddressWords): number {
    return this.#table.writtenAt(scope, address);
  }

  /** Changes the number of an address at the tick `now`. The caller must hold the flow table's lock. */
  add(scope: number, address: AddressWords, change: number, now: number): void {
    this.#table.set(scope, address, Math.max(0, this.of(scope, address) + change), now);
  }
}
