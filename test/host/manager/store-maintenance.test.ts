import { test } from 'tap';
import { SILENT_LOG } from '../../../src/core/capabilities.ts';
import { Scope } from '../../../src/core/scope.ts';
import type { ClusterStore } from '../../../src/host/manager/cluster-store.ts';
import type { LeaderOrFollower } from '../../../src/host/manager/leader-or-follower.ts';
import { StoreMaintenance } from '../../../src/host/manager/store-maintenance.ts';
import { FakeTime } from '../../support/manager/manager-lab.ts';

function startMaintenance(backUpRegularly: () => Promise<void>) {
  const time = new FakeTime();
  const scope = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  const running = { manager: { state: { get: () => ({ id: 'cluster' }) } }, state: {} };
  const maintenance = new StoreMaintenance(
    scope,
    { backUpRegularly } as unknown as ClusterStore,
    () => running as unknown as LeaderOrFollower,
  );
  maintenance.start();
  return { time, scope, maintenance };
}

test('no automatic backup starts while a slow one runs', async (t) => {
  const ends: (() => void)[] = [];
  const { time } = startMaintenance(() => new Promise<void>((resolve) => ends.push(resolve)));
  await time.advance(60_000);
  t.equal(ends.length, 1);
  ends[0]?.();
  await time.advance(10_000);
  t.equal(ends.length, 2);
});

test('a failing backup is a problem until a later one succeeds', async (t) => {
  let isFull = true;
  const { time, scope, maintenance } = startMaintenance(async () => {
    if (isFull) throw new Error('the disk is full');
  });
  await time.advance(0);
  t.same(scope.problems, ['The job "back up the cluster’s state" fails: the disk is full']);
  t.equal(maintenance.isBackupOverdue, true);
  isFull = false;
  await time.advance(10_000);
  t.same(scope.problems, []);
  t.equal(maintenance.isBackupOverdue, false);
});
