// Builds the leader's report from a real manager with simulated nodes.
import { test } from 'tap';
import { clusterReport } from '../../../../src/features/dashboard/node/cluster-report.ts';
import { change, cluster } from '../../../support/manager/manager-cluster.ts';
import { serviceSpec } from '../../../support/manager/manager-lab.ts';

test('a canary has its share, is no replica, and its figures are no change', async (t) => {
  const { lab, agents } = await cluster(t, 2);
  const report = () => clusterReport(lab.manager, []);
  const texts = () => report().events.flatMap(({ text, service }) => (service ? text : []));
  const Labels = {
    'weft.runtime': 'process',
    'weft.canary': '10%',
    'com.docker.stack.namespace': 'shop',
  };
  await lab.post('/services/create', { ...serviceSpec('web', 3), Labels });
  await lab.time.advance(1_000);
  await change(lab, 'web', { TaskTemplate: { ContainerSpec: { Command: ['new'] } } });
  await lab.time.advance(1_000);
  const { ID: serviceId, Version } = (await lab.get('/services/web')).body;
  const tasks = (await lab.liveTasks('web')).map(({ ID }) => ({
    taskId: ID,
    open: 0,
    good: 5,
    failed: 1,
  }));
  for (let round = 0; round < 3; round++) {
    const services = [{ serviceId, connections: 1, isUsed: true, isAwaited: false, tasks }];
    await agents[0]!.request('POST', '/weft/v1/load', { services, serving: [] });
    await lab.time.advance(10_000);
  }
  t.ok(
    (await lab.get('/services/web')).body.Version.Index > Version.Index,
    'the status was renewed',
  );
  t.match(report().services, [
    {
      ...{ running: 3, desired: 3, stack: 'shop', mode: 'replicated' },
      canary: { share: 0.1, failures: 0 },
      details: { updateMessage: /3 of 18 connections failed/ },
    },
  ]);
  t.same(texts(), [
    'Service web was created',
    'The canary of service web started',
    'The canary of service web waits for a decision',
  ]);
  await change(lab, 'web', { Labels: { ...Labels, owner: 'me' } });
  t.equal(texts().at(-1), 'Service web was changed', 'a real change appears');
});

test('a job is running, completed or failed, by its latest run', async (t) => {
  const { lab, agents } = await cluster(t, 1);
  const job = () => clusterReport(lab.manager, []).services[0]?.job;
  const end = async (state: 'complete' | 'failed'): Promise<void> => {
    await lab.time.advance(1_000);
    const tasks: { ID: string; Status: { State: string } }[] = (await lab.get('/tasks')).body;
    await agents[0]!.reportState(tasks.find(({ Status }) => Status.State === 'running')!.ID, state);
    await lab.time.advance(1_000);
  };
  const task = { RestartPolicy: { Condition: 'none' } };
  const Mode = { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 2 } };
  await lab.post('/services/create', { ...serviceSpec('job', 1, { task }), Mode });
  await end('complete');
  t.match(job(), { state: 'running', completed: 1, total: 2 });
  await end('failed');
  t.match(job(), { state: 'failed', completed: 1, total: 2 });
  await change(lab, 'job', { TaskTemplate: { ContainerSpec: { Command: ['again'] }, ...task } });
  await end('complete');
  await end('complete');
  t.match(job(), { state: 'completed', completed: 2, total: 2 });
});
