import { test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab } from '../../support/manager/manager-lab.ts';

const Options = { 'weft.multicast': 'true' };

test('nodes receive the multicast settings, which the ingress network and older nodes refuse', async (t) => {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'host');
  await lab.post('/networks/create', { Name: 'off', Options: { 'weft.multicast': 'false' } });
  await lab.post('/networks/create', { Name: 'on', Options });
  const slow = { ...Options, 'weft.multicast-rate': '5' };
  await lab.post('/networks/create', { Name: 'slow', Options: slow });
  await lab.time.advance(1_000);
  const rates = agent.assignments?.networks.map((one) => [
    one.name,
    one.multicast?.copiesPerSecond,
  ]);
  t.same(Object.fromEntries(rates ?? []), {
    ingress: undefined,
    off: undefined,
    on: 10_000,
    slow: 5,
  });

  await lab.delete('/networks/ingress');
  t.match(await lab.post('/networks/create', { Name: 'entry', Ingress: true, Options }), {
    status: 400,
    body: { message: /weft.multicast=true on the ingress network/ },
  });
  const description = {
    hostname: 'old',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 1e9, memoryBytes: 2 ** 30 },
    agentVersion: '0.1.0',
  };
  await FakeAgent.join(lab, 'old', 'worker', { description });
  t.match(await lab.post('/networks/create', { Name: 'late', Options }), {
    status: 400,
    body: { message: /enable multicast on network late: node old runs an older weft/ },
  });
});
