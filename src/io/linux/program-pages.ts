import { readFileSync, readlinkSync } from 'node:fs';
import { madvise } from './ffi.ts';

/** Advice value for madvise(2). */
const MADV_DONTNEED = 4;
/** Minimum growth of the resident file pages for a release. An idle agent takes 14 MB back. */
const GROWTH_BYTES_MIN = 17_000_000;
/** Maximum CPU time of all threads per elapsed time for a release, which would delay packets. */
const BUSY_SHARE_MAX = 0.1;

export interface Mapping {
  readonly address: number;
  readonly bytes: number;
}

/** Running totals of this process. */
export interface ProcessUsage {
  readonly elapsedMs: number;
  readonly cpuMs: number;
  /** Size of the resident pages of files. */
  readonly fileBytes: number;
}

/**
 * Policy that decides when to call {@link releaseProgramPages}. Rare work, such as a join or a run of
 * V8's optimizer, touches up to 23 MB more of the binary, even if the heap does not grow.
 */
export class IdlePages {
  #last: ProcessUsage;
  /** Smallest `fileBytes` since the last release. */
  #leastBytes: number;

  /** @param released - Usage just after a release. */
  constructor(released: ProcessUsage) {
    this.#last = released;
    this.#leastBytes = released.fileBytes;
  }

  /** Returns true if the pages have grown, and the process was idle since the last call. */
  look(now: ProcessUsage): boolean {
    const busyShare = (now.cpuMs - this.#last.cpuMs) / (now.elapsedMs - this.#last.elapsedMs);
    this.#last = now;
    this.#leastBytes = Math.min(this.#leastBytes, now.fileBytes);
    return busyShare < BUSY_SHARE_MAX && now.fileBytes - this.#leastBytes >= GROWTH_BYTES_MIN;
  }
}

export function processUsage(): ProcessUsage {
  const { user, system } = process.cpuUsage();
  const [, kibibytes] = /^RssFile:\s+(\d+)/m.exec(readFileSync('/proc/self/status', 'utf8')) ?? [];
  return {
    elapsedMs: performance.now(),
    cpuMs: (user + system) / 1_000,
    fileBytes: Number(kibibytes) * 1_024,
  };
}

/**
 * Drops the resident pages of the Node binary from this process. Pages that are needed again fault
 * back in from the page cache, 64 KiB at a time. Pages used only at startup stop counting as
 * resident, so the kernel evicts them first. They are more than half of the binary: V8's snapshot,
 * the parser and compilers, and ICU's tables.
 */
export function releaseProgramPages(): void {
  const smaps = readFileSync('/proc/self/smaps', 'utf8');
  for (const { address, bytes } of programMappings(smaps, readlinkSync('/proc/self/exe'))) {
    madvise(address, bytes, MADV_DONTNEED); // If madvise fails, the pages just stay resident.
  }
}

/**
 * Returns the read-only mappings of `program` in /proc/PID/smaps (proc_pid_smaps(5)) that are safe
 * to drop: clean and file-backed. Relocated data is read-only but modified.
 */
export function programMappings(smaps: string, program: string): Mapping[] {
  return smaps.split(/\n(?=[0-9a-f]+-[0-9a-f]+ )/).flatMap((text) => {
    const [, start = '', end = '', path] =
      /^([0-9a-f]+)-([0-9a-f]+) r-[x-]p \S+ \S+ \d+ +(.+)$/m.exec(text) ?? [];
    if (path !== program) return [];
    const isClean = ['Anonymous', 'Private_Dirty', 'Shared_Dirty', 'Swap'].every(
      (field) => new RegExp(`^${field}: +0 kB$`, 'm').exec(text) !== null,
    );
    const address = Number.parseInt(start, 16);
    return isClean ? [{ address, bytes: Number.parseInt(end, 16) - address }] : [];
  });
}
