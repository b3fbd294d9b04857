import { type Test, test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

const PORTS = [{ TargetPort: 80, PublishedPort: 8080 }];

async function startLab(t: Test): Promise<ManagerLab> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  return lab;
}

function ingressOn(...subnets: readonly string[]): object {
  const Config = subnets.map((Subnet) => ({ Subnet }));
  const EnableIPv6 = subnets.length > 1;
  return { Name: 'mesh', Driver: 'overlay', Ingress: true, EnableIPv6, IPAM: { Config } };
}

async function vipsOf(lab: ManagerLab, service: string): Promise<string[]> {
  const { body } = await lab.get(`/services/${service}`);
  return body.Endpoint.VirtualIPs.map(({ Addr }: { Addr: string }) => Addr);
}

test('the ingress network cannot be removed while a service depends on it', async (t) => {
  const lab = await startLab(t);
  await lab.post('/networks/create', { Name: 'app' });
  for (const [rest, reason] of [
    [{ networks: ['app'], ports: PORTS }, ''],
    [{}, ': web has no network of its own'],
  ] as const) {
    const { body } = await lab.post('/services/create', serviceSpec('web', 0, rest));
    t.same(
      await lab.delete('/networks/ingress').then(({ status, body }) => [status, body.message]),
      [
        400,
        `rpc error: code = FailedPrecondition desc = ingress network cannot be removed because service ${body.ID} depends on it${reason}`,
      ],
    );
    await lab.delete('/services/web');
  }
  t.same((await lab.post('/networks/prune', {})).body.NetworksDeleted, ['app']);
  t.equal((await lab.delete('/networks/ingress')).status, 204);
  t.equal((await lab.delete('/networks/ingress')).status, 404);
  t.same((await lab.get('/networks')).body, []);
});

test('without an ingress network, only services that need none can be created', async (t) => {
  const lab = await startLab(t);
  await lab.post('/networks/create', { Name: 'app' });
  await lab.delete('/networks/ingress');
  await lab.restartManager();
  await lab.time.advance(1_000);
  t.match(
    await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'], ports: PORTS })),
    { status: 400, body: { message: /needs ingress network, but no ingress network is present$/ } },
  );
  const ports = [{ ...PORTS[0], PublishMode: 'host' }];
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'], ports }));
  const agent = await FakeAgent.join(lab, 'host');
  await lab.time.advance(1_000);
  t.equal(agent.running.length, 1);
  t.equal(agent.assignments?.ingressAddress, '10.0.0.2', 'the node has an address for weft0');
});

test('a new ingress network gives the connected nodes new addresses', async (t) => {
  const lab = await startLab(t);
  const agents = [await FakeAgent.join(lab, 'a'), await FakeAgent.join(lab, 'b')];
  t.equal((await lab.post('/networks/create', ingressOn())).status, 409);
  await lab.delete('/networks/ingress');
  const tooSmall = await lab.post('/networks/create', ingressOn('10.9.0.0/30'));
  t.match(tooSmall, { status: 400, body: { message: /the ingress network is full/ } });
  t.match(await lab.post('/networks/create', ingressOn('10.9.0.0/24', 'fd09::/80')), {
    status: 400,
    body: { message: /expected a prefix length of at most 64$/ },
  });
  t.equal((await lab.post('/networks/create', ingressOn('10.9.0.0/24'))).status, 201);
  await lab.time.advance(1_000);
  t.same(agents.map(({ assignments }) => assignments?.ingressAddress).sort(), [
    '10.9.0.2',
    '10.9.0.3',
  ]);
  for (const { assignments } of agents) {
    t.equal(assignments?.networks.length, 1);
    t.match(assignments, { ingressAddress6: /^fd/, networks: [{ name: 'mesh', ingress: true }] });
  }
  await lab.delete('/networks/mesh');
  const again = await lab.post('/networks/create', ingressOn('10.9.0.0/24'));
  t.equal(again.status, 201, 'the subnet of the removed network is free for its successor');
});

test('tasks that still stop keep their addresses on a replaced ingress network', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  await lab.post('/services/create', serviceSpec('web', 1));
  await lab.time.advance(1_000);
  await lab.delete('/services/web');
  t.equal((await lab.delete('/networks/ingress')).status, 204);
  t.match((await lab.post('/networks/create', ingressOn('10.0.0.0/24'))).body, {
    message: /of network ingress, which is removed, but has tasks/,
  });
  t.equal((await lab.post('/networks/create', ingressOn())).status, 201);
  await lab.time.advance(5_000);
  t.same(
    agent.assignments?.networks.map(({ subnet }) => subnet),
    ['10.0.1.0/24'],
  );
});

test('the ingress network stays while a node runs an older agent', async (t) => {
  const lab = await startLab(t);
  const description = {
    hostname: 'old',
    platform: { architecture: 'x86_64', os: 'linux' },
    resources: { nanoCpus: 1e9, memoryBytes: 2 ** 30 },
    agentVersion: '0.1.0',
  };
  await FakeAgent.join(lab, 'old', 'worker', { description });
  t.match(await lab.delete('/networks/ingress'), {
    status: 400,
    body: { message: /node old runs an older weft/ },
  });
});

test('the API lists an IPv6 ingress VIP only if a user asked for one and it answers', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  await lab.post('/networks/create', { Name: 'four' });
  await lab.post('/networks/create', { Name: 'dual', EnableIPv6: true });
  const publish = (name: string) =>
    lab.post(
      '/services/create',
      serviceSpec(name, 0, { networks: [name], ports: [{ TargetPort: 80 }] }),
    );
  await publish('dual');
  await lab.time.advance(1_000);
  t.match((await vipsOf(lab, 'dual')).join(' '), /^10\.0\.2\.2\/24 fd\S+ 10\.0\.0\.3\/24$/);
  t.match(agent.assignments?.services, [{ ingressVip6: /^fd/ }], 'IPv6 clients are served');
  const { body: ingress } = await lab.get('/networks/ingress');
  t.same([ingress.EnableIPv6, ingress.IPAM.Config.length], [false, 1]);

  await lab.delete('/services/dual');
  await lab.delete('/networks/ingress');
  await lab.post('/networks/create', ingressOn('10.9.0.0/24', 'fd09::/64'));
  await publish('dual');
  await publish('four');
  t.same((await vipsOf(lab, 'dual')).slice(2), ['10.9.0.3/24', 'fd09::3/64']);
  t.same((await vipsOf(lab, 'four')).slice(1), ['10.9.0.4/24']);
});

test('a task lists the ingress network, without an address, once its service has a port', async (t) => {
  const lab = await startLab(t);
  await FakeAgent.join(lab, 'host');
  await lab.post('/networks/create', { Name: 'app' });
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  const [before] = (await lab.get('/tasks')).body;
  t.equal(before.NetworksAttachments.length, 1);
  const { Version } = (await lab.get('/services/web')).body;
  const published = serviceSpec('web', 1, { networks: ['app'], ports: PORTS });
  await lab.post(`/services/web/update?version=${Version.Index}`, published);
  const [task] = (await lab.get('/tasks')).body;
  t.equal(task.ID, before.ID);
  const [own, mesh] = task.NetworksAttachments;
  t.same(own.Addresses, ['10.0.1.3/24']);
  t.match(mesh.Network.Spec, { Name: 'ingress', Ingress: true });
  t.same(mesh.Addresses, []);
});
