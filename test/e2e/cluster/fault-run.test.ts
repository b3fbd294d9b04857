// Runs one short fault run. `npm test -- --suite faults` runs many long ones.
import { test } from 'tap';
import { run } from '../../faults/driver.ts';
import { drawPlan, hasProxy } from '../../faults/plan.ts';
import { explain, summarize } from '../../faults/report.ts';
import { canMakeLab } from '../../support/lab/lab.ts';

const SEED = 113_585;
const SECONDS = 76;
const VPN = { fault: { kind: 'vpn', node: 'host2', durationMs: 3_000 }, calmMs: 2_000 } as const;

test('an update, a rule during a pause, a drain, a route, a long restart and a VPN break nothing', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const plan = drawPlan(SEED, SECONDS);
  // One of the two updates at the start suffices.
  const steps = plan.steps.slice(1);
  const kinds = steps.flatMap(({ operation, fault }) => [operation?.kind, fault?.kind]);
  t.ok(hasProxy(plan));
  t.same(kinds.filter(Boolean), [
    'update',
    'forbid',
    'sigstop',
    'permit',
    'drain',
    'route',
    'sigterm',
  ]);
  const { history, violations, evidence } = await run({ ...plan, steps: [...steps, VPN] });
  t.comment(summarize(history, violations));
  if (violations.length > 0) t.comment(`${explain(history, violations)}\nEvidence: ${evidence}`);
  t.equal(violations.length, 0, 'no guarantee is broken');
});
