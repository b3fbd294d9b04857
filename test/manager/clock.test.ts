import { test } from 'tap';
import { credibleFailure, nextFailure } from '../../src/manager/parts/http/acme-schedule.ts';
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

test('an ACME failure under a clock that was ahead holds up no later attempt', async (t) => {
  const problem = { type: 'connection', detail: '', outcome: 'invalid' } as const;
  const aheadMs = 9_000 * HOUR_MS;
  const ahead = nextFailure(undefined, problem, 'host', aheadMs);
  t.equal(credibleFailure(ahead, aheadMs), ahead);
  t.equal(credibleFailure(ahead, 0), undefined);
  t.same(nextFailure(ahead, problem, 'host', 0), nextFailure(undefined, problem, 'host', 0));
});
