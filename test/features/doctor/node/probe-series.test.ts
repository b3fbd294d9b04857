import { test } from 'tap';
import { makeContact, type Series } from '../../../../src/features/doctor/node/probe-series.ts';
import { seriesNonce, TestProbes } from '../../../../src/node/underlay/test-probes.ts';

const ECHO = { epochMs: 0, knowsCaller: true, arrived: 0 };

/** Returns a series whose peer answers only after a number of barriers. */
function stalledSeries(barriers: number): Series {
  const answered = new Set<number>();
  let passed = 0;
  return {
    answered,
    send: () => {},
    wait: async () => {
      if (passed >= barriers) answered.add(0);
    },
    barrier: async () => {
      passed += 1;
      return ECHO;
    },
  };
}

test('a reply counts however late it is, up to the last barrier', async (t) => {
  for (const barriers of [0, 1, 2]) t.equal(await makeContact(stalledSeries(barriers)), true);
  t.equal(await makeContact(stalledSeries(Infinity)), ECHO);
});

test('arrivals are counted per sender and series, and old series are forgotten', (t) => {
  const probes = new TestProbes();
  for (const index of [0, 1]) probes.count(1, seriesNonce(0xffff_ffff, index));
  t.same([probes.arrived(1, 0xffff_ffff), probes.arrived(2, 0xffff_ffff)], [2, 0]);
  for (let series = 0; series < 4_096; series += 1) probes.count(1, seriesNonce(series, 0));
  t.same([probes.arrived(1, 0xffff_ffff), probes.arrived(1, 0)], [0, 1]);
  t.end();
});
