import { readFileSync, readlinkSync } from 'node:fs';
import { priorityState } from '../priority/real-time.ts';
import { madvise, mlock2, munlock } from './ffi.ts';

/** Advice value for madvise(2). */
const MADV_DONTNEED = 4;
/** Flag of mlock2(2) that locks a page only when it is used. */
const MLOCK_ONFAULT = 1;

export interface Mapping {
  readonly address: number;
  readonly bytes: number;
}

/**
 * Keeps the used pages of the Node binary and its libraries in memory. A host that is short of
 * memory would evict them, and each thread would then wait for the disk.
 *
 * @returns false if the kernel has refused a part
 */
export function lockProgramPages(): boolean {
  const maps = readFileSync('/proc/self/maps', 'utf8');
  let isLocked = true;
  for (const [, start = '', end = ''] of maps.matchAll(/^(\w+)-(\w+) r-[x-]p \S+ \S+ \d+ +\//gm)) {
    const address = Number.parseInt(start, 16);
    if (mlock2(address, Number.parseInt(end, 16) - address, MLOCK_ONFAULT) < 0) isLocked = false;
  }
  return isLocked;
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
    munlock(address, bytes);
    madvise(address, bytes, MADV_DONTNEED); // If madvise fails, the pages just stay resident.
  }
  if (priorityState() !== undefined) lockProgramPages();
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
