/** Assumed page size. On a kernel with larger pages, unused memory stays allocated. */
const PAGE_BYTES = 4096;
/** Maximum number of pages released in one call, which holds the lock for about 50 us. */
const RUN_PAGES_MAX = 256;

// States of a page: in use, empty at one scan, empty at two consecutive scans, or released.
const IN_USE = 0;
const FREE = 1;
const FREE_AGAIN = 2;
const RELEASED = 3;

/** Returns memory to the kernel, discarding its contents. Both numbers are multiples of 4096. */
export type ReleaseMemory = (offset: number, bytes: number) => void;

/** Owner of a table's memory. Without `reserve`, all memory is safe to touch. */
export interface PagedMemory {
  /** Releases the pages that stay empty. Without this function, no memory is released. */
  readonly release?: ReleaseMemory;
  /** Makes a range safe to touch, before its first entry. Called under the table's lock. */
  readonly reserve?: (offset: number, bytes: number) => void;
}

/** Flow table whose empty memory pages {@link FreePages} releases to the kernel. */
export interface PagedSlots {
  readonly capacity: number;
  areFree(first: number, count: number): boolean;
  lock(): void;
  unlock(): void;
}

/**
 * Reclaimer of empty flow table pages, for example after a flood. A page is released once two
 * consecutive scans find all its slots free. With a single scan, a steadily used table would
 * constantly release and refault pages. The contents of free slots are irrelevant and may be
 * discarded.
 */
export class FreePages {
  readonly #slots: PagedSlots;
  readonly #memory: PagedMemory;
  /** Byte offset and first slot of the first page that holds only entries and no headers. */
  readonly #firstByte: number;
  readonly #firstSlot: number;
  readonly #slotsPerPage: number;
  readonly #states: Uint8Array;

  /**
   * @param entriesAt - Offset of the entries in the table's page-aligned memory. A multiple of
   *   `entryBytes`.
   * @param entryBytes - Size of an entry: a power of two up to 4096.
   */
  constructor(slots: PagedSlots, entriesAt: number, entryBytes: number, memory: PagedMemory) {
    this.#slots = slots;
    this.#memory = memory;
    this.#firstByte = Math.ceil(entriesAt / PAGE_BYTES) * PAGE_BYTES;
    this.#firstSlot = (this.#firstByte - entriesAt) / entryBytes;
    this.#slotsPerPage = PAGE_BYTES / entryBytes;
    const pages = Math.floor((slots.capacity - this.#firstSlot) / this.#slotsPerPage);
    this.#states = new Uint8Array(Math.max(0, pages));
  }

  /** Reserves the page of a slot if the page is empty. Call under the lock, before an insertion. */
  prepare(slot: number): void {
    if (this.#memory.reserve === undefined || slot < this.#firstSlot) return;
    const page = ((slot - this.#firstSlot) / this.#slotsPerPage) | 0;
    const first = this.#firstSlot + page * this.#slotsPerPage;
    const count = Math.min(this.#slotsPerPage, this.#slots.capacity - first);
    if (!this.#slots.areFree(first, count)) return;
    this.#memory.reserve(this.#firstByte + page * PAGE_BYTES, PAGE_BYTES);
  }

  /** Releases the pages that start in these slots and have stayed empty. Call without the lock. */
  scan(first: number, count: number): void {
    const start = this.#pageFrom(first);
    const end = Math.min(this.#pageFrom(first + count), this.#states.length);
    for (let page = start; page < end; page++) this.#scanPage(page);
    let page = start;
    while (page < end) {
      const runEnd = this.#endOfRun(page, Math.min(end, page + RUN_PAGES_MAX));
      if (runEnd > page) this.#releaseRun(page, runEnd);
      page = Math.max(runEnd, page + 1);
    }
  }

  #scanPage(page: number): void {
    const state = this.#states[page] ?? IN_USE;
    if (!this.#areFree(page, 1)) this.#states[page] = IN_USE;
    else if (state === IN_USE) this.#states[page] = FREE;
    else if (state === FREE) this.#states[page] = FREE_AGAIN;
  }

  /** Returns the exclusive end, at most `end`, of the run of releasable pages from `page` on. */
  #endOfRun(page: number, end: number): number {
    let next = page;
    while (next < end && this.#states[next] === FREE_AGAIN) next++;
    return next;
  }

  #releaseRun(page: number, end: number): void {
    this.#slots.lock();
    // Check again under the lock, because another thread may have added a flow since the scan.
    if (this.#areFree(page, end - page)) {
      this.#memory.release?.(this.#firstByte + page * PAGE_BYTES, (end - page) * PAGE_BYTES);
      this.#states.fill(RELEASED, page, end);
    }
    this.#slots.unlock();
  }

  #areFree(page: number, pages: number): boolean {
    const first = this.#firstSlot + page * this.#slotsPerPage;
    return this.#slots.areFree(first, pages * this.#slotsPerPage);
  }

  /** Returns the index of the first memory page that starts at or after a flow table slot. */
  #pageFrom(slot: number): number {
    return Math.max(0, Math.ceil((slot - this.#firstSlot) / this.#slotsPerPage));
  }
}
