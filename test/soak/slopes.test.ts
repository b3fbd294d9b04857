import { test } from 'tap';
import { FIGURES, type Figure, GROWTH_MAX, judgeSlopes, type Sample } from './slopes.ts';

const FLAT = Object.fromEntries(FIGURES.map((figure) => [figure, 100])) as Sample;

/** Returns the failed figures of a run in which only `figure` changes. */
function failures(figure: Figure, valueAt: (minute: number) => number, minutes = 120): Figure[] {
  const samples = Array.from({ length: minutes }, (_, minute) => ({
    ...FLAT,
    minute,
    [figure]: valueAt(minute),
  }));
  return judgeSlopes(samples).flatMap((slope) => (slope.passes ? [] : slope.figure));
}

test('each figure fails just above its bound, and passes below it', async (t) => {
  for (const figure of FIGURES) {
    const growing = (share: number) =>
      failures(figure, (minute) => (share * GROWTH_MAX[figure] * minute) / 60);
    t.same([growing(1.01), growing(0.99), growing(-2)], [[figure], [], []], figure);
  }
});

test('only lasting growth in the second half fails', async (t) => {
  const spike = (minute: number) => (minute % 4 === 0 ? 0 : 10);
  const cases: readonly [string, boolean, (minute: number) => number][] = [
    ['a history fills in the first half', false, (minute) => Math.min(minute, 60)],
    ['a leak begins in the second half', true, (minute) => Math.max(minute, 75)],
    ['a leak grows in steps', true, (minute) => 4 * Math.floor(minute / 20)],
    ['late samples meet helper threads', false, (minute) => (minute > 90 ? spike(minute) : 0)],
    ['early spikes hide a leak', true, (minute) => minute / 10 + (minute < 90 ? spike(minute) : 0)],
  ];
  for (const [name, fails, valueAt] of cases) {
    t.same(failures('rssMB', valueAt), fails ? ['rssMB'] : [], name);
  }
});

test('a run with too few samples passes nothing', async (t) => {
  const flat = () => 100;
  for (const minutes of [0, 1, 18]) t.same(failures('rssMB', flat, minutes), FIGURES);
});
