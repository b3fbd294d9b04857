import { test } from 'tap';
import { NewestOnly } from '../../../src/node/common/newest-only.ts';

test('NewestOnly skips a queued value that a newer value replaces, but never skips the newest value', async (t) => {
  let work = Promise.resolve();
  const done: number[] = [];
  const begun = Promise.withResolvers<void>();
  const first = Promise.withResolvers<void>();
  const values = new NewestOnly<number>((newest) => {
    work = work.then(async () => {
      const value = newest();
      begun.resolve();
      await first.promise;
      done.push(value);
    });
  });
  values.offer(1);
  await begun.promise;
  for (let value = 2; value <= 100; value += 1) values.offer(value);
  first.resolve();
  await work;
  t.same(done, [1, 100], 'a hundred changes during one step cost one more step');
  values.offer(101);
  await work;
  t.same(done, [1, 100, 101]);
});
