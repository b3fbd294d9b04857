import { test } from 'tap';
import { failsMoreOften } from '../../../../src/features/balancing/manager/canary-verdict.ts';

const of = (failed: number, total: number) => ({ failed, good: total - failed });

test('a canary fails only if chance and the old tasks do not explain its failures', async (t) => {
  for (const [name, canary, old, early, final] of [
    ['no connections', of(0, 0), of(0, 0), false, false],
    ['every connection fails', of(5, 5), of(0, 45), true, true],
    ['too few connections for an early decision', of(4, 4), of(0, 36), false, true],
    ['one stray failure', of(1, 100), of(0, 900), false, false],
    ['a small but certain increase', of(30, 1_000), of(0, 9_000), false, true],
    ['an increase within the margin', of(900, 100_000), of(0, 900_000), false, false],
    ['a fault that all tasks share', of(52, 100), of(450, 900), false, false],
    ['worse than bad old tasks', of(95, 100), of(450, 900), true, true],
    ['no connection to old tasks', of(20, 20), of(0, 0), true, true],
  ] as const) {
    const verdicts = (['early', 'final'] as const).map((at) => failsMoreOften({ canary, old }, at));
    t.same(verdicts, [early, final], name);
  }
});
