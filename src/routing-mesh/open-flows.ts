import type { AddressWords } from '../core/net/address-words.ts';
import { ADDRESS_ENTRY_BYTES, AddressTable } from './address-table.ts';
import type { BackendLoads } from './connections/connection-table.ts';

/** Size of the memory for the counts, with room for 32,768 backends that have open flows. */
export const OPEN_FLOWS_BYTES: number = 32_768 * ADDRESS_ENTRY_BYTES;

/**
 * Numbers of the connections that this node has led to each backend address, and that occupy it.
 * The connection table keeps the numbers current for all packet threads.
 */
export class OpenFlows implements BackendLoads {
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

  /** Changes the number of an address at the tick `now`. The caller must hold the connection table's lock. */
  add(scope: number, address: AddressWords, change: number, now: number): void {
    this.#table.set(scope, address, Math.max(0, this.of(scope, address) + change), now);
  }
}
