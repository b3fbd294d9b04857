// Runs fixed seeds of the simulated cluster. `npm test -- --suite simulation` runs any others.
import { test } from 'tap';
import { eventsOf } from '../faults/history.ts';
import { DISASTER_KINDS, hasVolume } from '../faults/plan.ts';
import { explain, summarize } from '../faults/report.ts';
import { digestOf, drawSimulatedPlan, simulate } from './simulate.ts';

const SEEDS = [2, 4];
const SECONDS = 330;

test('the cluster keeps its guarantees in every kind of disaster', {
  timeout: 600_000,
}, async (t) => {
  const suffered = new Set<string>();
  for (const seed of SEEDS) {
    const plan = drawSimulatedPlan(seed, SECONDS);
    const { history, violations } = await simulate(plan);
    t.ok(hasVolume(plan), 'the plan has a volume');
    t.equal(
      violations.length > 0 ? explain(history, violations) : '',
      '',
      summarize(history, violations),
    );
    for (const { fault } of eventsOf(history, 'fault')) suffered.add(fault.kind);
    for (const { operation } of eventsOf(history, 'operation')) suffered.add(operation.kind);
  }
  t.strictSame(
    [...DISASTER_KINDS, 'reboot'].filter((kind) => !suffered.has(kind)),
    [],
  );
});

test('a seed replays identically, and another seed does not', { timeout: 600_000 }, async (t) => {
  const plan = drawSimulatedPlan(SEEDS[0]!, 40);
  const digest = digestOf(await simulate(plan));
  t.equal(digestOf(await simulate(plan)), digest);
  const { log } = await simulate({ ...plan, seed: plan.seed + 1, steps: [] });
  t.notSame(log.slice(0, 20), (await simulate({ ...plan, steps: [] })).log.slice(0, 20));
});
