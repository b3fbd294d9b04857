import { tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

testGuide('stacks.md', 'a second deployment changes only one service', async (t, guide) => {
  const { upTo, run } = guide;
  const password = () => run('weft service exec shop_web cat /run/secrets/password');

  await upTo('stack services');
  t.match(await run('weft service exec shop_web curl -fsS http://api/'), / \/\n$/);
  await t.rejects(run('weft service exec shop_api curl -fsS http://api/'), { code: 7 });
  const api = await tasksOf(guide, 'shop_api');

  await upTo('--dry-run');
  t.equal(await password(), 'first\n', 'the dry run has changed nothing');
  await upTo('stack deploy');
  t.equal(await password(), 'second\n');
  t.equal((await tasksOf(guide, 'shop_web')).length, 3);
  t.same(await tasksOf(guide, 'shop_api'), api, 'api has kept its task');
});
