import { mock } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { test } from 'tap';
import type { Log } from '../../src/core/capabilities.ts';
import type { ClusterStore } from '../../src/host/manager/cluster-store.ts';
import type { RunningManager } from '../../src/host/manager/manager-lifecycle.ts';
import { StoreMaintenance } from '../../src/host/manager/store-maintenance.ts';

test('no automatic backup starts while a slow one runs', async (t) => {
  mock.timers.enable({ apis: ['setInterval'] });
  t.teardown(() => mock.timers.reset());
  const ends: (() => void)[] = [];
  const store = { backUpRegularly: () => new Promise<void>((resolve) => ends.push(resolve)) };
  const running = { manager: { state: { get: () => ({ id: 'cluster' }) } }, state: {} };
  const maintenance = new StoreMaintenance(
    store as unknown as ClusterStore,
    () => running as unknown as RunningManager,
    {} as Log,
  );
  maintenance.start();
  mock.timers.tick(60_000);
  t.equal(ends.length, 1);
  ends[0]?.();
  await turn();
  mock.timers.tick(10_000);
  t.equal(ends.length, 2);
});
