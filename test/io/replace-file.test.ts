import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'tap';
import { writeJsonFile } from '../../src/io/json-file.ts';
import { replaceFile } from '../../src/io/replace-file.ts';

const NEEDS_ROOT = { skip: process.getuid?.() !== 0 && 'needs root' };

test(
  'writing a file reports a read-only file system even when parent directories are missing',
  NEEDS_ROOT,
  async (t) => {
    const disk = t.testdir();
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'ro', 'weft-test', disk]);
    const path = join(disk, 'a/b/file');
    const message = `Cannot write ${path}: its file system is read-only (EROFS)`;
    const failures = await Promise.allSettled([replaceFile(path, 'text'), writeJsonFile(path, 1)]);
    execFileSync('umount', [disk]);
    t.match(failures, [{ reason: { message } }, { reason: { message } }]);
  },
);
