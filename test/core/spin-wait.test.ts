import { test } from 'tap';
import { spinWait } from '../../src/core/spin-wait.ts';

test('a waiting thread spins at first, and then gives up its core at each attempt', (t) => {
  const sleeps = t.capture(Atomics, 'wait', Atomics.wait);
  let spins = 0;
  for (let attempt = 0; attempt < 1_000; attempt += 1) spins = spinWait(spins);
  t.equal(sleeps().length, 0);
  for (let attempt = 0; attempt < 1_010; attempt += 1) spins = spinWait(spins);
  t.match(sleeps(), Array(10).fill({ returned: 'timed-out' }));
  t.end();
});
