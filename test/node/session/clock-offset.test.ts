import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { ClockOffset } from '../../../src/node/session/clock-offset.ts';

test('a node’s measured clock offset from the manager follows clock changes but ignores jitter and slow responses', async (t) => {
  const clock = new ClockOffset(SILENT_LOG);
  const steps = [
    { aheadMs: 4_000, roundTripMs: 2, expectedMs: 0 },
    { aheadMs: 20_000, roundTripMs: 20_000, expectedMs: 0 },
    { aheadMs: -3_599_000, roundTripMs: 2_000, expectedMs: -3_600_000 },
    { aheadMs: -3_597_000, roundTripMs: 2, expectedMs: -3_600_000 },
    { aheadMs: 5_400, roundTripMs: 2, expectedMs: 5_000 },
    { aheadMs: 1_000, roundTripMs: 2, expectedMs: 0 },
  ];
  for (const { aheadMs, roundTripMs, expectedMs } of steps) {
    const beforeMs = clock.ms;
    const hasChanged = clock.measure({ leaderMs: 1e12, ownMs: 1e12 + aheadMs, roundTripMs });
    t.same([clock.ms, hasChanged], [expectedMs, expectedMs !== beforeMs]);
  }
});
