import { type Test, test } from 'tap';
import { pullPhaseOf } from '../../../src/io/docker/run-client.ts';
import { appImage, imageWorld } from './image-world.ts';

async function start(t: Test) {
  const world = imageWorld(t);
  const { images, scope } = await world.startAgent();
  const { time } = world;
  const startMs = time.nowMs();
  const waits: { readonly cancel: () => void; readonly texts: readonly string[] }[] = [];
  const fetch = async (image: string) => {
    const task = { state: 'waits' };
    const cancellation = new AbortController();
    const texts: string[] = [];
    const onProgress = (text: string) =>
      void texts.push(`${(time.nowMs() - startMs) / 1_000} s ${text}`);
    waits.push({ cancel: () => cancellation.abort(new Error('canceled')), texts });
    images.fetch({ image, labels: {} }, { signal: cancellation.signal, onProgress }).then(
      () => Object.assign(task, { state: 'starts' }),
      (error: Error) => Object.assign(task, { state: error.message }),
    );
    await time.advance(0);
    return task;
  };
  const report = (pull: number, status: string, current = 0, id = 'layer') =>
    world.pulls[pull]!.onProgress({ id, status, phase: pullPhaseOf(status), current });
  return { ...world, scope, fetch, report, waits };
}

test('tasks with a local image wait 8 s for a silent registry, and later ones ask it again', async (t) => {
  const { time, put, pulls, fetch } = await start(t);
  put(appImage(1));
  for (const round of [1, 2]) {
    const tasks = [await fetch('app:1'), await fetch('app:1')];
    await time.advance(7_999);
    t.same(tasks, [{ state: 'waits' }, { state: 'waits' }]);
    await time.advance(1);
    t.same(tasks, [{ state: 'starts' }, { state: 'starts' }]);
    t.equal(pulls.length, round);
  }
  t.notOk(pulls.some(({ signal }) => signal.aborted));
  await time.advance(300_000);
  t.ok(pulls.every(({ signal }) => signal.aborted));
});

test('a task with a local image waits for a newer one while that arrives', async (t) => {
  const { time, put, fetch, report } = await start(t);
  put(appImage(1));
  const task = await fetch('app:1');
  for (let step = 0; step < 20; step++) {
    report(0, 'Downloading', step);
    await time.advance(29_000);
  }
  t.equal(task.state, 'waits');
  await time.advance(1_000);
  t.equal(task.state, 'starts');
});

test('only a pull without progress ends, whatever the engine repeats', async (t) => {
  const { time, pulls, fetch, report } = await start(t);
  const tasks = [];
  for (const name of ['slow', 'queued', 'stuck', 'silent']) tasks.push(await fetch(name));
  report(1, 'Waiting');
  for (let step = 0; step < 4; step++) {
    report(0, 'Downloading', step);
    report(2, 'Downloading', 7);
    report(2, `Retrying in ${step} seconds`);
    await time.advance(299_000);
  }
  for (const pull of pulls) pull.resolve();
  await time.advance(0);
  const failure = 'latest (the pull failed: no progress for 5 minutes)';
  t.same(
    tasks.map(({ state }) => state),
    ['starts', 'starts', `No such image: stuck:${failure}`, `No such image: silent:${failure}`],
  );
});

test('the last task that gives a pull up ends it, and the next task begins another', async (t) => {
  const { time, pulls, fetch, waits } = await start(t);
  for (const round of [0, 1]) {
    const tasks = [await fetch('app:1'), await fetch('app:1')];
    t.equal(pulls.length, round + 1);
    waits.shift()!.cancel();
    await time.advance(0);
    t.same(tasks, [{ state: 'canceled' }, { state: 'waits' }]);
    t.notOk(pulls[round]!.signal.aborted);
    waits.shift()!.cancel();
    await time.advance(0);
    t.ok(pulls[round]!.signal.aborted);
  }
});

test('a new task restarts the stalled downloads of its repository, which keep their tasks', async (t) => {
  const { time, pulls, fetch, report } = await start(t);
  const tasks = [];
  for (const image of ['app:1', 'app:2', 'app:3', 'other:1']) tasks.push(await fetch(image));
  for (const pull of [0, 1, 3]) report(pull, 'Downloading', 7);
  report(2, 'Extracting', 7);
  await time.advance(29_999);
  tasks.push(await fetch('app:1'));
  t.equal(pulls.length, 4, 'a pause is no stall');
  await time.advance(1);
  tasks.push(await fetch('app:1'));
  t.same(
    pulls.map(({ signal }) => signal.aborted),
    [true, true, false, false, false, false],
  );
  for (const pull of pulls.slice(2)) pull.resolve();
  await time.advance(0);
  t.same(new Set(tasks.map(({ state }) => state)), new Set(['starts']));
});

test('a task shares a pull that has recovered from a stall, and waits for it', async (t) => {
  const { time, put, pulls, fetch, report } = await start(t);
  put(appImage(1));
  await fetch('app:1');
  await time.advance(8_000);
  report(0, 'Downloading', 7);
  t.same([await fetch('app:1'), pulls.length], [{ state: 'waits' }, 1]);
});

test('tasks hear of progress ever less often, and only of a change', async (t) => {
  const { time, fetch, report, waits } = await start(t);
  await fetch('app:1');
  await time.advance(2_000);
  report(0, 'Pulling from app', 0, '1');
  report(0, 'Already exists', 0, 'base');
  for (const id of ['small', 'large']) report(0, 'Pulling fs layer', 0, id);
  for (const status of ['Downloading', 'Extracting']) report(0, status, 500_000, 'small');
  report(0, 'Pull complete', 0, 'small');
  for (let step = 1; step <= 500; step++) {
    report(0, 'Downloading', step * 100_000, 'large');
    await time.advance(100);
  }
  await time.advance(200_000);
  t.same(waits[0]!.texts, [
    '2 s pulling image: waiting for the registry',
    '6 s pulling image: 1 of 2 layers, 4.5 MB downloaded',
    '14 s pulling image: 1 of 2 layers, 12.5 MB downloaded',
    '30 s pulling image: 1 of 2 layers, 28.5 MB downloaded',
    '60 s pulling image: 1 of 2 layers, 50.5 MB downloaded',
    '90 s pulling image: 1 of 2 layers, 50.5 MB downloaded, stalled',
  ]);
});

test("the agent's stop ends a pull, and blames no image", async (t) => {
  const { time, scope, fetch } = await start(t);
  const task = await fetch('app:1');
  await scope.close();
  await time.advance(0);
  t.match(task.state, /the agent stops$/);
});
