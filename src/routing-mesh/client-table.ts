import type { AddressWords } from '../core/net/address-words.ts';
import { ADDRESS_ENTRY_BYTES, AddressTable } from './address-table.ts';
import { admits, NO_BACKEND } from './backend-choice.ts';
import { pickHash } from './flow-hash.ts';
import type { Service } from './service-table.ts';

// Fields of the table's header, in 32-bit words.
const FORMAT = 0;
const HASH_KEY = 1;
const HEADER_WORDS = 16;
/** Mark of the table's format: "wfc" in ASCII, then the version. A table of another format is emptied. */
const FORMAT_1 = 0x77_66_63_01;
const CLIENTS_MAX = 65_536;

/** Returns the size of a client table for `capacity` clients, which must be a power of two. */
export function clientTableBytes(capacity: number): number {
  return HEADER_WORDS * 4 + capacity * ADDRESS_ENTRY_BYTES;
}

export const CLIENT_TABLE_BYTES: number = clientTableBytes(CLIENTS_MAX);

/**
 * Policy `client`. A hash of the client's address picks a slot, so all nodes agree. The table
 * remembers the slot's task, because the hash alone would move clients to each new slot. Only a task
 * that has lost its slot is forgotten. Any other obstacle diverts a flow, and changes no entry.
 *
 * Packet threads share the table under the connection table's lock, and the table outlives the agent.
 */
export class ClientTable {
  readonly #table: AddressTable;
  #onFirstUse: (() => void) | undefined;

  /**
   * @param memory - Memory of {@link clientTableBytes}: zeroed, or with the table of an earlier run.
   * @param hashKey - 8 secret bytes for a new table.
   * @param onFirstUse - Called before this object first touches the entries.
   */
  constructor(memory: Uint8Array, hashKey: Uint8Array, onFirstUse?: () => void) {
    this.#onFirstUse = onFirstUse;
    const words = new Int32Array(memory.buffer, memory.byteOffset, memory.byteLength / 4);
    if (words[FORMAT] !== FORMAT_1) {
      // Clearing a new file would allocate all its pages.
      if (words[FORMAT] !== 0) {
        this.#reserve();
        words.fill(0);
      }
      memory.set(hashKey, HASH_KEY * 4);
      words[FORMAT] = FORMAT_1;
    }
    const key = { low: words[HASH_KEY] ?? 0, high: words[HASH_KEY + 1] ?? 0 };
    this.#table = new AddressTable(words.subarray(HEADER_WORDS), key);
  }

  /**
   * Returns the index of the backend that a client belongs to, or {@link NO_BACKEND} if that backend
   * cannot take a flow now. Restarts the client's timeout. Allocates nothing.
   *
   * @param tcpPort - TCP destination port, or 0 for other protocols.
   * @param now - Current time in ticks.
   */
  backendOf(service: Service, client: AddressWords, tcpPort: number, now: number): number {
    const { choice, backends } = service;
    const hash = clientHash(client);
    // A canary's client also keeps its old task, for the time after a rollback.
    const old = this.#visit(service, false, client, now);
    if (choice.isCanary(hash)) {
      const own = this.#visit(service, true, client, now);
      const canary = choice.serves(own, tcpPort) ? own : choice.byHash(hash, 0, tcpPort);
      if (choice.serves(canary, tcpPort) && backends[canary]?.canary) return canary;
    }
    return choice.serves(old, tcpPort) ? old : NO_BACKEND;
  }

  /** Finds and remembers a client's task among the canaries or the other tasks. Returns its backend. */
  #visit(service: Service, isCanary: boolean, client: AddressWords, now: number): number {
    this.#reserve();
    const slots = isCanary ? service.canarySlots : service.slots;
    const tag = isCanary ? ~service.tag : service.tag;
    const hash = clientHash(client);
    const since = (now - service.clientTimeoutTicks) | 0;
    const task = slots?.taskOf(this.#table.getRecent(tag, client, since), hash);
    if (task === undefined) return NO_BACKEND;
    this.#table.set(tag, client, task.mark, now);
    return admits(hash, task.ramp) ? task.backend : NO_BACKEND;
  }

  #reserve(): void {
    this.#onFirstUse?.();
    this.#onFirstUse = undefined;
  }
}

/** Hashes a client's address alone, so that all ports and VIPs of a service give the same backend. */
export function clientHash(client: AddressWords): number {
  return pickHash(client, client, 0);
}
