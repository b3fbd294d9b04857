import { type Test, test } from 'tap';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import {
  type Answer,
  type LabOptions,
  ManagerLab,
  serviceSpec,
} from '../../support/manager/manager-lab.ts';

async function startLab(t: Test, options: LabOptions = {}): Promise<ManagerLab> {
  const lab = await ManagerLab.start(options);
  t.teardown(() => lab.stop());
  return lab;
}

/** Returns the names of the networks that match `filters`, separated by spaces. */
async function names(lab: ManagerLab, filters: object): Promise<string> {
  const query = encodeURIComponent(JSON.stringify(filters));
  const { body } = await lab.get(`/networks?filters=${query}`);
  return body.map(({ Name }: { Name: string }) => Name).join(' ');
}

test('inspecting a network lists its tasks, and its services in verbose mode', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  await lab.post('/networks/create', { Name: 'app', EnableIPv6: true });
  const ports = [{ TargetPort: 80, PublishedPort: 8080 }];
  const spec = serviceSpec('web', 1, { networks: ['app'], ports });
  t.equal((await lab.post('/services/create', spec)).status, 201);
  await lab.time.advance(1_000);
  const { body: plain } = await lab.get('/networks/app');
  t.notOk('Services' in plain);
  t.match(plain, {
    Scope: 'swarm',
    Driver: 'overlay',
    EnableIPv4: true,
    EnableIPv6: true,
    Internal: false,
    Attachable: false,
    Ingress: false,
    ConfigOnly: false,
    ConfigFrom: { Network: '' },
    Peers: [{ Name: agent.id }],
  });
  const [task] = agent.running;
  t.same(Object.keys(plain.Containers), [task?.id]);
  const subnets = plain.IPAM.Config.map(({ Subnet }: { Subnet: string }) => Subnet);
  t.same(Object.keys(plain.Status.IPAM.Subnets), subnets);
  for (const subnet of subnets) {
    const { IPsInUse, DynamicIPsAvailable } = plain.Status.IPAM.Subnets[subnet];
    t.ok(IPsInUse >= 2 && DynamicIPsAvailable > 200, `${IPsInUse} ${DynamicIPsAvailable}`);
  }
  for (const query of ['verbose=true', 'verbose=1&scope=swarm']) {
    const { body } = await lab.get(`/networks/app?${query}`);
    t.match(body.Services, {
      web: {
        VIP: '10.0.1.2',
        Ports: ['Target: 80, Publish: 8080, Protocol: tcp'],
        Tasks: [{ EndpointID: task?.id, EndpointIP: '10.0.1.3', Info: { 'Host IP': /^192/ } }],
      },
    });
  }
  const { body: ingress } = await lab.get('/networks/ingress?verbose=1');
  t.match(ingress.Services.web, { VIP: /^10\.0\.0\.\d+$/, Tasks: [] });
  t.equal((await lab.get('/networks/app?scope=local')).status, 404);
  t.equal((await lab.get('/networks/app?verbose=maybe')).status, 400);
});

test('a deleted network keeps its subnet and VNI until its last task stops', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  const request = {
    Name: 'app',
    IPAM: { Config: [{ Subnet: '10.20.0.0/24' }] },
    Options: { 'com.docker.network.driver.overlay.vxlanid_list': '5000' },
  };
  const old = (await lab.post('/networks/create', request)).body.Id;
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  const [task] = agent.running;
  agent.stopsTasks = false;
  t.equal((await lab.delete('/services/web')).status, 200);
  await lab.time.advance(1_000);
  t.equal((await lab.delete('/networks/app')).status, 204);
  for (const reference of ['app', old, old.slice(0, 12)]) {
    t.equal((await lab.get(`/networks/${reference}`)).status, 404);
    t.equal((await lab.delete(`/networks/${reference}`)).status, 404);
  }
  t.equal(await names(lab, {}), 'ingress');
  const onOld = serviceSpec('late', 1, { networks: [old] });
  t.match(await lab.post('/services/create', onOld), { status: 404 }, 'new services cannot attach');
  t.match(
    agent.assignments?.networks.find(({ id }) => id === old),
    { vni: 5000 },
    'the node keeps the network for the remaining task',
  );
  for (const other of [request, { ...request, IPAM: {} }, { ...request, Options: {} }]) {
    t.match(await lab.post('/networks/create', other), {
      status: 400,
      body: { message: /app, which is removed, but has tasks/ },
    });
  }
  t.equal((await lab.post('/networks/create', { Name: 'app' })).status, 201, 'its name is free');
  t.match((await lab.get('/networks/app')).body.IPAM.Config, [{ Subnet: '10.0.1.0/24' }]);
  await agent.reportState(task?.id ?? '', 'shutdown');
  await lab.time.advance(1_000);
  t.notOk(agent.assignments?.networks.some(({ id }) => id === old));
  t.equal((await lab.post('/networks/create', { ...request, Name: 'next' })).status, 201);
});

test('a deleted network keeps its subnet until the unreachable node with its task is removed', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  await lab.post('/networks/create', {
    Name: 'app',
    IPAM: { Config: [{ Subnet: '10.20.0.0/24' }] },
  });
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  agent.kill();
  await lab.time.advance(60_000);
  await lab.delete('/services/web');
  t.equal((await lab.delete('/networks/app')).status, 204);
  const next = { Name: 'next', IPAM: { Config: [{ Subnet: '10.20.0.0/24' }] } };
  t.equal((await lab.post('/networks/create', next)).status, 400, 'its task may still run');
  t.equal((await lab.delete(`/nodes/${agent.id}?force=1`)).status, 200);
  await lab.time.advance(1_000);
  t.equal((await lab.post('/networks/create', next)).status, 201);
});

test('the API filters the list of networks by name pattern and by dangling state', async (t) => {
  const lab = await startLab(t);
  for (const Name of ['web', 'web-db', 'my-web']) {
    t.equal((await lab.post('/networks/create', { Name })).status, 201);
  }
  await lab.post('/services/create', serviceSpec('front', 1, { networks: ['web'] }));
  t.equal(await names(lab, { name: ['web'] }), 'my-web web web-db');
  t.equal(await names(lab, { name: ['^web'] }), 'web web-db');
  t.equal(await names(lab, { name: ['web$'] }), 'my-web web');
  t.equal(await names(lab, { name: ['^web$'] }), 'web');
  t.equal(await names(lab, { name: ['^web$', 'db'] }), 'web web-db');
  t.equal(await names(lab, { dangling: ['true'] }), 'my-web web-db');
  t.equal(await names(lab, { dangling: { '0': true } }), 'ingress web');
  for (const filters of [{ dangling: ['maybe'] }, { dangling: ['true', 'false'] }]) {
    const query = encodeURIComponent(JSON.stringify(filters));
    t.match(await lab.get(`/networks?filters=${query}`), {
      status: 400,
      body: { message: /dangling/ },
    });
  }
});

test('the API refuses a second ingress network, config-only networks and the MTU option', async (t) => {
  const lab = await startLab(t);
  const ingressId = (await lab.get('/networks/ingress')).body.Id;
  for (const [body, status, message] of [
    [
      { Ingress: true },
      409,
      `rpc error: code = AlreadyExists desc = ingress network (${ingressId}) is already present`,
    ],
    [
      { Ingress: true, Attachable: true },
      400,
      'rpc error: code = InvalidArgument desc = ingress network cannot be attachable',
    ],
    [{ ConfigOnly: true }, 501, /^ConfigOnly \(--config-only\)/],
    [{ ConfigFrom: { Network: 'base' } }, 501, /^ConfigFrom \(--config-from\)/],
    [{ Scope: 'local' }, 403, 'cannot downgrade network scope for overlay networks'],
  ] as const) {
    const answer = await lab.post('/networks/create', { Name: 'x', Driver: 'overlay', ...body });
    t.match(answer, { status, body: { message } });
  }
  t.equal(await names(lab, {}), 'ingress');
  const fine = { Name: 'x', Ingress: false, ConfigOnly: false, ConfigFrom: { Network: '' } };
  t.equal((await lab.post('/networks/create', fine)).status, 201);
});

test('a deleted network keeps its subnet across a manager restart until its tasks stop', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'host');
  agent.stopsTasks = false;
  const spec = { Name: 'app', Driver: 'overlay', IPAM: { Config: [{ Subnet: '10.66.0.0/24' }] } };
  const { body: created } = await lab.post('/networks/create', spec);
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['app'] }));
  await lab.time.advance(1_000);
  const [task] = agent.running;
  t.ok(task);
  await lab.delete('/services/web');
  t.equal((await lab.delete('/networks/app')).status, 204);
  t.equal((await lab.get('/networks/app')).status, 404);
  t.equal((await lab.get(`/networks/${created.Id}`)).status, 404);
  t.equal((await lab.delete('/networks/app')).status, 404);
  t.equal(await names(lab, {}), 'ingress');
  t.match(await lab.post('/services/create', serviceSpec('late', 1, { networks: [created.Id] })), {
    status: 404,
  });
  await lab.time.advance(1_000);
  t.ok(
    agent.assignments?.networks.some(({ id }) => id === created.Id),
    'the node keeps the network for the remaining task',
  );
  t.match(await lab.post('/networks/create', spec), {
    status: 400,
    body: { message: /overlaps 10\.66\.0\.0\/24 of network app, which is removed/ },
  });
  await lab.restartManager();
  t.equal(await names(lab, {}), 'ingress');
  await agent.connect();
  await agent.reportState(task?.id ?? '', 'shutdown');
  await lab.time.advance(1_000);
  t.equal((await lab.post('/networks/create', spec)).status, 201, 'name and subnet are free');
});

test('the API prunes the unused networks that match the filters', async (t) => {
  const lab = await startLab(t);
  await lab.post('/networks/create', { Name: 'old', Labels: { keep: '1' } });
  await lab.time.advance(60_000);
  for (const Name of ['used', 'free', 'kept']) {
    await lab.post('/networks/create', { Name, Labels: Name === 'kept' ? { keep: '2' } : {} });
  }
  await lab.post('/services/create', serviceSpec('web', 1, { networks: ['used'] }));
  const prune = async (filters: object): Promise<Answer> =>
    await lab.post(
      `/networks/prune?filters=${encodeURIComponent(JSON.stringify(filters))}`,
      undefined,
    );
  for (const filters of [
    { name: ['free'] },
    { until: ['1m', '2m'] },
    { until: ['soon'] },
    { until: ['1x'] },
  ]) {
    t.equal((await prune(filters)).status, 400, JSON.stringify(filters));
  }
  t.match((await prune({ until: ['2m'] })).body, { NetworksDeleted: [] });
  t.same((await prune({ until: ['0.5m'] })).body, { NetworksDeleted: ['old'] });
  t.same((await prune({ label: ['keep=1'] })).body, { NetworksDeleted: [] });
  t.same((await prune({ 'label!': ['keep'] })).body, { NetworksDeleted: ['free'] });
  t.same((await prune({})).body, { NetworksDeleted: ['kept'] });
  t.equal(await names(lab, {}), 'ingress used');
});
