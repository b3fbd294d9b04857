import { test } from 'tap';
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
