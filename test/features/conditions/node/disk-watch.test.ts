import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { Scope } from '../../../../src/core/scope.ts';
import { STALL_MS, watchDisk } from '../../../../src/features/conditions/node/disk-watch.ts';
import { watchEngineDisk } from '../../../../src/features/conditions/node/engine-conditions.ts';
import type { NodeCondition } from '../../../../src/protocol/node-conditions.ts';
import { FakeTime } from '../../../support/manager/manager-lab.ts';

test('a disk is sick while its writes fail or hang', async (t) => {
  const time = new FakeTime();
  const scope = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  const disk = { looksSound: async () => false, write: async () => {} };
  let condition: NodeCondition | undefined;
  watchDisk(scope, disk, (found) => {
    condition = found;
  });
  const after = (ms: number) => time.advance(ms).then(() => condition);
  t.equal(await after(1_000), undefined, 'root may use the reserved blocks');

  disk.write = () => Promise.reject(Object.assign(new Error('full'), { code: 'ENOSPC' }));
  t.match(await after(1_000), { reason: 'no space is left', isHung: undefined });
  disk.looksSound = async () => true;
  t.ok(await after(1_000), 'only a write ends the fault');
  disk.write = async () => {};
  t.equal(await after(1_000), undefined);

  const stall = Promise.withResolvers<void>();
  disk.write = () => stall.promise;
  t.equal(await after(STALL_MS), undefined);
  t.match(await after(STALL_MS), { isHung: true });
  stall.resolve();
  t.equal(await after(1), undefined);

  disk.write = () => new Promise(() => {});
  t.match(await after(2 * STALL_MS), { isHung: true }, 'a second time');
  await t.resolves(scope.close(), 'a stall does not hold up the exit');
});

test("the condition of the engine's disk names what it lacks", async (t) => {
  const time = new FakeTime();
  const scope = new Scope({ clock: time, schedule: time.schedule, log: SILENT_LOG });
  t.teardown(() => scope.close());
  const roomy = { sizeBytes: 1e9, availableBytes: 1e9, freeBytes: 1e9, inodes: 0, freeInodes: 0 };
  let space = roomy;
  let reason: string | undefined;
  watchEngineDisk(scope, { space: async () => space }, (found) => {
    reason = found?.reason;
  });
  for (const [change, expected] of [
    [{ freeBytes: 0 }, "the Docker engine's disk is full or read-only"],
    [{ inodes: 1_000 }, "the Docker engine's disk is out of inodes"],
    [{}, undefined],
  ] as const) {
    space = { ...roomy, ...change };
    await time.advance(1_000);
    t.equal(reason, expected);
  }
});
