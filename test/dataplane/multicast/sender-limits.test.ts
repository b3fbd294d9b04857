import { test } from 'tap';
import { makeSenderMemory, SenderLimits } from '../../../src/dataplane/multicast/sender-limits.ts';

const NOW_MS = 1_790_000_000_000;

/** Counts how many of 1,000 frames pass. */
function passed(limits: SenderLimits, sender: number, copies: number, nowMs: number): number {
  return Array.from({ length: 1000 }).filter(() => limits.take(sender, copies, nowMs)).length;
}

test('packet threads share the limit of a sender, also if their times differ', (t) => {
  const memory = makeSenderMemory(24);
  const [first, second] = [new SenderLimits(memory, 100), new SenderLimits(memory, 100)];
  t.equal(passed(first, 5, 1, NOW_MS), 100, 'burst');
  t.equal(passed(second, 5, 1, NOW_MS - 20) + passed(first, 5, 1, NOW_MS), 0);
  t.equal(passed(second, 6, 4, NOW_MS), 25, 'another sender pays for each copy');
  t.equal(passed(second, 5, 1, NOW_MS + 100), 10);
  t.equal(passed(first, 5, 1, NOW_MS + 3_600_000), 100, 'idle time adds only one burst');
  t.equal(passed(first, 5, 1, NOW_MS), 0, 'a backward step of the clock adds nothing');
  t.equal(passed(first, 5, 1, NOW_MS + 50), 5, 'and blocks nothing');
  t.end();
});

test('a frame with more copies than the rate passes, and delays the next one', (t) => {
  const limits = new SenderLimits(makeSenderMemory(8), 10);
  t.equal(passed(limits, -1, 30, NOW_MS), 1);
  t.equal(passed(limits, -1, 30, NOW_MS + 2_000), 0);
  t.equal(passed(limits, -1, 30, NOW_MS + 2_100), 1);
  t.end();
});
