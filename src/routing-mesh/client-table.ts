import type { AddressWords } from '../core/address-words.ts';
import { ADDRESS_ENTRY_BYTES, AddressTable } from './address-table.ts';
import { NO_BACKEND } from './backend-choice.ts';
import { pickHash } from './flow-hash.ts';
import type { Service } from './service-table.ts';

// Fields of the table's header, in 32-bit words.
const FORMAT = 0;
const HASH_KEY = 1;
const HEADER_WORDS = 16;
/** Mark of the table's format: "wfc" in ASCII, then the version. A table of another format is emptied. */
const FORMAT_1 = 0x77_66_63_01;

/** Returns the size of a client table for `capacity` clients, which must be a power of two. */
export function clientTableBytes(capacity: number): number {
  return HEADER_WORDS * 4 + capacity * ADDRESS_ENTRY_BYTES;
}

/** Size of a node's client table. */
export const CLIENT_TABLE_BYTES: number = clientTableBytes(65_536);

/**
 * Policy `client`. A hash of the client's address picks the backend, so all nodes agree. The table
 * remembers the choice, because the hash alone would move clients to each new backend.
 *
 * Packet threads share the table under the flow table's lock, and the table outlives the agent.
 */
export class ClientTable {
  readonly #table: AddressTable;

  /**
   * @param memory - Memory of {@link clientTableBytes}: zeroed, or with the table of an earlier run.
   * @param hashKey - 8 secret bytes for a new table.
   */
  constructor(memory: Uint8Array, hashKey: Uint8Array) {
    const words = new Int32Array(memory.buffer, memory.byteOffset, memory.byteLength / 4);
    if (words[FORMAT] !== FORMAT_1) {
      // Clearing a new file would allocate all its pages.
      if (words[FORMAT] !== 0) words.fill(0);
      memory.set(hashKey, HASH_KEY * 4);
      words[FORMAT] = FORMAT_1;
    }
    const key = { low: words[HASH_KEY] ?? 0, high: words[HASH_KEY + 1] ?? 0 };
    this.#table = new AddressTable(words.subarray(HEADER_WORDS), key);
  }

  /**
   * Returns the index of the backend that a client belongs to, or {@link NO_BACKEND}. Restarts the
   * client's timeout. Allocates nothing.
   *
   * @param now - Current time in ticks.
   */
  backendOf(service: Service, client: AddressWords, now: number): number {
    const { choice, targets, tag } = service;
    const hash = clientHash(client);
    const since = (now - service.clientTimeoutTicks) | 0;
    const known = service.indexOfMark(this.#table.getRecent(tag, client, since));
    const index =
      known !== NO_BACKEND && choice.mayKeep(hash, known) ? known : choice.byHash(hash, 0, 0);
    if (index !== NO_BACKEND) this.#table.set(tag, client, targets[index]?.mark ?? 0, now);
    return index;
  }
}

/** Hashes a client's address alone, so that all ports and VIPs of a service give the same backend. */
export function clientHash(client: AddressWords): number {
  return pickHash(client, client, 0);
}
