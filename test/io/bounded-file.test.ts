import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { test } from 'tap';
import { readBounded, readBoundedFile } from '../../src/io/bounded-file.ts';

test('readBoundedFile() reads a file completely, and rejects a file above the size limit', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'weft-bounded-'));
  t.teardown(() => rmSync(directory, { recursive: true }));
  const path = join(directory, 'file');
  writeFileSync(path, 'x'.repeat(1_000));
  t.equal((await readBoundedFile(path, 1_000))?.length, 1_000);
  await t.rejects(readBoundedFile(path, 999), {
    message: `Cannot read ${path}: expected no more than 999 bytes`,
  });
  t.equal(await readBoundedFile(join(directory, 'gone'), 10), undefined);
  t.equal(await readBoundedFile(join(path, 'below'), 10), undefined);
  await t.rejects(readBoundedFile(directory, 10), {
    message: `Cannot read ${directory}: it is a directory`,
  });
  await t.rejects(readBoundedFile('/dev/zero', 100_000), { message: /no more than 100000 bytes/ });
  writeFileSync(path, '');
  t.same(await readBoundedFile(path, 10), new Uint8Array());
});

test('readBounded() reads a stream completely, and rejects a stream above the size limit', async (t) => {
  const stream = () => Readable.from([Buffer.from('ab'), Buffer.from('c')]);
  t.same(await readBounded(stream(), 3, 'it'), new Uint8Array([97, 98, 99]));
  await t.rejects(readBounded(stream(), 2, 'it'), {
    message: 'Cannot read it: expected no more than 2 bytes',
  });
});
