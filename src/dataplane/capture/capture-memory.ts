import type { FdStore } from '../../io/linux/fd-store.ts';
import { addressOf, check, close, ftruncate, memfdCreate } from '../../io/linux/ffi.ts';
import { MFD_CLOEXEC } from '../../io/linux/kernel-constants.ts';
import { mapDescriptor, releaseMapping } from '../../io/linux/mapped-file.ts';
import { LAYOUT } from '../fast-path/bpf/bytecode.ts';
import { RecordRings, recordSlots } from '../fast-path/bpf/record-rings.ts';

/** Location of the recorder's rings in this process. */
export interface RecorderPlace {
  readonly address: number;
  readonly bytes: number;
}

/** Returns the time on CLOCK_MONOTONIC, which the BPF programs also read. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** Version of the drop reasons' order, to which records refer. Raise it if a reason moves. */
const REASONS_VERSION = 46;

/** Names the format of the rings. An agent adopts only rings of its own format. */
export function recordsFormat(recorderBytes: number): string {
  return `version ${LAYOUT.mapsVersion}.${REASONS_VERSION}.${recordSlots(recorderBytes)}`;
}

/** Mapping of the recorder's rings. The fd store keeps their memory for the next agent. */
export class RecorderMemory {
  readonly rings: RecordRings;
  readonly #memory: Uint8Array;

  /**
   * @param mapFd - BPF map of the rings. Without BPF programs, the rings get memory of their own.
   * @throws {SyscallError} if the kernel refuses
   */
  constructor(store: Pick<FdStore, 'take' | 'keep'>, recorderBytes: number, mapFd?: number) {
    const bytes = recordSlots(recorderBytes) * LAYOUT.recordBytes;
    if (mapFd === undefined) {
      const name = `records, ${recordsFormat(recorderBytes)}`;
      const kept = store.take(name);
      const fd = kept ?? check(memfdCreate('weft-records', MFD_CLOEXEC), 'memfd_create', name);
      try {
        check(ftruncate(fd, bytes), 'ftruncate', `resize the recorder to ${bytes} bytes`);
        this.#memory = mapDescriptor(fd, bytes);
        if (kept === undefined) store.keep(name, fd);
      } finally {
        close(fd);
      }
    } else this.#memory = mapDescriptor(mapFd, bytes);
    this.rings = new RecordRings(this.#memory);
    this.rings.format(monotonicMs());
  }

  get place(): RecorderPlace {
    return { address: addressOf(this.#memory), bytes: this.#memory.length };
  }

  /** Releases the mapping. No packet thread may run at that time. */
  close(): void {
    releaseMapping(this.#memory);
  }
}
