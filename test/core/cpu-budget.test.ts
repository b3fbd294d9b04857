import { test } from 'tap';
import { CpuBudget } from '../../src/core/cpu-budget.ts';

const LIMITS = { percent: 10, percentMax: 75, burstMs: 100 };

/** Returns the promoted time within 10 s of a thread that uses and earns these shares of a core. */
function promotedMs(used: number, earned: number, startMs = 0, startUs = 0): number {
  const budget = new CpuBudget(LIMITS, startMs, startUs);
  budget.update(startMs, startUs, startUs);
  let promoted = 0;
  for (let ms = 10; ms <= 10_000; ms += 10) {
    const reading = (share: number) => (startUs + ms * 1_000 * share) | 0;
    if (budget.update((startMs + ms) | 0, reading(used), reading(earned))) promoted += 10;
  }
  return promoted;
}

test('a thread stays promoted within its share, and within what it earns', (t) => {
  t.equal(promotedMs(0.1, 0), 10_000);
  t.equal(promotedMs(0.75, 1), 10_000);
  t.end();
});

test('a thread that never rests is promoted for its burst and its share', (t) => {
  t.equal(promotedMs(1, 0), 1_090);
  t.equal(promotedMs(1, 0.25), 3_590);
  t.equal(promotedMs(1, 5), 7_590, 'no work earns more than the maximum');
  t.end();
});

test('all readings may wrap', (t) => {
  t.equal(promotedMs(1, 0.25, 2 ** 31 - 5_000, 2 ** 31 - 1_000_000), 3_590);
  t.end();
});

test('a long rest saves no more than the burst', (t) => {
  const budget = new CpuBudget(LIMITS, 0, 0);
  const later = 2 ** 31 - 1_000;
  t.ok(budget.update(later, 0));
  t.ok(budget.update(later + 100, 100_000));
  t.notOk(budget.update(later + 120, 120_000));
  t.end();
});

test('on an idle host, heavy work stays ordinary until it ends', (t) => {
  const budget = new CpuBudget(LIMITS, 0, 0);
  const steps = Array.from({ length: 100 }, (_, step) => (step + 1) * 10);
  const promoted = steps.filter((ms) => budget.update(ms, ms * 500, ms * 1_000, false));
  t.equal(promoted.at(-1), 240);
  t.ok(budget.update(1_050, 500_000, 1_000_000, false));
  t.end();
});
