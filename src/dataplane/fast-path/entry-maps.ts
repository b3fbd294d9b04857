import { Serial } from '../../core/serial.ts';
import {
  BPF_F_MMAPABLE,
  createMap,
  type MapDefinition,
  setElement,
  setInnerMap,
  word,
} from '../../io/linux/bpf.ts';
import type { FdStore } from '../../io/linux/fd-store.ts';
import { addressOf, close, viewAt } from '../../io/linux/ffi.ts';
import {
  mapDescriptor,
  releaseMapping,
  replaceMapping,
  reserveMapping,
} from '../../io/linux/mapped-file.ts';
import { LAYOUT } from './bpf/bytecode.ts';
import {
  CHUNK_BYTES,
  CHUNK_ENTRIES,
  chunksOf,
  EntryTable,
  indexBytesOf,
} from './bpf/entry-table.ts';

export type MapStore = Pick<FdStore, 'take' | 'keep' | 'drop'>;

/** Location of the entries in this process. */
export interface EntryPlace {
  readonly capacity: number;
  readonly indexAddress: number;
  readonly entriesAddress: number;
}

const CHUNK = {
  name: 'weft_entries',
  type: 'array',
  keyBytes: 4,
  valueBytes: LAYOUT.entryBytes,
  elements: CHUNK_ENTRIES,
  flags: BPF_F_MMAPABLE,
} as const;

/** Opens the entries on a packet thread. */
export function joinEntries({ capacity, indexAddress, entriesAddress }: EntryPlace): EntryTable {
  const index = viewAt(indexAddress, indexBytesOf(capacity));
  const entries = viewAt(entriesAddress, chunksOf(capacity) * CHUNK_BYTES);
  return new EntryTable({ capacity, index, entries });
}

/** Returns the previous agent's object with this name, or creates one and keeps it for the next agent. */
export function openKept(store: MapStore | undefined, name: string, create: () => number): number {
  const kept = store?.take(name);
  const fd = kept ?? create();
  if (kept === undefined) store?.keep(name, fd);
  return fd;
}

export function openMap(store: MapStore | undefined, name: string, create: () => number): number {
  return openKept(store, `bpf map ${name}`, create);
}

/**
 * BPF maps of the fast path's entries. The kernel allocates an array whole, so the entries lie in
 * chunks, which follow the number of connections. All chunks are mapped next to each other.
 */
export class EntryMaps {
  readonly table: EntryTable;
  readonly place: EntryPlace;
  /** Descriptors of the maps `lines` and `chunks` of programs.bpf.h. */
  readonly fds: { readonly lines: number; readonly chunks: number };
  readonly #store: MapStore | undefined;
  readonly #format: string;
  readonly #index: Uint8Array;
  readonly #entries: Uint8Array;
  readonly #resizes = new Serial();
  /** Number of chunks that exist. The packet threads may have emptied the last ones. */
  #chunks = 0;

  /**
   * Adopts the previous agent's maps for `capacity` connections, or creates them.
   *
   * @throws {SyscallError} if the kernel refuses
   */
  constructor(store: MapStore | undefined, capacity: number) {
    const format = formatOf(capacity);
    const [valueBytes, indexBytes] = [LAYOUT.lineWords * 4, indexBytesOf(capacity)];
    this.#store = store;
    this.#format = format;
    let isWhole = true;
    const open = (name: string, definition: MapDefinition): number =>
      openMap(store, `${name}, ${format}`, () => {
        isWhole = false;
        return createMap(definition);
      });
    const elements = indexBytes / valueBytes;
    const lines = open('lines', { ...CHUNK, name: 'weft_lines', valueBytes, elements });
    const first = open('chunk 0', CHUNK);
    const shape = { keyBytes: 4, valueBytes: 4, elements: chunksOf(capacity), inner: first };
    const chunks = open('chunks', { name: 'weft_chunks', type: 'array-of-maps', ...shape });
    if (!isWhole) setElement(chunks, 0, word(first)); // The call waits for all running programs.
    this.fds = { lines, chunks };
    const index = mapDescriptor(lines, indexBytes);
    const entries = reserveMapping(chunksOf(capacity) * CHUNK_BYTES);
    this.#index = index;
    this.#entries = entries;
    this.place = { capacity, indexAddress: addressOf(index), entriesAddress: addressOf(entries) };
    this.table = new EntryTable({ capacity, index, entries });
    const next = (): number | undefined => store?.take(`bpf map ${this.#nameOf(this.#chunks)}`);
    for (let fd: number | undefined = first; fd !== undefined; fd = next()) this.#map(fd);
    const known = this.table.chunks;
    if (isWhole && known > 0 && known <= this.#chunks) return;
    this.table.clear(); // The maps are new, or the fd store has lost one.
    this.table.resize(known, 1);
  }

  /** Passes the previous agent's unclaimed entries for `capacity` to `use`, and deletes them. */
  static takeLast(
    store: MapStore & Pick<FdStore, 'offers'>,
    capacity: number,
    use: (table: EntryTable) => void,
  ): void {
    const format = formatOf(capacity);
    if (!store.offers(`bpf map lines, ${format}`)) return;
    const maps = new EntryMaps(store, capacity);
    use(maps.table);
    const chunks = Array.from({ length: maps.#chunks }, (_, chunk) => `chunk ${chunk}`);
    store.drop(new Set(['lines', 'chunks', ...chunks].map((name) => `bpf map ${name}, ${format}`)));
    maps.close();
  }

  /** Adds or releases chunks, as the table needs them. Rejects if the kernel refuses. */
  resize(): Promise<void> {
    return this.#resizes.run(async () => {
      const { table } = this;
      while (this.#chunks > 0 && (this.#chunks > table.chunks || table.needsChunk)) {
        await (this.#chunks > table.chunks ? this.#release() : this.#add());
      }
    });
  }

  /** Closes this process's access once no packet thread runs. */
  close(): void {
    void this.#resizes.run(() => {
      if (this.#chunks === 0) return;
      this.#chunks = 0;
      for (const memory of [this.#index, this.#entries]) releaseMapping(memory);
      for (const fd of Object.values(this.fds)) close(fd);
    });
  }

  async #add(): Promise<void> {
    const chunk = this.#chunks;
    const fd = openMap(this.#store, this.#nameOf(chunk), () => createMap(CHUNK));
    await setInnerMap(this.fds.chunks, chunk, fd).finally(() => this.#map(fd));
    this.table.resize(chunk, chunk + 1);
  }

  async #release(): Promise<void> {
    const chunk = --this.#chunks;
    releaseMapping(this.#memoryOf(chunk));
    this.#store?.drop(new Set([`bpf map ${this.#nameOf(chunk)}`]));
    await setInnerMap(this.fds.chunks, chunk, undefined);
  }

  /** Maps the next chunk, and closes its descriptor. */
  #map(fd: number): void {
    try {
      replaceMapping(this.#memoryOf(this.#chunks), fd);
      this.#chunks += 1;
    } finally {
      close(fd);
    }
  }

  #memoryOf(chunk: number): Uint8Array {
    return this.#entries.subarray(chunk * CHUNK_BYTES, (chunk + 1) * CHUNK_BYTES);
  }

  #nameOf(chunk: number): string {
    return `chunk ${chunk}, ${this.#format}`;
  }
}

function formatOf(capacity: number): string {
  return `version ${LAYOUT.mapsVersion}.${capacity}`;
}
