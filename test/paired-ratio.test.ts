import { test } from 'tap';
import { pairedRatio } from '../bench/paired-ratio.ts';

test("the interval has the bounds of Wilcoxon's table", (t) => {
  // The depression scores of Hollander and Wolfe (1973), as exponents. Their critical sum is 5.
  const before = [1.83, 0.5, 1.62, 2.48, 1.68, 1.88, 1.55, 3.06, 1.3];
  const after = [0.878, 0.647, 0.598, 2.05, 1.06, 1.29, 1.06, 3.14, 1.29];
  const { ratio, interval } = pairedRatio(before.map(Math.exp), after.map(Math.exp))!;
  t.same(
    [ratio, ...interval].map((value) => Math.log(value).toFixed(3)),
    ['0.460', '0.010', '0.786'],
  );
  t.end();
});

test('a difference of 5 % shows although the machine drifts by half', (t) => {
  const theirs = Array.from({ length: 12 }, (_, run) => 100 + 50 * Math.sin(run));
  const ours = theirs.map((value, run) => value * (1.05 + 0.02 * Math.cos(run * 5)));
  const [low, high] = pairedRatio(ours, theirs)!.interval;
  t.ok(low > 1.03 && low < 1.05 && high > 1.05 && high < 1.07, `${low} to ${high}`);
  t.end();
});

test('single, unpaired and zero samples have no interval', (t) => {
  t.equal(pairedRatio([1], [2]), undefined);
  t.equal(pairedRatio([1, 2], [2]), undefined);
  t.equal(pairedRatio([0, 2], [2, 2]), undefined);
  t.end();
});

test('a few samples below 0 are outliers, and leave the interval', async (t) => {
  const same = (value: number) => Array.from({ length: 22 }, () => value);
  t.same(pairedRatio([-1, 1, ...same(1)], [1, -1, ...same(1)]), { ratio: 1, interval: [1, 1] });
  t.equal(pairedRatio([...same(-1), 1, 1], [...same(1), 1, 1]), undefined);
});
