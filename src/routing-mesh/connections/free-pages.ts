import { CONNECTION_BYTES } from './connection-records.ts';
import type { FlowLock } from './flow-lock.ts';
import type { SlotSet } from './slot-set.ts';

/** Number of records that fill whole pages of 4096 bytes. Larger pages stay allocated. */
export const BLOCK_SLOTS = 64;
export const BLOCK_BYTES: number = BLOCK_SLOTS * CONNECTION_BYTES;
/** Number of consecutive scans that must find a block empty. A steady load then keeps its pages. */
const EMPTY_SCANS = 2;

/** Owner of a table's memory. Without `reserve`, all memory is safe to touch. */
export interface PagedMemory {
  /** Returns pages to the kernel, discarding their contents. Without it, none are released. */
  readonly release?: (offset: number, bytes: number) => void;
  /** Makes a range safe to touch, before its first record. Called under the table's lock. */
  readonly reserve?: (offset: number, bytes: number) => void;
}

/** Reclaimer of a table's empty pages, for example after a flood. The first block always stays. */
export class FreePages {
  readonly #used: SlotSet;
  readonly #lock: FlowLock;
  readonly #memory: PagedMemory;
  readonly #start: number;
  /** Number of consecutive scans that have found each block empty. */
  readonly #emptyScans: Uint8Array;

  /** @param options - Memory, with the page-aligned offset of the records in `start`. */
  constructor(
    used: SlotSet,
    lock: FlowLock,
    options: PagedMemory & { readonly start: number; readonly capacity: number },
  ) {
    this.#used = used;
    this.#lock = lock;
    this.#memory = options;
    this.#start = options.start;
    this.#emptyScans = new Uint8Array(Math.floor(options.capacity / BLOCK_SLOTS));
  }

  /** Reserves the pages of a slot if they are empty. Call under the lock, before an insertion. */
  prepare(slot: number): void {
    const block = (slot / BLOCK_SLOTS) | 0;
    if (block === 0 || !this.#isEmpty(block)) return;
    this.#memory.reserve?.(this.#start + block * BLOCK_BYTES, BLOCK_BYTES);
  }

  /** Releases the pages that have stayed empty. Call without the lock. */
  scan(): void {
    const scans = this.#emptyScans;
    for (let block = 1; block < scans.length; block++) {
      scans[block] = this.#isEmpty(block) ? Math.min((scans[block] ?? 0) + 1, 0xff) : 0;
      if (scans[block] !== EMPTY_SCANS) continue;
      this.#lock.acquire();
      // Another thread may have added a record since the check.
      if (!this.#isEmpty(block)) scans[block] = EMPTY_SCANS - 1;
      else this.#memory.release?.(this.#start + block * BLOCK_BYTES, BLOCK_BYTES);
      this.#lock.release();
    }
  }

  #isEmpty(block: number): boolean {
    return this.#used.lacks(block * BLOCK_SLOTS, BLOCK_SLOTS);
  }
}
