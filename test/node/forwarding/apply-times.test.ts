import { test } from 'tap';
import { ApplyTimes } from '../../../src/node/gossip/cluster-gossip.ts';

test('ApplyTimes measures the time from the arrival of each endpoint change until the change is applied', async (t) => {
  let nowMs = 1_000;
  const times = new ApplyTimes(() => nowMs);
  times.received();
  nowMs += 500;
  times.received();
  await times.during(async () => {
    nowMs += 1_000;
    times.received();
    t.equal(times.seconds.count, 0, 'nothing is recorded until the changes are applied');
  });
  t.same([times.seconds.count, times.seconds.sum], [2, 2.5]);
  await t.rejects(times.during(() => Promise.reject(new Error('refused'))));
  t.equal(times.seconds.count, 2, 'a failed update is not recorded');
  await times.during(async () => {});
  t.equal(times.seconds.count, 2, 'no change is recorded twice');
});
