import { test } from 'tap';
import { credibleFailure, nextFailure } from '../../src/features/http/manager/acme-schedule.ts';
import { change, cluster } from '../support/manager/manager-cluster.ts';
import { type ManagerLab, serviceSpec } from '../support/manager/manager-lab.ts';

const S = 1_000_000_000;
const HOUR_MS = 3_600_000;

async function commands(lab: ManagerLab): Promise<string[]> {
  return (await lab.liveTasks('web')).map((task) => task.Spec.ContainerSpec.Command[0]);
}

test("setting the clock back does not delay a task's restart", async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.time.advance(10_000);
  const [task] = await lab.liveTasks('web');
  await agents[0]!.reportState(task.ID, 'failed');
  await lab.time.advance(1_000);
  lab.time.setClock(-HOUR_MS);
  await lab.time.advance(10_000);
  t.match(await lab.liveTasks('web'), [{ Status: { State: 'running' } }]);
});

test('setting the clock back does not delay a rolling update, between tasks or after the last task', async (t) => {
  const { lab } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 3));
  await lab.time.advance(10_000);
  await change(lab, 'web', {
    TaskTemplate: { ContainerSpec: { Command: ['new'] } },
    UpdateConfig: { Parallelism: 1, Delay: 10 * S, Monitor: S },
  });
  await lab.time.advance(5_000);
  lab.time.setClock(-HOUR_MS);
  await lab.time.advance(25_000);
  t.same(await commands(lab), ['new', 'new', 'new']);
  t.match((await lab.get('/services/web')).body.UpdateStatus, { State: 'updating' });
  lab.time.setClock(-HOUR_MS);
  await lab.time.advance(60_000);
  t.match((await lab.get('/services/web')).body.UpdateStatus, { State: 'completed' });
});

test('restarts under a clock that was ahead leave the restart window', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 1));
  const RestartPolicy = { MaxAttempts: 1, Window: 60 * S };
  await change(lab, 'web', {
    TaskTemplate: { ContainerSpec: { Command: ['new'] }, RestartPolicy },
  });
  await lab.time.advance(100_000);
  for (const stepMs of [HOUR_MS, -HOUR_MS, 0]) {
    lab.time.setClock(stepMs);
    const [task] = await lab.liveTasks('web');
    await agents[0]!.reportState(task.ID, 'failed');
    await lab.time.advance(100_000);
    t.match(await lab.liveTasks('web'), { length: 1, 0: { Status: { State: 'running' } } });
  }
});

/** Steps the leader's clock, and causes a pass. */
async function step(lab: ManagerLab, byMs: number): Promise<void> {
  lab.time.setClock(byMs);
  await lab.post('/services/create', serviceSpec(`at-${lab.time.nowMs()}`, 0));
  await lab.time.advance(1_000);
}

for (const hours of [1, -1, 8_760, -8_760]) {
  test(`a step of ${hours} h neither cuts a grace period nor blocks the successor`, async (t) => {
    const { lab, agents } = await cluster(t, 1);
    const specOf = (command: string) => ({
      ContainerSpec: { Command: [command], StopGracePeriod: 120 * S },
    });
    await lab.post('/services/create', serviceSpec('web', 1, { task: specOf('old') }));
    await lab.time.advance(10_000);
    agents[0]!.stopsTasks = false;
    for (const when of ['in a term', 'again', 'between terms']) {
      await change(lab, 'web', { TaskTemplate: specOf(when) });
      await lab.time.advance(1_000);
      if (when === 'between terms') {
        lab.time.setClock(hours * HOUR_MS);
        await lab.restartManager();
        await agents[0]!.connect();
      } else await step(lab, hours * HOUR_MS);
      await lab.time.advance(180_000);
      t.match(await lab.liveTasks('web'), [{ DesiredState: 'ready' }], when);
      await lab.time.advance(70_000);
      t.match(await lab.liveTasks('web'), [{ Status: { State: 'running' } }], when);
    }
  });

  test(`after a step of ${hours} h, a down node keeps its tasks for a day`, async (t) => {
    const { lab, agents } = await cluster(t, 1);
    await lab.post('/services/create', serviceSpec('web', 1));
    await lab.time.advance(1_000);
    agents[0]!.kill();
    await lab.delete('/services/web');
    await lab.time.advance(600_000);
    await step(lab, hours * HOUR_MS);
    await lab.time.advance(23.5 * HOUR_MS);
    t.equal((await lab.get('/tasks')).body.length, 1);
    await lab.time.advance(2 * HOUR_MS);
    t.equal((await lab.get('/tasks')).body.length, 0);
  });
}

test('a task that takes over a restart delay ignores a clock that was ahead', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.time.advance(1_000);
  const [task] = await lab.liveTasks('web');
  await agents.find(({ id }) => id === task.NodeID)!.reportState(task.ID, 'failed');
  await lab.time.advance(1_000);
  const [{ NodeID }] = await lab.liveTasks('web');
  const { Spec, Version } = (await lab.get(`/nodes/${NodeID}`)).body;
  lab.time.setClock(-HOUR_MS);
  const drained = { ...Spec, Availability: 'drain' };
  await lab.post(`/nodes/${NodeID}/update?version=${Version.Index}`, drained);
  await lab.time.advance(10_000);
  t.match(await lab.liveTasks('web'), [{ Status: { State: 'running' } }]);
});

test('the history keeps the latest failure after a step back', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.time.advance(1_000);
  for (let failures = 0; failures < 8; failures += 1) {
    if (failures === 5) lab.time.setClock(-HOUR_MS);
    const [task] = await lab.liveTasks('web');
    await agents[0]!.reportState(task.ID, 'failed');
    await lab.time.advance(10_000);
    t.equal((await lab.get(`/tasks/${task.ID}`)).status, 200);
  }
});

test('an ACME failure under a clock that was ahead holds up no later attempt', async (t) => {
  const problem = { type: 'connection', detail: '', outcome: 'invalid' } as const;
  const aheadMs = 9_000 * HOUR_MS;
  const ahead = nextFailure(undefined, problem, 'host', aheadMs);
  t.equal(credibleFailure(ahead, aheadMs), ahead);
  t.equal(credibleFailure(ahead, 0), undefined);
  t.same(nextFailure(ahead, problem, 'host', 0), nextFailure(undefined, problem, 'host', 0));
});
