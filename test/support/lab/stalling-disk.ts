import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Test } from 'tap';

/** Size of the sparse image: room for etcd's preallocated logs. */
const IMAGE_BYTES = 1024 ** 3;
/** Script that removes the disk at the end of its input. A frozen writer cannot even be killed. */
const SWEEP = 'read -r never; fsfreeze --unfreeze "$1"; umount --lazy "$1"; rm -r "$2"';

/** File system on a loop device, whose writes a test can stall. Needs root. */
export class StallingDisk {
  readonly #directory: string;

  /** Mounts the disk on `directory`, until the test or its process ends. */
  constructor(t: Pick<Test, 'teardown'>, directory: string) {
    this.#directory = directory;
    const folder = mkdtempSync(join(tmpdir(), 'weft-disk-'));
    const image = join(folder, 'image');
    writeFileSync(image, '');
    truncateSync(image, IMAGE_BYTES);
    execFileSync('mkfs.ext4', ['-q', '-O', '^has_journal', image]);
    mkdirSync(directory, { recursive: true });
    execFileSync('mount', ['-o', 'loop', image, directory]);
    const sweeper = spawn('sh', ['-c', SWEEP, 'sh', directory, folder], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    });
    t.teardown(async () => {
      sweeper.stdin.end();
      await once(sweeper, 'exit');
    });
  }

  /** Blocks every write until `work` ends. */
  async stallDuring<Result>(work: () => Promise<Result>): Promise<Result> {
    await promisify(execFile)('fsfreeze', ['--freeze', this.#directory]);
    try {
      return await work();
    } finally {
      execFileSync('fsfreeze', ['--unfreeze', this.#directory]);
    }
  }

  async stall(durationMs: number): Promise<void> {
    await this.stallDuring(() => delay(durationMs));
  }
}
