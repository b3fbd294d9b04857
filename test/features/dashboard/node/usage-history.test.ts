import { setImmediate as endOfTurn } from 'node:timers/promises';
import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { Scope } from '../../../../src/core/scope.ts';
import { UsageHistory } from '../../../../src/features/dashboard/node/usage-history.ts';
import { USAGE_SAMPLES_MAX } from '../../../../src/protocol/messages/usage-series.ts';

test('samples are bounded, outlast their task for five minutes, and then need no timer', async (t) => {
  let nowMs = 0;
  let timer: { atMs: number; task: () => void } | undefined;
  const scope = new Scope({
    clock: { nowMs: () => nowMs, epochMs: () => nowMs },
    log: SILENT_LOG,
    schedule: (atMs, task) => {
      timer = { atMs, task };
      return () => {};
    },
  });
  const step = async (count: number): Promise<void> => {
    for (let done = 0; done < count; done++) {
      const { atMs, task } = timer!;
      [nowMs, timer] = [atMs, undefined];
      task();
      await endOfTurn();
    }
  };
  let ids = ['a', 'unreadable'];
  const usageOf = (id: string) =>
    id === 'a'
      ? { cpuMs: 7_000 + nowMs / 4, memoryBytes: 9 }
      : { cpuMs: undefined, memoryBytes: undefined };
  const history = new UsageHistory(scope, {
    read: async () => new Map(ids.map((id) => [id, usageOf(id)])),
    serviceOf: () => 'web',
  });
  t.equal(timer, undefined, 'a node without tasks rests');
  history.taskChanged();
  await step(1);
  t.strictSame(history.tasks, [
    { id: 'a', service: 'web', cpus: [], memoryBytes: [9] },
    { id: 'unreadable', service: 'web' },
  ]);
  await step(100);
  t.equal(nowMs, 1_000_000, 'samples fall on whole steps');
  t.same(history.tasks[0]?.cpus, Array(USAGE_SAMPLES_MAX).fill(0.25));
  ids = [];
  await step(2);
  t.same(
    history.tasks.map(({ memoryBytes }) => memoryBytes?.slice(-3)),
    [[9, 0, 0]],
  );
  await step(USAGE_SAMPLES_MAX - 2);
  t.same(history.tasks, []);
  t.equal(timer, undefined);
});
