import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';

/** Creates a directory on its own tmpfs of the given size, until the test ends. Needs root. */
export function tmpfsDirectory(t: Test, size: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'weft-test-'));
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', directory]);
  t.teardown(() => {
    execFileSync('umount', ['--lazy', directory]);
    rmSync(directory, { recursive: true });
  });
  return directory;
}

/** Fills the file system of a directory to its last block. */
export function fill(directory: string): void {
  const block = Buffer.alloc(4_096);
  try {
    for (;;) writeFileSync(`${directory}/fill`, block, { flag: 'a' });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
  }
}

export function makeRoom(directory: string): void {
  rmSync(`${directory}/fill`);
}
