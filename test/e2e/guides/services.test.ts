import { tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

testGuide('services.md', 'a service runs on all nodes, scales and moves', async (t, guide) => {
  const { upTo, get } = guide;
  const nodes = async () => (await tasksOf(guide, 'web')).map(({ agent }) => agent.host.name);

  await upTo('service create');
  for (const node of [11, 12, 13])
    t.match(await get(`http://192.0.2.${node}:8080/`), { status: 200 });
  t.same((await nodes()).sort(), ['host1', 'host2', 'host3']);
  const sources = (await upTo('service logs')).match(/(?<=@)host\d/g);
  t.equal(new Set(sources).size, 3, 'the log has lines of all nodes');

  await upTo('service scale');
  t.equal((await nodes()).length, 5);
  await upTo('--constraint-add');
  t.same(await nodes(), Array(5).fill('host2'), 'the tasks have moved');

  t.match(await upTo(':8000/'), 'Directory listing for /');
});
