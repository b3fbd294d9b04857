import { tally, tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

const SITE = 'http://192.0.2.12:8080/';

testGuide('load-balancing.md', 'settings steer, hold and wake', async (t, guide) => {
  const { upTo, get, failuresDuring } = guide;
  /** Counts the answers of each task to new connections, in descending order. */
  const spread = async (requests: number): Promise<number[]> => {
    const bodies: string[] = [];
    while (bodies.length < requests) bodies.push((await get(SITE)).body);
    return Object.values(tally(bodies)).sort((a, b) => b - a);
  };

  await upTo('service create');
  const tasks = await tasksOf(guide, 'api');
  t.equal((await spread(60)).length, 3);
  await upTo('--balance client');
  t.same(await spread(20), [20], 'one task has the client');
  await upTo('--prefer same-node');
  t.same(await spread(20), [20], 'the connections stay on their node');
  await upTo('--weight slot');
  const counts = await spread(500);
  t.ok(counts.length === 3 && counts[0]! > 240, `one task gets about three fifths: ${counts}`);
  t.same(await tasksOf(guide, 'api'), tasks, 'no setting has restarted a task');

  await upTo('--hold');
  t.same(await failuresDuring(SITE, () => upTo('--force')), [], 'connections wait for the restart');

  const { body } = await get(SITE);
  await upTo('until');
  const answer = await upTo('curl');
  t.not(answer.split(' ')[0], body.split(' ')[0], 'the connection has started a new task');
});
