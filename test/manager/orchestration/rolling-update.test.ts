import { type Test, test } from 'tap';
import type { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, cluster, replicas, spread } from '../../support/manager/manager-cluster.ts';
import { type Answer, type ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Body = Answer['body'];

const S = 1_000_000_000;
/** Update config with a short monitor period, for tests that do not check timing. */
const QUICK = { Parallelism: 1, Monitor: S };

const command = (name: string): object => ({
  TaskTemplate: { ContainerSpec: { Command: [name] } },
});

/** Creates a service with `count` replicas of the command `old`, and waits until they run. */
async function running(lab: ManagerLab, count: number, fields: object = {}): Promise<void> {
  const answer = await lab.post('/services/create', {
    ...serviceSpec('web', count, { task: { ContainerSpec: { Command: ['old'] } } }),
    ...fields,
  });
  if (answer.status !== 201) throw new Error(answer.body.message);
  await lab.time.advance(1_000);
}

/** Returns the commands of the running tasks in slot order, such as `old new new`. */
async function commands(lab: ManagerLab): Promise<string> {
  const tasks = await lab.liveTasks('web');
  return tasks
    .filter((task) => task.Status.State === 'running')
    .map((task) => task.Spec.ContainerSpec.Command[0])
    .join(' ');
}

async function status(lab: ManagerLab): Promise<Body> {
  return (await lab.get('/services/web')).body.UpdateStatus;
}

async function ids(lab: ManagerLab): Promise<string[]> {
  return (await lab.liveTasks('web')).map((task) => task.ID);
}

/** Makes tasks with the command `bad` fail at once. */
function failBad(agents: readonly FakeAgent[]): void {
  for (const agent of agents) {
    agent.behaviour = ({ argv }) => (argv[0] === 'bad' ? ['starting', 'failed'] : ['running']);
  }
}

test('a rolling update replaces tasks one by one, waits between them, and monitors the last task', async (t) => {
  const { lab } = await cluster(t, 2);
  await running(lab, 3);
  t.equal(await status(lab), undefined);
  await change(lab, 'web', {
    ...command('new'),
    UpdateConfig: { Parallelism: 1, Delay: 10 * S, Monitor: 4 * S },
  });
  const seen: string[] = [];
  for (let second = 0; second <= 45; second += 1) {
    await lab.time.advance(1_000);
    const now = `${await commands(lab)}: ${(await status(lab)).State}`;
    if (now !== seen.at(-1)?.replace(/^\d+ /, '')) seen.push(`${second} ${now}`);
  }
  t.same(seen, [
    '0 new old old: updating',
    '10 new new old: updating',
    '20 new new new: updating',
    '41 new new new: completed', // 10 s of delay, then 11 s of monitoring (Delay + 1 s).
  ]);
  const { UpdateStatus, PreviousSpec } = (await lab.get('/services/web')).body;
  t.match(UpdateStatus, { Message: 'update completed', StartedAt: /Z$/, CompletedAt: /Z$/ });
  t.same(PreviousSpec.TaskTemplate.ContainerSpec.Command, ['old']);
});

test('a rolling update replaces the next task as soon as any new task is running, and not before', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await running(lab, 5);
  agents[0]!.behaviour = () => ['starting'];
  await change(lab, 'web', { ...command('new'), UpdateConfig: { ...QUICK, Parallelism: 2 } });
  await lab.time.advance(600_000);
  t.equal(await commands(lab), 'old old old');
  t.match(await status(lab), { State: 'updating', Message: 'update in progress' });
  const starting = async (): Promise<Body[]> =>
    (await lab.liveTasks('web')).filter((task) => task.Status.State === 'starting');
  for (const left of ['old old new', 'old new new', 'new new new']) {
    const [next] = await starting();
    await agents[0]!.reportState(next.ID, 'running');
    await lab.time.advance(500);
    t.equal(
      (await commands(lab)).split(' ').sort().reverse().join(' '),
      left.split(' ').sort().reverse().join(' '),
    );
    t.equal((await starting()).length, 2);
  }
});

test('a start-first update keeps the old task until the new task runs', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  await lab.post('/networks/create', { Name: 'app' });
  await running(lab, 3);
  const before = await ids(lab);
  for (const agent of agents) agent.behaviour = () => ['starting'];
  await change(lab, 'web', {
    ...command('new'),
    UpdateConfig: { ...QUICK, Order: 'start-first' },
  });
  await lab.time.advance(60_000);
  t.equal(await commands(lab), 'old old old');
  const live = await lab.liveTasks('web');
  t.equal(live.length, 4, 'one more than usual');
  t.equal(new Set(live.flatMap((task) => task.NetworksAttachments[0].Addresses)).size, 4);
  const young = live.find((task) => task.Status.State === 'starting');
  for (const agent of agents) {
    agent.behaviour = () => ['running'];
    if (agent.id === young.NodeID) await agent.reportState(young.ID, 'running');
  }
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'new new new');
  t.equal((await lab.liveTasks('web')).length, 3);
  t.match(await status(lab), { State: 'completed' });
  for (const id of before) {
    t.match((await lab.get(`/tasks/${id}`)).body, {
      DesiredState: 'shutdown',
      Status: { State: 'shutdown' },
    });
  }
});

test('a start-first update keeps the old task if the new task fails', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await running(lab, 2);
  failBad(agents);
  await change(lab, 'web', { ...command('bad'), UpdateConfig: { ...QUICK, Order: 'start-first' } });
  await lab.time.advance(60_000);
  t.equal(await commands(lab), 'old old');
  t.match(await status(lab), { State: 'paused' });
  await change(lab, 'web', { ...command('new'), UpdateConfig: { ...QUICK, Order: 'start-first' } });
  await lab.time.advance(60_000);
  t.equal(await commands(lab), 'new new');
  t.equal((await lab.liveTasks('web')).length, 2);
});

test('a task failure pauses a rolling update, and a new update resumes replacing tasks', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  await running(lab, 4);
  failBad(agents);
  await change(lab, 'web', { ...command('bad'), UpdateConfig: QUICK });
  await lab.time.advance(120_000);
  t.equal(await commands(lab), 'old old old');
  const paused = await status(lab);
  t.equal(paused.State, 'paused');
  t.match(
    paused.Message,
    /^update paused due to failure or early termination of task [0-9a-z]{25}$/,
  );
  t.equal(paused.CompletedAt, undefined);
  await change(lab, 'web', { ...command('new'), UpdateConfig: QUICK });
  await lab.time.advance(30_000);
  t.equal(await commands(lab), 'new new new new');
  t.match(await status(lab), { State: 'completed' });
});

for (const { policy, slots, state } of [
  { policy: { FailureAction: 'continue' }, slots: 0, state: 'completed' },
  { policy: { MaxFailureRatio: 0.5 }, slots: 1, state: 'paused' },
  { policy: { MaxFailureRatio: 0.8 }, slots: 0, state: 'completed' },
  { policy: { MaxFailureRatio: 0.2 }, slots: 3, state: 'paused' },
]) {
  test(`a rolling update in which 3 of 4 slots fail ends as ${state} under ${JSON.stringify(policy)}`, async (t) => {
    const { lab, agents } = await cluster(t, 1);
    await running(lab, 4);
    agents[0]!.behaviour = ({ slot }) => (slot === 4 ? ['running'] : ['failed']);
    const RestartPolicy = { Condition: 'none' };
    const { TaskTemplate } = serviceSpec('web', 4, { task: { RestartPolicy } });
    await change(lab, 'web', { TaskTemplate, UpdateConfig: { ...QUICK, ...policy } });
    await lab.time.advance(60_000);
    t.equal((await status(lab)).State, state);
    t.equal((await commands(lab)).split(' ').filter((name) => name === 'old').length, slots);
    await lab.time.advance(600_000);
    t.equal((await status(lab)).State, state, 'the state does not change later');
  });
}

test('a task failure counts against a rolling update only within the monitor period', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await running(lab, 3);
  await change(lab, 'web', {
    ...command('new'),
    UpdateConfig: { Parallelism: 1, Delay: 60 * S, Monitor: 5 * S },
  });
  await lab.time.advance(1_000);
  const fresh = async (): Promise<Body> =>
    (await lab.liveTasks('web')).find((task) => task.Spec.ContainerSpec.Command[0] === 'new');
  await lab.time.advance(10_000);
  await agents[0]!.reportState((await fresh()).ID, 'failed');
  await lab.time.advance(60_000);
  t.equal(await commands(lab), 'new new old', 'later than 5 s: not the fault of the update');
  const young = (await lab.liveTasks('web'))[1];
  await agents[0]!.reportState(young.ID, 'complete');
  await lab.time.advance(1_000);
  t.equal((await status(lab)).State, 'updating', 'it is up for 10 s');
  await lab.time.advance(50_000);
  const last = (await lab.liveTasks('web'))[2];
  await agents[0]!.reportState(last.ID, 'complete');
  await lab.time.advance(1_000);
  t.match(await status(lab), {
    State: 'paused',
    Message: `update paused due to failure or early termination of task ${last.ID}`,
    FailedTaskID: last.ID,
  });
});

test('a failed update rolls back automatically and keeps the tasks that it had not replaced', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  await running(lab, 4);
  const before = await ids(lab);
  failBad(agents);
  await change(lab, 'web', {
    ...command('bad'),
    UpdateConfig: { ...QUICK, FailureAction: 'rollback' },
    RollbackConfig: { ...QUICK, Delay: 2 * S },
  });
  await lab.time.advance(500);
  const started = await status(lab);
  t.equal(started.State, 'rollback_started');
  t.match(
    started.Message,
    /^update rolled back due to failure or early termination of task \w{25}$/,
  );
  await lab.time.advance(30_000);
  t.match(await status(lab), {
    State: 'rollback_completed',
    Message: 'rollback completed',
    StartedAt: started.StartedAt,
  });
  t.equal(await commands(lab), 'old old old old');
  const after = await ids(lab);
  t.equal(before.filter((id) => after.includes(id)).length, 3);
  const { body } = await lab.get('/services/web');
  t.same(body.Spec.TaskTemplate.ContainerSpec.Command, ['old']);
  t.equal(body.Spec.UpdateConfig, undefined, 'the whole previous spec is restored');
  t.equal(body.PreviousSpec, undefined);
  t.match(await change(lab, 'web', {}, '&rollback=previous'), {
    status: 400,
    body: { message: /does not have a previous spec/ },
  });
});

test('a manual rollback can be reversed by another rollback, and pauses if its tasks fail', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  const RollbackConfig = { ...QUICK, Parallelism: 2 };
  await running(lab, 3, { RollbackConfig });
  const update = { ...command('new'), UpdateConfig: QUICK, RollbackConfig };
  await change(lab, 'web', { ...update, ...replicas(2) });
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'new new');
  t.equal((await change(lab, 'web', {}, '&rollback=previous')).status, 200);
  t.match(await status(lab), { State: 'rollback_started', Message: 'manually requested rollback' });
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'old old old');
  t.match(await status(lab), { State: 'rollback_completed', Message: 'rollback completed' });
  await change(lab, 'web', {}, '&rollback=previous');
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'new new', 'and back again');
  agents[0]!.behaviour = () => ['failed'];
  await change(lab, 'web', {}, '&rollback=previous');
  await lab.time.advance(500);
  const paused = await status(lab);
  t.equal(paused.State, 'rollback_paused');
  t.match(paused.Message, /^rollback paused due to failure or early termination of task \w{25}$/);
});

test('a rollback of a service with no task to replace is complete at once', async (t) => {
  const { lab } = await cluster(t, 1);
  await running(lab, 2);
  const before = await ids(lab);
  await change(lab, 'web', replicas(1));
  await lab.time.advance(1_000);
  t.equal(await status(lab), undefined, 'scaling is not an update');
  await change(lab, 'web', {}, '&rollback=previous');
  await lab.time.advance(100);
  t.match(await status(lab), { State: 'rollback_completed' });
  t.equal((await ids(lab)).filter((id) => before.includes(id)).length, 1);
  t.equal(await commands(lab), 'old old');
});

test('a rolling update that cannot be rolled back pauses with the reason', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  const network = (await lab.post('/networks/create', { Name: 'app' })).body.Id;
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  agents[0]!.behaviour = () => ['starting'];
  await change(lab, 'web', {
    ...command('bad'),
    UpdateConfig: { ...QUICK, FailureAction: 'rollback' },
  });
  await lab.time.advance(1_000);
  t.equal((await lab.delete('/networks/app')).status, 204, 'no service uses it');
  const [task] = (await lab.liveTasks('web')).filter(({ Status }) => Status.State === 'starting');
  const before = lab.manager.snapshot().pools;
  await agents[0]!.reportState(task.ID, 'failed');
  await lab.time.advance(1_000);
  const { State, Message } = await status(lab);
  t.equal(State, 'paused');
  t.match(Message, `it cannot be rolled back: network ${network} not found`);
  t.equal(lab.manager.snapshot().pools.length, before.length);
});

test('a new service update supersedes an update in progress, and reverting an update keeps the tasks not yet replaced', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await running(lab, 4);
  const before = await ids(lab);
  agents[0]!.behaviour = ({ argv }) => (argv[0] === 'slow' ? ['starting'] : ['running']);
  await change(lab, 'web', { ...command('slow'), UpdateConfig: QUICK });
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'old old old');
  await change(lab, 'web', { ...command('new'), UpdateConfig: { ...QUICK, Delay: 5 * S } });
  await lab.time.advance(2_000);
  t.equal(await commands(lab), 'new old old old', 'the slot that does not run goes first');
  await change(lab, 'web', { ...command('old'), UpdateConfig: QUICK });
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'old old old old');
  t.match(await status(lab), { State: 'completed' });
  t.equal(
    (await ids(lab)).filter((id) => before.includes(id)).length,
    0,
    'tasks are kept only when reverting to the immediately previous spec',
  );
  const kept = await ids(lab);
  await change(lab, 'web', { ...command('new'), UpdateConfig: { ...QUICK, Delay: 60 * S } });
  await lab.time.advance(1_000);
  await change(lab, 'web', { ...command('old'), UpdateConfig: QUICK });
  await lab.time.advance(10_000);
  t.equal((await ids(lab)).filter((id) => kept.includes(id)).length, 3);
});

test('a restarted manager resumes a rolling update with its delay, failure count and monitor period', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  const restart = async (): Promise<void> => {
    await lab.restartManager();
    for (const agent of agents) await agent.connect();
    await lab.time.advance(100);
  };
  await running(lab, 4);
  for (const agent of agents) {
    agent.behaviour = ({ slot }) => (slot === 3 || slot === 1 ? ['failed'] : ['running']);
  }
  const RestartPolicy = { Condition: 'none' };
  const { TaskTemplate } = serviceSpec('web', 4, { task: { RestartPolicy } });
  await change(lab, 'web', {
    TaskTemplate,
    UpdateConfig: { Parallelism: 1, Delay: 20 * S, Monitor: 30 * S, MaxFailureRatio: 0.25 },
  });
  await lab.time.advance(5_000);
  await restart();
  t.equal(await commands(lab), 'old old old');
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'old old old', 'the delay is not over');
  await lab.time.advance(6_000);
  await restart();
  t.equal(await commands(lab), '/bin/server old old');
  await lab.time.advance(20_000);
  t.match(await status(lab), { State: 'paused' }, 'two failures, one before each restart');
  t.equal(await commands(lab), '/bin/server old');

  for (const agent of agents) agent.behaviour = () => ['running'];
  await change(lab, 'web', {
    ...command('new'),
    UpdateConfig: { Parallelism: 0, Monitor: 20 * S },
  });
  await lab.time.advance(5_000);
  t.equal(await commands(lab), 'new new new new');
  await restart();
  await lab.time.advance(10_000);
  t.equal((await status(lab)).State, 'updating');
  await lab.time.advance(6_000);
  t.equal((await status(lab)).State, 'completed');
});

test('a global service is updated node by node, and a paused node keeps its task', async (t) => {
  const world = await cluster(t, 3);
  const { lab, agents } = world;
  await running(lab, 0, { Mode: { Global: {} } });
  t.equal(await commands(lab), 'old old old');
  const availability = async (agent: FakeAgent, Availability: string): Promise<void> => {
    const { body } = await lab.get(`/nodes/${agent.id}`);
    const path = `/nodes/${agent.id}/update?version=${body.Version.Index}`;
    await lab.post(path, { ...body.Spec, Availability });
  };
  await availability(agents[2]!, 'pause');
  await change(lab, 'web', { ...command('new'), UpdateConfig: { ...QUICK, Delay: 10 * S } });
  await lab.time.advance(5_000);
  t.equal((await commands(lab)).split(' ').sort().join(' '), 'new old old');
  await lab.time.advance(60_000);
  t.equal((await commands(lab)).split(' ').sort().join(' '), 'new new old');
  t.equal((await status(lab)).State, 'completed');
  await availability(agents[2]!, 'active');
  await lab.time.advance(60_000);
  t.equal(await commands(lab), 'new new new');
  t.equal(await spread(world, 'web'), '1 1 1');
});

test('a start-first update of a global service starts the new task first on each node', async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  await running(lab, 0, { Mode: { Global: {} } });
  for (const agent of agents) agent.behaviour = () => ['starting'];
  const UpdateConfig = { ...QUICK, Order: 'start-first' };
  await change(lab, 'web', { ...command('new'), UpdateConfig });
  await lab.time.advance(5_000);
  t.equal(await commands(lab), 'old old');
  t.match(await spread(world, 'web'), /^(2 1|1 2)$/);
  const young = (await lab.liveTasks('web')).find(({ Status }) => Status.State === 'starting');
  for (const agent of agents) {
    agent.behaviour = () => ['running'];
    if (agent.id === young.NodeID) await agent.reportState(young.ID, 'running');
  }
  await lab.time.advance(10_000);
  t.equal(await commands(lab), 'new new');
  t.equal(await spread(world, 'web'), '1 1');
});

test('a rolling update tracks its progress even with a task history limit of 0', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  const agent = agents[0] as FakeAgent;
  const { body } = await lab.get('/swarm');
  const Orchestration = { TaskHistoryRetentionLimit: 0 };
  const path = `/swarm/update?version=${body.Version.Index}`;
  t.equal((await lab.post(path, { ...body.Spec, Orchestration })).status, 200);
  await running(lab, 3);
  agent.behaviour = () => ['failed'];
  const { TaskTemplate } = serviceSpec('web', 3, {
    task: { RestartPolicy: { Condition: 'none' } },
  });
  const UpdateConfig = { Parallelism: 1, Delay: 10 * S, FailureAction: 'continue' };
  await change(lab, 'web', { TaskTemplate, UpdateConfig });
  await lab.time.advance(5_000);
  t.equal(await commands(lab), 'old old', 'the delay counts, though the task has failed');
  await lab.time.advance(120_000);
  t.equal((await status(lab)).State, 'completed');
  t.equal(agent.states.size, 6, 'each slot was updated once');
});

test('a task that is drained from its node does not count as an update failure', async (t) => {
  const { lab, agents } = await cluster(t, 3);
  await running(lab, 3);
  for (const agent of agents) agent.behaviour = () => ['starting'];
  await change(lab, 'web', { ...command('new'), UpdateConfig: QUICK });
  await lab.time.advance(1_000);
  const [young] = (await lab.liveTasks('web')).filter(({ Status }) => Status.State === 'starting');
  for (const agent of agents) agent.behaviour = () => ['running'];
  const { body } = await lab.get(`/nodes/${young.NodeID}`);
  const path = `/nodes/${young.NodeID}/update?version=${body.Version.Index}`;
  await lab.post(path, { ...body.Spec, Availability: 'drain' });
  await lab.time.advance(30_000);
  t.equal(await commands(lab), 'new new new');
  t.match(await status(lab), { State: 'completed' });
});

test('new constraints move tasks through a rolling update', async (t) => {
  const world = await cluster(t, 3);
  const { lab, agents } = world;
  await running(lab, 3);
  const before = await ids(lab);
  const { TaskTemplate } = (await lab.get('/services/web')).body.Spec;
  const Placement = { Constraints: ['node.hostname != host-3'] };
  for (const agent of agents) agent.behaviour = () => ['starting'];
  await change(lab, 'web', { TaskTemplate: { ...TaskTemplate, Placement }, UpdateConfig: QUICK });
  await lab.time.advance(10_000);
  t.equal((await ids(lab)).filter((id) => before.includes(id)).length, 2);
  t.match(await spread(world, 'web'), /^(2 1 0|1 2 0)$/);
  t.equal((await lab.get('/tasks?filters={"_up-to-date":["true"]}')).body.length, 3);
  t.ok(
    (await lab.liveTasks('web')).every(({ Spec }) => Spec.Placement !== undefined),
    'all tasks have the new placement',
  );
});

async function renewedBy(t: Test, fields: (template: Body) => object): Promise<boolean> {
  const { lab } = await cluster(t, 2);
  await lab.post('/networks/create', { Name: 'app' });
  await running(lab, 2);
  const before = await ids(lab);
  const { TaskTemplate } = (await lab.get('/services/web')).body.Spec;
  const answer = await change(lab, 'web', { UpdateConfig: QUICK, ...fields(TaskTemplate) });
  t.equal(answer.status, 200, answer.body.message);
  await lab.time.advance(10_000);
  return (await ids(lab)).every((id) => !before.includes(id));
}

const container = (fields: object) => (template: Body) => ({
  TaskTemplate: { ...template, ContainerSpec: { ...template.ContainerSpec, ...fields } },
});
const task = (fields: object) => (template: Body) => ({ TaskTemplate: { ...template, ...fields } });
for (const [what, isRenewed, fields] of [
  ['labels', false, () => ({ Labels: { 'weft.runtime': 'process', a: 'b' } })],
  ['the update policy', false, () => ({ UpdateConfig: { Order: 'start-first' } })],
  ['published ports', false, () => ({ EndpointSpec: { Ports: [{ TargetPort: 80 }] } })],
  [
    'preferences',
    false,
    task({ Placement: { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.a' } }] } }),
  ],
  ['the restart policy', false, task({ RestartPolicy: { Condition: 'none' } })],
  [
    'zero values from a Go client',
    false,
    (template: Body) => ({
      TaskTemplate: {
        ...template,
        ContainerSpec: {
          ...template.ContainerSpec,
          Init: false,
          DNSConfig: {},
          Isolation: 'default',
          Mounts: null,
        },
        Resources: { Limits: {}, Reservations: {} },
        ForceUpdate: 0,
        Runtime: 'container',
      },
    }),
  ],
  ['an environment', true, container({ Env: ['A=1'] })],
  ['an image', true, container({ Image: 'nginx:2' })],
  ['the stop grace period', true, container({ StopGracePeriod: 0 })],
  ['limits', true, task({ Resources: { Limits: { MemoryBytes: 2 ** 24 } } })],
  ['a forced update', true, task({ ForceUpdate: 1 })],
  ['a network', true, task({ Networks: [{ Target: 'app' }] })],
  [
    'a host-mode port',
    true,
    () => ({
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }] },
    }),
  ],
] as const) {
  test(`a change of ${what} ${isRenewed ? 'replaces tasks' : 'does not replace tasks'}`, async (t) => {
    t.equal(await renewedBy(t, fields), isRenewed);
  });
}

test('repeatedly failing service updates leave no more tasks than the history limit allows', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  agents[0]!.behaviour = ({ argv }) =>
    argv[0] === 'bad' ? ['starting', 'failed'] : ['running', 'complete'];
  const task = (name: string): object => ({
    TaskTemplate: {
      ContainerSpec: { Command: [name] },
      RestartPolicy: { Condition: 'on-failure' },
    },
  });
  const policy = { Parallelism: 1, Monitor: S };
  await running(lab, 2, {
    ...task('old'),
    UpdateConfig: { ...policy, FailureAction: 'rollback' },
    RollbackConfig: { ...policy, FailureAction: 'continue' },
  });
  for (let turn = 0; turn < 10; turn += 1) {
    await change(lab, 'web', task('bad'));
    await lab.time.advance(60_000);
    t.match(await status(lab), { State: 'rollback_completed' });
  }
  const { body } = await lab.get('/tasks');
  t.equal(body.length, 2 * (1 + 5), 'each slot has its last task and five older tasks');
});
