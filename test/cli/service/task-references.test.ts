import { test } from 'tap';
import { connect } from '../../../src/cli/common/agent-client.ts';
import { findRunningTask, findTasks } from '../../../src/cli/service/task-references.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { startRealManager } from '../real-manager.ts';

const CREATE = 'service create --detach --runtime process --name';

test('every name of a task selects it', async (t) => {
  const { lab, must, socket } = await startRealManager(t);
  const beta = await FakeAgent.join(lab, 'beta.example.com');
  const client = connect(`unix://${socket}`, {}, () => {});
  await must(`${CREATE} web --replicas 12 /bin/web`);
  await must(`${CREATE} agent --mode global /bin/agent`);
  await must(`${CREATE} migrate --mode replicated-job /bin/migrate`);
  await lab.time.advance(1_000);
  await must('service update --detach --force --update-parallelism 0 web');
  await lab.time.advance(10_000);
  const names = async (reference: string) =>
    (await findTasks(client, reference, 'use')).tasks?.map(({ Name }) => Name);
  const running = (reference: string) => findRunningTask(client, reference, 'use');

  const { ID = '', Name = '' } = await running('web.1');
  t.equal(await names('web'), undefined, 'a whole service');
  t.match(await names('web.1'), { length: 2, 0: Name, 1: /^web\.1\./ }, 'newest first');
  for (const one of [ID, ID.slice(0, 12), Name, `web.1.${ID.slice(0, 12)}`]) {
    t.same(await names(one), [Name], one);
  }
  t.equal((await running('web')).ID, ID, 'a service stands for its lowest slot');
  for (const one of [`agent.${beta.id}`, 'agent.beta.example.com']) {
    t.match(await names(one), { length: 1, 0: `agent.${beta.id}.` }, one);
  }
  t.match(await names('migrate.0'), { length: 1, 0: /^migrate\.0\./ });

  const old = (await names('web.1'))?.[1] ?? '';
  for (const [reference, reason] of [
    ['gone.1', 'there is no such service or task'],
    ['web.', 'there is no such service or task'],
    [
      'web.13',
      'service web has no such task, expected one of web.1, web.2, web.3, web.4, …, web.12',
    ],
    [
      'agent.beta',
      'service agent has no such task, expected one of agent.alpha, agent.beta.example.com',
    ],
    [old, 'no task is running, the newest is shutdown'],
  ] as const) {
    await t.rejects(running(reference), { message: `Cannot use ${reference}: ${reason}` });
  }
});
