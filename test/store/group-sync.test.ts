import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { GroupSync } from '../../src/store/sqlite.ts';

test('GroupSync: resolves all pending disk sync calls in order', async (t) => {
  const path = join(t.testdir(), 'log');
  writeFileSync(path, 'x');
  const sync = new GroupSync(path);
  t.ok(sync.isSettled);
  const order: number[] = [];
  const calls = Array.from({ length: 20 }, async (_, index) => {
    await sync.sync();
    order.push(index);
  });
  t.notOk(sync.isSettled);
  await Promise.all(calls);
  t.same(
    order,
    Array.from({ length: 20 }, (_, index) => index),
  );
  const last = sync.sync();
  await sync.close();
  await last;
  t.ok(sync.isSettled, 'close() completes pending syncs');
});

test('GroupSync: rejects all disk syncs after one has failed', async (t) => {
  const path = join(t.testdir(), 'missing');
  const sync = new GroupSync(path);
  await t.rejects(sync.sync(), { code: 'ENOENT' });
  t.notOk(sync.isSettled);
  writeFileSync(path, 'x');
  await t.rejects(sync.sync(), { code: 'ENOENT' }, 'the kernel reports a lost write only once');
  await sync.close();
});
