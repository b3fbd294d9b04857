import { once } from 'node:events';
import { test } from 'tap';
import { SILENT_LOG } from '../../../../src/core/capabilities.ts';
import { Scope } from '../../../../src/core/scope.ts';
import {
  ShutdownDrain,
  type ShutdownDrainDeps,
} from '../../../../src/features/shutdown/node/shutdown-drain.ts';
import { HttpError } from '../../../../src/io/http/http-client.ts';
import { FakeTime } from '../../../support/manager/manager-lab.ts';

/** Drains a node whose task has a grace period of 100 s. Returns the second of each step. */
async function drain(
  progress: (second: number, signal: AbortSignal) => ReturnType<ShutdownDrainDeps['progress']>,
  stopSeconds: number,
  { repeats = false } = {},
) {
  const clock = new FakeTime();
  const startMs = clock.nowMs();
  const second = () => (clock.nowMs() - startMs) / 1_000;
  const steps = { halt: Number.POSITIVE_INFINITY, handOver: Number.POSITIVE_INFINITY };
  const running = new ShutdownDrain({
    scope: new Scope({ clock, schedule: clock.schedule, log: SILENT_LOG }),
    announce: () => {},
    progress: (signal) => progress(second(), signal),
    hasAdopted: () => true,
    halt: () => {
      steps.halt = second();
    },
    tasks: () =>
      second() < steps.halt + stopSeconds ? [{ name: 'db.1', stopGraceMs: 100_000 }] : [],
    handOver: async () => {
      steps.handOver = second();
    },
  });
  const [report] = await Promise.all([running.run(), clock.advance(600_000)]);
  return { ...steps, ...(repeats ? await running.run() : report) };
}

test('a drain outlasts an election, and ends when the replacements are in force', async (t) => {
  const progress = async (second: number) => {
    if (second > 15 && second < 30) throw new Error('no leader');
    return { hasTasks: second < 40, isInForce: second >= 42 };
  };
  t.same(await drain(progress, 0), { halt: 40, handOver: 42, runningTasks: [] });
});

test('without a leader, a task gets its whole grace period', async (t) => {
  const hang = (_: number, signal: AbortSignal) =>
    once(signal, 'abort').then(() => Promise.reject(signal.reason));
  t.same(await drain(hang, 150), {
    halt: 20,
    handOver: 170,
    runningTasks: [],
    leaderError: 'no leader answers',
  });
});

test('a node does not wait for an older leader', async (t) => {
  const refuse = () => Promise.reject(new HttpError({ code: 'STATUS', status: 404 }, 'not found'));
  t.match(await drain(refuse, 1), { halt: 0, handOver: 1, leaderError: 'older weft' });
});

test('a task that never stops is named after a bounded time', async (t) => {
  const stuck = async () => ({ hasTasks: true, isInForce: false });
  t.same(await drain(stuck, Number.POSITIVE_INFINITY), {
    halt: 130,
    handOver: 350,
    runningTasks: ['db.1'],
  });
  t.same((await drain(stuck, 400, { repeats: true })).runningTasks, [], 'it has stopped since');
});

test('a drain fails while the tasks are not adopted, and can be repeated', async (t) => {
  const clock = new FakeTime();
  let hasAdopted = false;
  const running = new ShutdownDrain({
    scope: new Scope({ clock, schedule: clock.schedule, log: SILENT_LOG }),
    announce: () => {},
    progress: () => Promise.reject(new Error('no leader')),
    hasAdopted: () => hasAdopted,
    halt: () => {},
    tasks: () => [],
    handOver: async () => {},
  });
  const run = () => Promise.all([running.run().catch(String), clock.advance(21_000)]);
  t.match((await run())[0], /lost its saved assignments/);
  hasAdopted = true;
  t.same((await run())[0], { runningTasks: [], leaderError: 'no leader' });
});
