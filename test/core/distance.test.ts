import { test } from 'tap';
import { Distance } from '../../src/core/distance.ts';

function after(...samplesMs: readonly number[]): number {
  const distance = new Distance();
  for (const sampleMs of samplesMs) distance.measured(sampleMs);
  return distance.roundTripMs;
}

test('a LAN has no distance, also if a peer stalls', async (t) => {
  t.equal(after(), 0);
  t.equal(after(0.3, 9), 0);
  t.equal(after(0.3, 4_000, 2_500, 900), 0);
  t.equal(after(9_000, 4_000, 2_500, 900, 0.3), 0);
});

test('the distance follows a changed route, up to a bound', async (t) => {
  t.equal(after(0.3, 153, 151, 170, 158), 150);
  t.equal(after(153, 151, 41), 40);
  t.equal(after(60_000), 1_000);
});
