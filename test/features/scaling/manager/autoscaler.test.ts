import { test } from 'tap';
import {
  Autoscaler,
  type ScalingPolicy,
} from '../../../../src/features/scaling/manager/autoscaler.ts';

const POLICY: ScalingPolicy = { min: 0, max: 10, target: 50, delayMs: 60_000 };

interface Simulation {
  readonly seconds: number;
  readonly replicas: number;
  readonly load: (second: number) => number;
  readonly isUsed?: (second: number) => boolean;
  readonly isComplete?: (second: number) => boolean;
  readonly policy?: ScalingPolicy;
}

/** Takes a sample every two seconds. Returns the changes as pairs of second and replicas. */
function simulate({ seconds, load, policy = POLICY, ...rest }: Simulation): [number, number][] {
  const { isUsed = (second) => load(second) > 0, isComplete = () => true } = rest;
  const autoscaler = new Autoscaler();
  const changes: [number, number][] = [];
  let { replicas } = rest;
  let usedAtMs = Number.NEGATIVE_INFINITY;
  for (let second = 0; second <= seconds; second += 2) {
    const atMs = second * 1_000;
    if (isUsed(second)) usedAtMs = atMs;
    const sample = { atMs, connections: load(second), usedAtMs, isComplete: isComplete(second) };
    const decision = autoscaler.step(sample, policy, replicas);
    if (decision === undefined) continue;
    autoscaler.scaled(decision.replicas > replicas ? 'up' : 'down', atMs, policy);
    replicas = decision.replicas;
    changes.push([second, replicas]);
  }
  return changes;
}

test('follows a step up within the averaging period, and a step down after the delay', async (t) => {
  const load = (second: number): number => (second >= 10 && second < 100 ? 300 : 0);
  t.same(simulate({ seconds: 300, replicas: 1, load }), [
    [10, 2],
    [12, 4],
    [14, 6],
    [158, 4],
    [160, 2],
    [162, 0],
  ]);
});

test('follows a ramp in one direction at a time, inside the range', async (t) => {
  const load = (second: number): number => Math.max(0, 700 - Math.abs(second - 700));
  const changes = simulate({ seconds: 1_600, replicas: 2, load, policy: { ...POLICY, min: 2 } });
  t.equal(changes.map(([, count]) => count).join(' '), '3 4 5 6 7 8 9 10 9 8 7 6 5 4 3 2');
});

test('does not oscillate under noise around a threshold', async (t) => {
  let seed = 1;
  const noise = (): number => {
    seed = (seed * 48_271) % 2_147_483_647;
    return 0.7 + (0.6 * seed) / 2_147_483_647;
  };
  for (const mean of [50, 55, 100, 105, 110, 150, 250]) {
    const load = (): number => mean * noise();
    const changes = simulate({ seconds: 3_600, replicas: Math.ceil(mean / 50), load });
    t.ok(changes.length <= 1, `${changes.length} changes in an hour around ${mean}`);
  }
});

test('stops following a load that returns just after each delay', async (t) => {
  const load = (second: number): number => (second % 120 < 30 ? 100 : 40);
  t.same(simulate({ seconds: 1_800, replicas: 2, load }), [
    [92, 1],
    [120, 2],
  ]);
});

test('keeps one task for connections that are too short for the average', async (t) => {
  const isUsed = (second: number): boolean => second <= 200 && second % 50 === 0;
  t.same(simulate({ seconds: 400, replicas: 3, load: () => 0, isUsed }), [
    [60, 1],
    [260, 0],
  ]);
});

test('scales up with a missing report, but down only after a delay with all reports', async (t) => {
  const load = (second: number): number => (second < 20 ? 200 : 0);
  const isComplete = (second: number): boolean => second >= 300;
  t.same(simulate({ seconds: 400, replicas: 1, load, isComplete }), [
    [0, 4],
    [360, 0],
  ]);
});
