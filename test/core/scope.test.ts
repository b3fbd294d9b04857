import { test } from 'tap';
import { SILENT_LOG } from '../../src/core/capabilities.ts';
import { Scope } from '../../src/core/scope.ts';
import { FakeTime, settle } from '../support/manager/manager-lab.ts';

function setUp() {
  const time = new FakeTime();
  const timers = { pending: 0 };
  const schedule = (atMs: number, task: () => void) => {
    timers.pending += 1;
    const cancel = time.schedule(atMs, () => {
      timers.pending -= 1;
      task();
    });
    return () => {
      timers.pending -= 1;
      cancel();
    };
  };
  return { time, timers, scope: new Scope({ clock: time, schedule, log: SILENT_LOG }) };
}

test('closes in reverse order, also after an error, and only once', async (t) => {
  const { scope } = setUp();
  const order: string[] = [];
  scope.defer(() => order.push('first'));
  scope.child().own({ close: () => order.push('child') });
  scope.defer(async () => {
    await settle();
    order.push('last');
    throw new Error('stuck');
  });
  const [once, twice] = [scope.close(), scope.close()];
  await t.rejects(twice, /stuck/);
  t.strictSame(order, ['last', 'child', 'first']);
  await t.rejects(once, /stuck/);
});

test('closing stops the timers and pauses of all descendants at once', async (t) => {
  const { scope, time, timers } = setUp();
  const child = scope.child().child();
  const paused = child.pause(60_000);
  child.after(10, () => t.fail('the timer ran'));
  scope.defer(() => paused);
  await scope.close();
  child.after(10, () => t.fail('a later timer ran'));
  t.equal(timers.pending, 0);
  t.ok(child.signal.aborted && scope.child().isClosed);
  await time.advance(100);
});

test('a child that has closed leaves its parent open', async (t) => {
  const { scope } = setUp();
  const child = scope.child();
  child.defer(() => {
    throw new Error('stuck');
  });
  await t.rejects(child.close());
  t.notOk(scope.isClosed);
  await t.resolves(scope.close());
});

test('a queue runs one step at a time, survives a failure, and delays the close', async (t) => {
  const { scope } = setUp();
  const serial = scope.serial();
  const order: string[] = [];
  const failing = serial.run(async () => {
    await settle();
    order.push('a');
    throw new Error('a');
  });
  void serial.run(() => settle().then(() => order.push('b')));
  await Promise.all([t.rejects(failing), scope.close()]);
  t.strictSame(order, ['a', 'b']);
});

test('a loop runs after its own delay or an earlier wake, and rests without a timer', async (t) => {
  const { scope, time, timers } = setUp();
  const runsAtMs: number[] = [];
  const loop = scope.loop('count', () => (runsAtMs.push(time.nowMs()) < 3 ? 100 : undefined));
  t.equal(timers.pending, 0);
  loop.wake();
  await time.advance(150);
  loop.wake(500);
  loop.wake(10);
  await time.advance(10_000);
  t.strictSame(runsAtMs, [1_000, 1_100, 1_160]);
  t.equal(timers.pending, 0);
});

test('wakes during a run cause one further run, and closing waits for it', async (t) => {
  const { scope, time } = setUp();
  const runs: PromiseWithResolvers<void>[] = [];
  const loop = scope.loop('slow', () => {
    runs.push(Promise.withResolvers());
    return runs.at(-1)!.promise;
  });
  for (let wake = 0; wake < 3; wake += 1) {
    loop.wake();
    await time.advance(1);
  }
  t.equal(runs.length, 1);
  runs[0]!.resolve();
  await time.advance(1);
  t.equal(runs.length, 2);
  let isClosed = false;
  void scope.close().then(() => (isClosed = true));
  await time.advance(1);
  t.notOk(isClosed);
  runs[1]!.resolve();
  await time.advance(1);
  t.ok(isClosed);
});

test('a failing loop backs off, and is a problem of the root until it succeeds', async (t) => {
  const { scope, time } = setUp();
  const runsAtMs: number[] = [];
  const step = () => {
    if (runsAtMs.push(time.nowMs()) < 5) throw new Error('no sockets');
  };
  const loop = scope.child().loop('outliers', step, [100, 300]);
  loop.wake();
  await time.advance(50);
  t.strictSame(scope.problems, ['The job "outliers" fails: no sockets']);
  loop.wake();
  await time.advance(10_000);
  t.strictSame(runsAtMs, [1_000, 1_100, 1_300, 1_600, 1_900]);
  t.strictSame(scope.problems, []);
});
