import { test } from 'tap';
import { FakeAgent } from '../../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../../support/manager/manager-lab.ts';

test('an older worker prevents a policy, but not turning a switch off', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const description = {
    hostname: 'old',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 1e9, memoryBytes: 2 ** 30 },
    agentVersion: '0.1.0',
  };
  await FakeAgent.join(lab, 'old', 'worker', { description });
  const TaskTemplate = { ContainerSpec: { Image: 'web' } };
  const create = (Labels: Record<string, string>) =>
    lab.post('/services/create', { Name: 'web', Labels, TaskTemplate });
  const off = { 'weft.outlier-detection': 'off', 'weft.rebalance': 'off' };
  t.match(await create({ ...off, 'weft.hold': '10s' }), {
    status: 400,
    body: { message: /label weft.hold: node old runs an older weft/ },
  });
  t.match(await create(off), { status: 201 });
});
