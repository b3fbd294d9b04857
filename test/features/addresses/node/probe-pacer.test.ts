import { test } from 'tap';
import type { Scope } from '../../../../src/core/scope.ts';
import {
  PROBE_BURST,
  PROBES_PER_SECOND,
  ProbePacer,
} from '../../../../src/features/addresses/node/probe-pacer.ts';

function* endless(): Generator<number> {
  for (;;) yield 0;
}

/** Creates a pacer on a clock that each pause advances. */
function rig(isClosed = false) {
  const seen = { nowMs: 0, sent: 0, excess: 0 };
  const clock = { nowMs: () => seen.nowMs };
  const pause = async (ms: number) => {
    seen.nowMs += ms;
  };
  const pacer = new ProbePacer<number>({ clock, isClosed, pause } as Scope, ({ length }) => {
    seen.sent += length;
    seen.excess = Math.max(seen.excess, seen.sent - (seen.nowMs * PROBES_PER_SECOND) / 1_000);
  });
  return { pacer, seen };
}

test('concurrent lists of probes share one rate and their budget', async (t) => {
  const { pacer, seen } = rig();
  const budget = { left: 3_000 };
  await Promise.all([endless(), endless(), [1]].map((probes) => pacer.send(probes, budget)));
  t.same([seen.sent, budget.left], [3_000, 0]);
  t.ok(seen.excess <= PROBE_BURST, `${seen.excess} probes above the rate`);
});

test('a few probes leave at once, and a stopped node waits for none', async (t) => {
  const { pacer, seen } = rig(true);
  await pacer.send([1, 2, 3], { left: 10 });
  t.match(seen, { nowMs: 0, sent: 3 });
  await pacer.send(endless(), { left: 3_000 });
  t.equal(seen.sent, PROBE_BURST);
});
