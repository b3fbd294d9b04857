import { test } from 'tap';
import { ClusterState } from '../../../src/manager/state/cluster-state.ts';
import { CLUSTER_KEY } from '../../../src/manager/state/record-keys.ts';
import { StateWriter } from '../../../src/manager/state/state-writer.ts';
import { imageKey } from '../../../src/protocol/docker/image-names.ts';
import { startRealManager } from '../../cli/real-manager.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';

test('nodes learn the needed images and the settings, which an upgrade leaves off', async (t) => {
  const { lab, run } = await startRealManager(t);
  const description = { ...describeHost('a'), runtimes: ['docker' as const] };
  const agent = await FakeAgent.join(lab, 'a', 'worker', { description });
  const weft = async (line: string) => {
    t.equal((await run(line)).code, 0, line);
    await lab.time.advance(7_000);
    return agent.assignments?.disk;
  };
  const TaskTemplate = { ContainerSpec: { Image: 'app:1' }, LogDriver: { Options: { tag: 'x' } } };
  await lab.post('/services/create', { Name: 'web', TaskTemplate });
  for (const tag of [2, 3])
    await weft(`service update -d --no-resolve-image --image app:${tag} web`);
  t.same(agent.assignments?.services[0]?.imageKeys, ['app:3', 'app:2'].map(imageKey));
  t.same(agent.assignments?.disk, { removesImages: true, boundsLogs: true });
  const tasks = agent.running;
  t.same(tasks[0]?.container?.logOptions, { tag: 'x' });

  const state = new ClusterState(lab.store);
  await state.start();
  await new StateWriter(lab.store, state).write((draft) => {
    const { guardsDisks: _, ...older } = draft.get(CLUSTER_KEY)!;
    const requested = { TaskDefaults: { LogDriver: { Name: 'local' } } };
    draft.put(CLUSTER_KEY, { ...older, requested });
  });
  state.stop();
  await lab.time.advance(1_000);
  const logDriver = { name: 'local', options: {} };
  for (const [flags, removesImages, boundsLogs] of [
    ['--task-history-limit 4', false, false],
    ['--image-cleanup on', true, false],
    ['--bounded-logs on', true, true],
    ['--image-cleanup off', false, true],
  ] as const) {
    t.same(await weft(`update ${flags}`), { removesImages, boundsLogs, logDriver });
  }
  t.same(agent.running, tasks, 'no task is replaced');
});
