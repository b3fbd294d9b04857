import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { ReadyFile } from '../../src/io/ready-file.ts';

test('the file exists from its creation until its removal', async (t) => {
  const path = join(t.testdir(), 'ready');
  const file = new ReadyFile(path);
  await file.create();
  await file.create();
  t.ok(existsSync(path));
  await file.remove();
  t.notOk(existsSync(path));
});

test('a file with content is neither used nor removed', async (t) => {
  const path = join(t.testdir({ 'node.json': '{}' }), 'node.json');
  const file = new ReadyFile(path);
  await file.remove();
  await t.rejects(
    file.create(),
    /^Cannot use --ready-file ".*": expected a new file .* \(EEXIST\)$/,
  );
  t.equal(readFileSync(path, 'utf8'), '{}');
});
