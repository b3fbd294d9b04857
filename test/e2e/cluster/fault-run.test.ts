// Runs one short fault run. `npm test -- --suite faults` runs many long ones.
import { test } from 'tap';
import { run } from '../../faults/driver.ts';
import { drawPlan, type Step } from '../../faults/plan.ts';
import { explain, summarize } from '../../faults/report.ts';
import { canMakeLab } from '../../support/lab/lab.ts';

/** Seed of the cluster and its services: three managers, without containers. */
const SEED = 113_585;
const STEPS: readonly Omit<Step, 'calmMs'>[] = [
  { operation: { kind: 'protect', owner: 'holding', protection: { hasList: true } } },
  { faults: [{ kind: 'vpn', node: 'host2', durationMs: 9_000 }] },
  {
    operation: { kind: 'update', service: 'hashed', order: 'start-first' },
    faults: [{ kind: 'sigkill', node: 'host3', durationMs: 2_000 }],
  },
  {
    operation: { kind: 'forbid', barrier: 'rule' },
    faults: [{ kind: 'sigstop', node: 'host2', durationMs: 3_000 }],
    isFaultFirst: true,
  },
  { operation: { kind: 'permit', barrier: 'rule' } },
  { faults: [{ kind: 'sigterm', node: 'host2', durationMs: 16_000 }] },
  { operation: { kind: 'protect', owner: 'hashed', protection: { password: 'first' } } },
  { operation: { kind: 'route', owner: 'hashed' } },
  { faults: [{ kind: 'task-crash', node: 'host3', durationMs: 0 }] },
  { operation: { kind: 'drain', node: 'host3' } },
];

test('a VPN, disturbed changes, a long restart, routes, crashes and a drain break nothing', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const steps = STEPS.map((step) => ({ ...step, calmMs: 2_000 }));
  const { history, violations, evidence } = await run({ ...drawPlan(SEED, 0), steps });
  t.comment(summarize(history, violations));
  if (violations.length > 0) t.comment(`${explain(history, violations)}\nEvidence: ${evidence}`);
  t.equal(violations.length, 0, 'no guarantee is broken');
});
