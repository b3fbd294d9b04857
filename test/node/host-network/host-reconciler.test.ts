import { test } from 'tap';
import { type LogFields, SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { KernelSubsystem } from '../../../src/io/routing/kernel-changes.ts';
import { systemSchedule } from '../../../src/io/system.ts';
import {
  type HostDifference,
  HostReconciler,
} from '../../../src/node/host-network/host-reconciler.ts';

const ROUTE: HostDifference = { what: 'route', detail: 'ip route replace 10.0.0.0/24 dev weft0' };

/** Creates a reconciler with one fake part and a manual clock, and records its actions and logs. */
function world() {
  const host = {
    nowMs: 0,
    isChanged: false,
    subsystem: 'route' as KernelSubsystem,
    differences: [] as HostDifference[],
    error: undefined as Error | undefined,
    /** Differences that remain after a repair. */
    left: [] as HostDifference[],
    comparisons: 0,
    repairs: 0,
    warnings: [] as LogFields[],
    errors: [] as LogFields[],
  };
  const reconciler = new HostReconciler({
    scope: new Scope({
      schedule: systemSchedule,
      clock: { nowMs: () => host.nowMs, epochMs: () => 0 },
      log: {
        ...SILENT_LOG,
        warn: (fields) => void host.warnings.push(fields),
        error: (fields) => void host.errors.push(fields),
      },
    }),
    takeChanges: () => (host.isChanged ? [host.subsystem] : []),
  });
  const end = reconciler.add({
    name: 'weft0',
    subsystem: 'route',
    intervalMs: 4_000,
    differences: async () => {
      host.comparisons += 1;
      return host.differences;
    },
    restore: async () => {
      host.repairs += 1;
      if (host.error !== undefined) throw host.error;
      host.differences = host.left;
    },
  });
  const after = async (ms: number): Promise<void> => {
    host.nowMs += ms;
    await reconciler.check();
  };
  return { host, reconciler, end, after };
}

test('the host’s network configuration is checked periodically, and immediately after a kernel event', async (t) => {
  const { host, after, end } = world();
  await after(1_000);
  t.equal(host.comparisons, 0);
  await after(3_000);
  t.equal(host.comparisons, 1);
  host.isChanged = true;
  await after(1_000);
  t.equal(host.comparisons, 2);
  t.equal(host.repairs, 0);
  await end();
  await after(9_000);
  t.equal(host.comparisons, 2);
});

test('an nftables event does not trigger a check of the host’s routes', async (t) => {
  const { host, after } = world();
  host.isChanged = true;
  host.subsystem = 'nftables';
  await after(1_000);
  t.equal(host.comparisons, 0);
});

test('drift in the host’s network configuration is logged, repaired and counted', async (t) => {
  const { host, reconciler, after } = world();
  host.isChanged = true;
  host.differences = [ROUTE, { what: 'neighbour', detail: 'ip neigh replace 240.86.0.0' }];
  await after(1_000);
  t.equal(host.repairs, 1);
  t.same(host.warnings, [ROUTE, { what: 'neighbour', detail: 'ip neigh replace 240.86.0.0' }]);
  t.same(
    [...reconciler.repairs],
    [
      ['route', 1],
      ['neighbour', 1],
    ],
  );
  t.same(reconciler.failures, []);
});

test('recurring drift in the host’s network configuration is repaired every time but logged with exponential backoff', async (t) => {
  const { host, after } = world();
  host.isChanged = true;
  for (let times = 1; times <= 100; times++) {
    host.differences = [ROUTE];
    await after(1_000);
  }
  t.equal(host.repairs, 100);
  const logged = host.warnings.map(({ times = 1 }) => times);
  t.same(logged, [1, 2, 4, 8, 16, 32, 64]);
  host.differences = [ROUTE];
  await after(3_600_000);
  t.equal(host.warnings.length, 8, 'the difference is logged as new after an hour');
});

test('a failed repair of the host’s network configuration is reported and retried with exponential backoff', async (t) => {
  const { host, reconciler, after } = world();
  host.isChanged = true;
  host.differences = [ROUTE];
  host.error = new Error('No such device');
  const attemptsAt: number[] = [];
  for (let second = 1; second <= 200; second++) {
    const before = host.repairs;
    await after(1_000);
    if (host.repairs > before) attemptsAt.push(second);
  }
  t.same(attemptsAt, [1, 2, 4, 8, 16, 32, 64, 124, 184]);
  t.match(reconciler.failures, [{ part: 'weft0', error: /No such device/, attempts: 9 }]);
  t.equal(reconciler.repairs.size, 0);
  host.error = undefined;
  host.left = [ROUTE];
  await after(60_000);
  t.match(reconciler.failures, [{ error: /had no effect: ip route replace/, attempts: 10 }]);
  host.left = [];
  await after(60_000);
  t.same(reconciler.failures, []);
});

test('only lasting slowness delays the look at a change of the host’s routes', async (t) => {
  const { host, reconciler, after } = world();
  let [looks, lookMs] = [0, 1_000];
  reconciler.observe('routes', async () => {
    looks += 1;
    host.nowMs += lookMs;
  });
  host.isChanged = true;
  const looksAfter = async (changes: number) => {
    looks = 0;
    for (let change = 0; change < changes; change++) await after(2_000);
    return looks;
  };
  t.equal(await looksAfter(4), 4, 'a busy moment');
  lookMs = 10;
  t.equal(await looksAfter(1), 1);
  lookMs = 1_000;
  t.equal(await looksAfter(10), 5, 'a large routing table');
});
