import { tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

const SITE = 'http://192.0.2.12:8080/';

testGuide('updates.md', 'no update, rollback or canary fails a request', async (t, guide) => {
  const { upTo, run, failuresDuring } = guide;
  const ids = async () => (await tasksOf(guide, 'web')).map(({ id }) => id);
  /** Runs the steps under load, and returns the images of the tasks that then run. */
  const imagesAfter = async (words: string): Promise<string[]> => {
    t.same(await failuresDuring(SITE, () => upTo(words)), [], `no request fails up to ${words}`);
    const tasks = await guide.manager.list('service', 'ps', 'web');
    const running = tasks.filter(({ CurrentState }) => CurrentState!.startsWith('Running'));
    return running.map(({ Image }) => Image!).sort();
  };
  const [OLD, NEW] = ['nginx:1.27-alpine', 'nginx:1.28-alpine'];
  for (const { engine } of guide.hosts) {
    for (const image of [OLD, NEW]) await engine.docker(['tag', 'nginx:alpine', image]);
  }

  await upTo('service create');
  t.same(await imagesAfter('--image'), [NEW, NEW, NEW]);
  t.same(await imagesAfter('service rollback'), [OLD, OLD, OLD]);
  const before = await ids();
  t.same(await imagesAfter('missing.conf'), [OLD, OLD, OLD]);
  t.same(await ids(), before, 'the broken update has replaced no task');
  t.same(await imagesAfter('--canary'), [OLD, OLD, OLD, NEW]);
  t.match(
    await run('weft service inspect --pretty web'),
    /of \d+ connections? failed \(old tasks: 0 of/,
  );
  t.same(await imagesAfter('--continue'), [NEW, NEW, NEW]);
});
