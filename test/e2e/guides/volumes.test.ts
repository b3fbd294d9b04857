import { tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

testGuide('volumes.md', 'a task waits for its volume, and follows its copy', async (t, guide) => {
  const { upTo, run, replacements } = guide;
  const running = async () =>
    (await tasksOf(guide, 'db'))
      .filter(({ state }) => state === 'running')
      .map(({ agent }) => agent.host.name);

  await upTo('volume ls');
  const [first = ''] = await running();
  const second = first === 'host2' ? 'host3' : 'host2';
  replacements.set('host2', first).set('host3', second);

  await upTo('--availability drain');
  t.same(await running(), [], 'the task starts nowhere else');
  await upTo('/data/note');
  t.same(await running(), [second]);
  t.match(await run('weft volume ls'), new RegExp(`^data +${second} +wait +db.1`, 'm'));

  await upTo('service rm');
  for (const host of ['host2', 'host3']) {
    const read = `ssh ${host} docker run --rm --network none -v data:/data redis:7 cat /data/note`;
    t.equal(await run(read), 'kept\n', 'the copy has stayed');
  }
});
