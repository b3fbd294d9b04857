import { type Test, test } from 'tap';
import { pullPhaseOf } from '../../../src/io/docker/run-client.ts';
import { appImage, imageWorld } from './image-world.ts';

async function start(t: Test) {
  const world = imageWorld(t);
  const { images, scope } = await world.startAgent();
  const fetch = async (image: string) => {
    const task = { state: 'waits' };
    images.fetch({ image, labels: {} }).then(
      () => Object.assign(task, { state: 'starts' }),
      (error: Error) => Object.assign(task, { state: error.message }),
    );
    await world.time.advance(0);
    return task;
  };
  const report = (pull: number, status: string, current = 0) =>
    world.pulls[pull]!.onProgress({ id: 'layer', status, phase: pullPhaseOf(status), current });
  return { ...world, scope, fetch, report };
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

test("the agent's stop ends a pull, and blames no image", async (t) => {
  const { time, scope, fetch } = await start(t);
  const task = await fetch('app:1');
  await scope.close();
  await time.advance(0);
  t.match(task.state, /the agent stops$/);
});
