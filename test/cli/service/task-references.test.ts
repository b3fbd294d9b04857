import { test } from 'tap';
import { connect } from '../../../src/cli/common/agent-client.ts';
import { findRunningTask, findTasks } from '../../../src/cli/service/task-references.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { lines, startFakeAgent, weft } from '../fake-agent.ts';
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

test('a starting task takes a command once its program runs, unless another is running', async (t) => {
  const { lab, agent, must, socket } = await startRealManager(t);
  const client = connect(`unix://${socket}`, {}, () => {});
  agent.behaviour = () => [];
  await must(`${CREATE} web --replicas 2 /bin/web`);
  await lab.time.advance(1_000);
  const [first, second] = (await client.tasks()).map(({ ID = '' }) => ID) as [string, string];
  const found = async (reference: string) => (await findRunningTask(client, reference, 'use')).ID;
  await agent.reportState(first, 'starting');
  await t.rejects(found('web.1'), /no task is running, the newest is starting/);
  await agent.report([
    { taskId: first, state: 'starting', message: '', timestampMs: lab.time.epochMs(), pid: 7 },
  ]);
  t.equal(await found('web'), first);
  await agent.reportState(second, 'running');
  t.same([await found('web'), await found('web.1')], [second, first]);
});

test('`service ps`, `inspect` and `ls` name slots, and say that a job has failed', async (t) => {
  const { lab, agent, must, run } = await startRealManager(t);
  const beta = await FakeAgent.join(lab, 'beta');
  await must(`${CREATE} web --replicas 11 /bin/web`);
  await lab.time.advance(1_000);
  agent.behaviour = () => ['running', 'failed'];
  beta.behaviour = () => ['running', 'complete'];
  const onAlpha = '--mode replicated-job --constraint node.hostname==alpha';
  await must(`${CREATE} once ${onAlpha} --restart-condition none /bin/job`);
  await must(`${CREATE} again ${onAlpha} /bin/job`);
  await must(`${CREATE} sweep --mode global-job --restart-condition none /bin/job`);
  await lab.time.advance(1_000);
  t.equal(
    (await run('service ls --format {{.Name}}:{{.Replicas}}')).stdout,
    lines(
      'again:0/1 (0/1 completed, 1 retrying)',
      'once:0/1 (0/1 completed, 1 failed)',
      'sweep:0/0 (1/2 completed, 1 failed)',
      'web:11/11',
    ),
  );
  t.match(await run('service ps --format {{.Name}} web.1 once sweep.beta web.12'), {
    code: 1,
    stdout: new RegExp(`^once.0\nsweep.${beta.id}\nweb.1\n$`),
    stderr: 'Cannot list web.12: service web has no such task',
  });
  t.equal((await run('service inspect -f {{.Status.State}} once.0')).stdout, 'failed\n');
  t.match((await run('service inspect --pretty web.1')).stderr, 'expected a service');
});

test('the diagnostic commands accept the host name in the name of a global task', async (t) => {
  const endpoints = [
    { task: 'agent.n2', taskId: 't2' },
    { task: 'agent.n1', taskId: 't1' },
  ];
  const members = [
    { id: 'old', name: 'host2', state: 'failed' },
    { id: 'n2', name: 'host2', state: 'alive' },
  ];
  const routes = { 'GET /weft/gossip/members': { members }, 'GET /weft/endpoints': { endpoints } };
  const agent = await startFakeAgent(t, routes);
  for (const line of [
    'trace NAME db',
    'trace db NAME:80',
    'rules check NAME db',
    'rules check db NAME:80',
    'flows --task NAME',
    'flows --from db,NAME',
    'capture back --task NAME',
    'capture --since 1s --task NAME',
    'capture --failed NAME',
  ]) {
    await weft(agent, line.replace('NAME', 'agent.host2').split(' '));
    t.match(JSON.stringify(agent.requests.at(-1)), 'agent.n2', line);
  }
  const list = (name: string) =>
    weft(agent, ['endpoints', '--task', name, '--format', '{{.taskId}}']);
  t.equal((await list('agent.host2')).stdout, 't2\n');
  t.match(await list('agent.host3'), { code: 1, stderr: 'the task "agent.host3"' });

  const other = await startFakeAgent(t, { 'GET /weft/gossip/members': { members } });
  await weft(other, ['trace', 'app.host2', 'db']);
  t.match(other.requests.at(-1)?.body, { source: 'app.host2' }, 'without such a service');
});
