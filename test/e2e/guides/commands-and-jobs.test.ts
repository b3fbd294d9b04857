import { tasksOf } from '../../support/lab/services.ts';
import { testGuide } from './guide-cluster.ts';

testGuide(
  'commands-and-jobs.md',
  'commands run in a task, a new task and a job',
  async (t, guide) => {
    const { upTo, run } = guide;

    await upTo('service exec');
    await t.rejects(run("weft service exec web.2 sh -c 'exit 7'"), { code: 7 });
    t.equal(await run('echo piped | weft service exec -i web.2 cat'), 'piped\n');

    const tasks = await tasksOf(guide, 'web');
    await upTo('service run');
    t.same(await tasksOf(guide, 'web'), tasks, 'the service has the same tasks');

    await upTo('service ps');
    const dates = (await run('weft service logs report')).match(/ UTC /g);
    t.equal(dates?.length, 2, 'both runs have kept their logs');
  },
);
