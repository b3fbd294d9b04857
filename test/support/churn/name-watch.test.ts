import { test } from 'tap';
import type { NameAnswer } from './name-asker.ts';
import { NameWatch } from './name-watch.ts';

/**
 * Creates a watch over two fake hosts. The hosts resolve names from `answers`, whose keys are `HOST
 * NAME`.
 */
function watchOf(answers: Map<string, readonly string[]>, staleMs: number): NameWatch {
  const ask = (host: string) => async (_: string, name: string) =>
    ({ addresses: answers.get(`${host} ${name}`) ?? [] }) as NameAnswer;
  return new NameWatch(
    new Map([
      ['alpha', ask('alpha')],
      ['beta', ask('beta')],
    ]),
    staleMs,
  );
}

test('the stale DNS name check accepts a removed name that stops resolving in time', async (t) => {
  const answers = new Map([['alpha c1', ['10.0.0.1']]]);
  const watch = watchOf(answers, 60_000);
  watch.start();
  watch.gone('shop', 'c1');
  watch.gone('shop', 'c2');
  answers.clear();
  await watch.end();
  t.same(watch.stale, []);
  t.equal(watch.count, 2);
});

test('the stale DNS name check reports a removed name once, for the host that still resolves it', async (t) => {
  const watch = watchOf(new Map([['beta c1', ['10.0.0.1']]]), 0);
  watch.start();
  watch.gone('shop', 'c1');
  await watch.end();
  t.match(watch.stale, [/^beta: c1 on shop is 10\.0\.0\.1 \d+ ms after its removal$/]);
});

test('the stale DNS name check accepts a removed name that a container uses again', async (t) => {
  const watch = watchOf(new Map([['beta c1', ['10.0.0.1']]]), 60_000);
  watch.start();
  watch.gone('shop', 'c1');
  watch.back('shop', 'c1');
  await watch.end();
  t.same(watch.stale, []);
});
