import { type Test, test } from 'tap';
import type { NetworkRequest } from '../../../src/protocol/session-protocol.ts';
import { FakeAgent } from '../../support/manager/manager-agent.ts';
import { type Answer, ManagerLab, serviceSpec } from '../../support/manager/manager-lab.ts';

type Choice = NonNullable<NetworkRequest['create']>;

const PLAIN: Choice = { ipv6: false, internal: false, options: {}, labels: {} };
const ENCRYPTED = { options: { encrypted: '' } };
const VNI = 'com.docker.network.driver.overlay.vxlanid_list';

async function startLab(t: Test): Promise<ManagerLab> {
  const lab = await ManagerLab.start();
  t.teardown(() => lab.stop());
  return lab;
}

async function ask(agent: FakeAgent, name: string, create?: object): Promise<Answer> {
  const body = { name, ...(create === undefined ? {} : { create: { ...PLAIN, ...create } }) };
  const response = await agent.request('POST', '/weft/v1/networks', body);
  return { status: response.status, body: await response.json() };
}

test('nodes that concurrently request the same network name get one attachable overlay', async (t) => {
  const lab = await startLab(t);
  const agents = [await FakeAgent.join(lab, 'alpha'), await FakeAgent.join(lab, 'beta')];
  const choice = {
    subnet: '10.7.0.0/24',
    gateway: '10.7.0.254',
    ipRange: '10.7.0.128/25',
    apart: ['10.7.0.130'],
    ipv6: true,
    subnet6: 'fd00:7::/64',
    gateway6: 'fd00:7::fe',
    internal: true,
    options: { encrypted: '', [VNI]: '5000' },
    labels: { team: 'a' },
  };
  const answers = await Promise.all(agents.map((agent) => ask(agent, 'app', choice)));
  const [first, second] = answers;
  t.same(first, second);
  t.match(first, {
    status: 200,
    body: {
      name: 'app',
      subnet: '10.7.0.0/24',
      gateway: '10.7.0.254',
      subnet6: 'fd00:7::/64',
      gateway6: 'fd00:7::fe',
      vni: 5000,
      ingress: false,
      encrypted: true,
      internal: true,
      attachable: true,
    },
  });
  t.match((await lab.get('/networks/app')).body, {
    Id: first?.body.id,
    Driver: 'overlay',
    Scope: 'swarm',
    Attachable: true,
    Internal: true,
    Labels: { team: 'a' },
    Options: { encrypted: '', [VNI]: '5000' },
    IPAM: {
      Config: [
        { IPRange: '10.7.0.128/25', AuxiliaryAddresses: { '10.7.0.130': '10.7.0.130' } },
        { Subnet: 'fd00:7::/64' },
      ],
    },
  });
  t.equal((await lab.get('/networks')).body.length, 2);
  await lab.time.advance(1_000);
  t.match(
    agents[1]?.assignments?.networks.find(({ name }) => name === 'app'),
    first?.body,
    'the assignment matches the response',
  );
  t.equal(
    (await ask(agents[1] as FakeAgent, 'app', choice)).status,
    200,
    'the same request succeeds later',
  );
});

test("a node's request for an existing network succeeds if the network is attachable and has the requested settings", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const { Id } = (await lab.post('/networks/create', { Name: 'app', Attachable: true })).body;
  for (const create of [undefined, {}, { subnet: '10.0.1.0/24', gateway: '10.0.1.1' }]) {
    t.match(await ask(agent, 'app', create), { status: 200, body: { id: Id, attachable: true } });
  }
  t.equal((await ask(agent, 'app', { labels: { other: 'x' } })).status, 200);
  t.same((await lab.get('/networks/app')).body.Labels, {}, 'the network keeps its labels');
  for (const [create, message] of [
    [{ subnet: '10.9.0.0/24' }, 'subnet 10.9.0.0/24 was given, expected 10.0.1.0/24'],
    [
      { subnet: '10.0.1.0/24', gateway: '10.0.1.9' },
      'gateway 10.0.1.9 was given, expected 10.0.1.1',
    ],
    [
      { subnet: '10.0.1.0/24', ipRange: '10.0.1.128/25' },
      'IP range 10.0.1.128/25 was given, expected none',
    ],
    [{ ipv6: true }, 'IPv6 true was given, expected false'],
    [{ internal: true }, 'internal true was given, expected false'],
    [ENCRYPTED, 'encrypted true was given, expected false'],
    [{ options: { [VNI]: '9999' } }, 'VXLAN network identifier 9999 was given, expected 4097'],
  ] as const) {
    t.same(await ask(agent, 'app', create), {
      status: 409,
      body: { message: `Cannot join network app: ${message}: the network exists already` },
    });
  }
  await lab.post('/networks/create', {
    Name: 'dual',
    Attachable: true,
    EnableIPv6: true,
    Internal: true,
  });
  t.match(await ask(agent, 'dual', {}), { status: 409, body: { message: /internal false.*true/ } });
  t.equal((await ask(agent, 'dual', { internal: true })).status, 200, 'with or without its IPv6');
  t.match(await ask(agent, 'dual', { internal: true, ipv6: true, subnet6: 'fd00:9::/64' }), {
    status: 409,
    body: { message: /IPv6 subnet fd00:9::\/64 was given, expected fd/ },
  });
});

test("a node's invalid request for a network is refused and creates nothing", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  await lab.post('/networks/create', { Name: 'closed' });
  const before = (await lab.store.list('')).revision;
  for (const [name, create, status, message] of [
    ['nothing', undefined, 404, /^network nothing not found$/],
    ['closed', undefined, 403, /network closed: it is not manually attachable/],
    ['closed', {}, 403, /created with --attachable/],
    ['ingress', {}, 403, /network ingress: the routing mesh is on it/],
    ['bridge', {}, 403, /not permitted on predefined bridge network/],
    ['host', {}, 403, /predefined host network/],
    ['no way', {}, 400, /DNS name component/],
    ['new', { options: { parent: 'eth0' } }, 400, /^Options\.parent is not supported: "eth0"/],
    ['new', { subnet: '10.0.0' }, 400, /Subnet/],
    ['new', { subnet: '10.0.0.0/16' }, 400, /overlaps 10\.0\.0\.0\/24 of network ingress/],
    ['new', { subnet: '10.9.0.0/24', gateway: '10.8.0.1' }, 400, /10\.8\.0\.1/],
    ['new', { gateway: '10.8.0.1' }, 400, /needs a subnet/],
    ['new', { subnet6: 'fd00::/64' }, 400, /IPv6 subnet, expected EnableIPv6/],
    ['new', { ipv6: 7 }, 400, /create\.ipv6/],
    ['', {}, 400, /name: expected the name of a network/],
  ] as const) {
    t.match(await ask(agent, name, create), { status, body: { message } }, `${name} ${status}`);
  }
  t.equal((await lab.store.list('')).revision, before);
  const stranger = { peer: { kind: 'none' } };
  const response = await lab.manager.sessionApi.request(
    '/weft/v1/networks',
    { method: 'POST' },
    stranger,
  );
  t.equal(response.status, 401);
});

test('an unknown, empty network driver option is refused when creating a network but ignored when joining an existing network', async (t) => {
  const agent = await FakeAgent.join(await startLab(t), 'alpha');
  const mistyped = { options: { encryptd: '' } };
  t.match(await ask(agent, 'app', mistyped), { status: 400, body: { message: /encryptd is not/ } });
  await ask(agent, 'app', {});
  t.equal((await ask(agent, 'app', mistyped)).status, 200);
  t.equal((await ask(agent, 'app', ENCRYPTED)).status, 409);
});

test('nodes receive the aliases of a service on each network', async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const app = (await lab.post('/networks/create', { Name: 'app' })).body.Id;
  const data = (await lab.post('/networks/create', { Name: 'data' })).body.Id;
  const Networks = [{ Target: 'app', Aliases: ['www', 'www.Example.com'] }, { Target: 'data' }];
  const spec = serviceSpec('web', 1, { task: { Networks } });
  for (const [Name, Mode] of [
    ['web', 'vip'],
    ['rr', 'dnsrr'],
  ]) {
    await lab.post('/services/create', { ...spec, Name, EndpointSpec: { Mode } });
  }
  await lab.post(
    '/services/create',
    serviceSpec('mesh', 1, { ports: [{ TargetPort: 80, PublishedPort: 8080 }] }),
  );
  await lab.time.advance(1_000);
  const names = (service: string) =>
    agent.assignments?.services.find(({ name }) => name === service)?.names;
  const both = [
    { networkId: app, aliases: ['www', 'www.Example.com'] },
    { networkId: data, aliases: [] },
  ];
  t.same(names('web'), both);
  t.same(names('rr'), both);
  t.same(names('mesh'), [], 'the ingress network has no names');
  for (const alias of [
    '*.example.com',
    'a b',
    'a..b',
    '.a',
    'a.',
    '',
    'db.weft',
    'x.'.repeat(200),
  ]) {
    const task = { Networks: [{ Target: 'app', Aliases: ['www', alias] }] };
    const refused = await lab.post('/services/create', serviceSpec('other', 1, { task }));
    t.match(refused, { status: 400, body: { message: /TaskTemplate.Networks\[0\].Aliases\[1\]/ } });
  }
});

test("a task of a stack attaches to its own stack's networks first", async (t) => {
  const lab = await startLab(t);
  const agent = await FakeAgent.join(lab, 'alpha');
  const Labels = { 'com.docker.stack.namespace': 'shop' };
  const ids = [];
  for (const [Name, labels] of [
    ['a-shared', {}],
    ['b', Labels],
    ['c', Labels],
  ] as const) {
    ids.push((await lab.post('/networks/create', { Name, Labels: labels })).body.Id);
  }
  const [shared, b, c] = ids;
  const Networks = [{ Target: 'a-shared' }, { Target: 'c' }, { Target: 'b' }];
  const spec = serviceSpec('web', 1, { task: { Networks } });
  await lab.post('/services/create', { ...spec, Name: 'loose' });
  await lab.post('/services/create', { ...spec, Labels: { 'weft.runtime': 'process', ...Labels } });
  await lab.time.advance(1_000);
  const networksOf = (name: string) =>
    agent.assignments?.tasks
      .find((task) => task.name.startsWith(name))
      ?.attachments.map(({ networkId }) => networkId);
  t.same(networksOf('web'), [c, b, shared]);
  t.same(networksOf('loose'), [shared, c, b], 'others keep the order of their spec');
});
