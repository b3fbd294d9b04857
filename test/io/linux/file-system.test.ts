import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'tap';
import { spaceOf } from '../../../src/io/linux/file-system.ts';
import { fill } from '../../support/lab/full-directory.ts';
import { unmountBelow } from '../../support/lab/leftovers.ts';

const MIB = 1024 * 1024;

// ext4 withholds a share of a small disk, and a fixed amount of a large one.
for (const size of ['256M', '1G']) {
  test(`an ext4 of ${size} has free space exactly while root can write`, {
    skip: process.getuid?.() !== 0 && 'needs root',
  }, async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'weft-test-'));
    t.teardown(() => {
      unmountBelow(folder);
      rmSync(folder, { recursive: true });
    });
    const [image, disk] = [join(folder, 'image'), mkdtempSync(join(folder, 'disk-'))];
    execFileSync('mkfs.ext4', ['-q', '-b', '4096', image, size]);
    execFileSync('mount', ['-o', 'loop', image, disk]);

    const { freeBytes } = (await spaceOf(disk))!;
    execFileSync('fallocate', ['--length', String(freeBytes - 2 * MIB), join(disk, 'most')]);
    const reserve = (await spaceOf(disk))!;
    t.equal(reserve.availableBytes, 0, 'other users have no space');
    t.ok(reserve.freeBytes > MIB, "the rest of root's reserve is free");

    fill(disk);
    t.ok((await spaceOf(disk))!.freeBytes < MIB, 'a disk that refuses root is full');
  });
}
