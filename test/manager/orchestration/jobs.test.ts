import { test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { change, cluster, spread } from '../../support/manager/manager-cluster.ts';
import { type Answer, type ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Body = Answer['body'];

const job = (ReplicatedJob: object, task: object = {}): object => ({
  ...serviceSpec('job', 1, { task }),
  Mode: { ReplicatedJob },
});
const globalJob = (task: object = {}): object => ({
  ...serviceSpec('job', 1, { task }),
  Mode: { GlobalJob: {} },
});

/** Returns the running, desired and completed task counts that `docker service ls` reads. */
async function counts(lab: ManagerLab): Promise<string> {
  const [service] = (await lab.get('/services?status=1')).body;
  const { RunningTasks, DesiredTasks, CompletedTasks } = service.ServiceStatus;
  return `${RunningTasks} ${DesiredTasks} ${CompletedTasks}`;
}

async function tasks(lab: ManagerLab, state: string): Promise<Body[]> {
  return (await lab.get('/tasks')).body.filter((task: Body) => task.Status.State === state);
}

async function end(agents: readonly FakeAgent[], task: Body, state: string): Promise<void> {
  const agent = agents.find(({ id }) => id === task.NodeID);
  await agent?.reportState(task.ID, state as 'complete');
  await agent?.lab.time.advance(1_000);
}

test('a replicated job runs MaxConcurrent tasks at a time and TotalCompletions tasks in all', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  const answer = await lab.post('/services/create', job({ MaxConcurrent: 2, TotalCompletions: 5 }));
  t.equal(answer.status, 201, answer.body.message);
  await lab.time.advance(1_000);
  t.same(
    (await tasks(lab, 'running')).map((task) => [task.Slot ?? 0, task.DesiredState]),
    [
      [0, 'complete'],
      [1, 'complete'],
    ],
  );
  for (const expected of ['2 2 1', '2 2 2', '2 2 3', '1 2 4', '0 2 5']) {
    const [task] = await tasks(lab, 'running');
    await end(agents, task, 'complete');
    t.equal(await counts(lab), expected);
  }
  const done = (await lab.get('/tasks')).body;
  t.same(
    done.map((task: Body) => [task.Slot ?? 0, task.JobIteration, task.Name.split('.')[1]]),
    [0, 1, 2, 3, 4].map((slot) => [slot, {}, String(slot)]),
  );
  await lab.time.advance(3_600_000);
  t.equal(await counts(lab), '0 2 5', 'and it stays done');
  const { body } = await lab.get('/services/job');
  t.strictSame(body.JobStatus.JobIteration, {}, 'the engine omits an index of 0');
  t.match(body.JobStatus.LastExecution, /Z$/);
  t.equal(body.UpdateStatus, undefined);
  t.equal(lab.manager.snapshot().pools[0]?.used, 2, 'completed tasks hold no addresses');
});

test('MaxConcurrent defaults to 1, and TotalCompletions defaults to MaxConcurrent', async (t) => {
  const { lab } = await cluster(t, 1);
  await lab.post('/services/create', job({}));
  const { body } = await lab.get('/services/job');
  t.same(body.Spec.Mode, { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } });
  await change(lab, 'job', { Mode: { ReplicatedJob: { MaxConcurrent: 3 } } });
  const { body: next } = await lab.get('/services/job');
  t.same(next.Spec.Mode, { ReplicatedJob: { MaxConcurrent: 3, TotalCompletions: 3 } });
});

for (const { policy, state, runs } of [
  { policy: {}, state: 'failed', runs: 3 },
  { policy: { Condition: 'any' }, state: 'complete', runs: 1 },
  { policy: { Condition: 'on-failure' }, state: 'rejected', runs: 3 },
  { policy: { Condition: 'none' }, state: 'failed', runs: 1 },
  { policy: { MaxAttempts: 1 }, state: 'failed', runs: 2 },
]) {
  test(`a job whose task ends as ${state} runs ${runs} time(s) under restart policy ${JSON.stringify(policy)}`, async (t) => {
    const { lab, agents } = await cluster(t, 1);
    const [agent] = agents;
    agent!.behaviour = () => ['starting', state as 'failed'];
    const RestartPolicy = { Delay: 10e9, ...policy };
    await lab.post('/services/create', job({ MaxConcurrent: 1 }, { RestartPolicy }));
    await lab.time.advance(25_000);
    t.equal(agent!.states.size, runs);
    agent!.behaviour = () => ['running'];
    await change(lab, 'job', {});
    await lab.time.advance(1_000);
    t.equal((await tasks(lab, 'running')).length, 1, 'the next execution starts a new task');
  });
}

test('updating a job starts a new execution and stops the old tasks', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  await lab.post('/services/create', job({ MaxConcurrent: 2, TotalCompletions: 3 }));
  await lab.time.advance(1_000);
  await end(agents, (await tasks(lab, 'running'))[0], 'complete');
  t.equal((await change(lab, 'job', {})).status, 200);
  await lab.time.advance(1_000);
  const { body } = await lab.get('/services/job');
  t.equal(body.JobStatus.JobIteration.Index, 1);
  const all = (await lab.get('/tasks')).body;
  t.same(
    all
      .map(
        (task: Body) => `${task.JobIteration.Index ?? 0} ${task.DesiredState} ${task.Status.State}`,
      )
      .sort(),
    [
      '0 shutdown complete',
      '0 shutdown shutdown',
      '0 shutdown shutdown',
      '1 complete running',
      '1 complete running',
    ],
  );
  t.equal(await counts(lab), '2 2 0');
  t.equal((await change(lab, 'job', {}, '&rollback=previous')).status, 200);
  await lab.time.advance(1_000);
  t.equal((await lab.get('/services/job')).body.JobStatus.JobIteration.Index, 2);
  await lab.restartManager();
  for (const agent of agents) await agent.connect();
  await lab.time.advance(60_000);
  t.equal(await counts(lab), '2 2 0');
});

/** Lists each task's run and state, such as `3 failed`. */
async function runs(lab: ManagerLab): Promise<string[]> {
  const { body } = await lab.get('/tasks');
  return body.map((task: Body) => `${task.JobIteration.Index ?? 0} ${task.Status.State}`).sort();
}

const ONCE = { RestartPolicy: { Condition: 'none' } };

for (const [mode, spec] of [
  ['replicated', job({ MaxConcurrent: 2 }, ONCE)],
  ['global', globalJob(ONCE)],
] as const) {
  test(`a ${mode} job keeps the results of as many earlier runs as the history limit allows`, async (t) => {
    const { lab, agents } = await cluster(t, 2);
    const resultOf = (run: number) => (run % 2 === 0 ? 'failed' : 'complete');
    for (let run = 0; run < 8; run += 1) {
      for (const agent of agents) agent.behaviour = () => ['running', resultOf(run)];
      await (run === 0 ? lab.post('/services/create', spec) : change(lab, 'job', {}));
      await lab.time.advance(1_000);
      const [{ ServiceStatus }] = (await lab.get('/services?status=1')).body;
      t.equal(ServiceStatus.FailedTasks, run % 2 === 0 ? 2 : undefined, 'only this run counts');
      t.equal(ServiceStatus.CompletedTasks, run % 2 === 0 ? 0 : 2);
    }
    const kept = [2, 3, 4, 5, 6, 7].flatMap((run) => Array(2).fill(`${run} ${resultOf(run)}`));
    t.same(await runs(lab), kept);
    const assigned = agents.flatMap((agent) => agent.assignments?.tasks ?? []);
    t.equal(assigned.length, 12, 'the nodes keep the tasks, and thus their logs');
    t.notOk(assigned.some(({ desiredState }) => desiredState === 'remove'));
    await lab.delete('/services/job');
    await lab.time.advance(1_000);
    t.same(await runs(lab), []);
  });
}

test("the retries of a job's run do not displace the results of earlier runs", async (t) => {
  const { lab, agents } = await cluster(t, 1);
  const [agent] = agents;
  agent!.behaviour = () => ['running', 'complete'];
  await lab.post('/services/create', job({}));
  await lab.time.advance(1_000);
  agent!.behaviour = () => ['running', 'failed'];
  for (const run of [1, 2]) {
    await change(lab, 'job', {});
    await lab.time.advance(62_000);
    const [{ ServiceStatus }] = (await lab.get('/services?status=1')).body;
    t.match(ServiceStatus, { RetriedTasks: 1, FailedTasks: undefined }, `run ${run}`);
  }
  const ended = (await runs(lab)).filter((one) => /complete|failed/.test(one));
  t.same(ended, ['0 complete', '1 failed', ...Array(5).fill('2 failed')]);
  t.equal((await runs(lab)).length, 8, 'only the current run has a waiting retry');
});

test('unfinished job tasks move to another node when their node goes down', async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  await lab.post('/services/create', job({ MaxConcurrent: 4 }));
  await lab.time.advance(1_000);
  t.equal(await spread(world, 'job'), '2 2');
  const [first] = (await tasks(lab, 'running')).filter(({ NodeID }) => NodeID === agents[0]!.id);
  await end(agents, first, 'complete');
  agents[0]!.kill();
  await lab.time.advance(20_000);
  t.equal(await spread(world, 'job'), '1 3', 'the completed task does not move');
  t.equal(await counts(lab), '3 4 1');
});

test('a global job runs once on each eligible node, including nodes that join later', async (t) => {
  const world = await cluster(t, 3);
  const { lab, agents } = world;
  const Placement = { Constraints: ['node.hostname != host-3'] };
  await lab.post('/services/create', globalJob({ Placement }));
  await lab.time.advance(1_000);
  t.equal(await spread(world, 'job'), '1 1 0');
  t.equal(await counts(lab), '2 2 0');
  for (const task of await tasks(lab, 'running')) await end(agents, task, 'complete');
  t.equal(await counts(lab), '0 0 2');
  const fourth = await FakeAgent.join(lab, 'host-4');
  await lab.time.advance(1_000);
  t.equal(await counts(lab), '1 1 2');
  const { body } = await lab.get(`/nodes/${fourth.id}`);
  const path = `/nodes/${fourth.id}/update?version=${body.Version.Index}`;
  await lab.post(path, { ...body.Spec, Availability: 'drain' });
  await lab.time.advance(1_000);
  t.equal(await counts(lab), '0 0 2');
  const { body: drained } = await lab.get(`/nodes/${fourth.id}`);
  const back = `/nodes/${fourth.id}/update?version=${drained.Version.Index}`;
  await lab.post(back, { ...body.Spec, Availability: 'active' });
  await lab.time.advance(1_000);
  t.equal(await counts(lab), '1 1 2', 'the interrupted task runs again');
  await lab.delete('/services/job');
  await lab.time.advance(1_000);
  t.same((await lab.get('/tasks')).body, []);
});

test('a job cannot have an update config or change its mode', async (t) => {
  const { lab } = await cluster(t, 1);
  t.match(await lab.post('/services/create', { ...job({}), UpdateConfig: { Parallelism: 1 } }), {
    status: 400,
    body: { message: /desc = Jobs may not have an update config$/ },
  });
  await lab.post('/services/create', job({}));
  t.match(await change(lab, 'job', { Mode: { Replicated: { Replicas: 1 } } }), {
    status: 501,
    body: { message: /service mode change is not allowed/ },
  });
  for (const mode of ['replicated-job', 'global-job']) {
    const filters = encodeURIComponent(JSON.stringify({ mode: [mode] }));
    t.equal(
      (await lab.get(`/services?filters=${filters}`)).body.length,
      mode === 'global-job' ? 0 : 1,
    );
  }
});
