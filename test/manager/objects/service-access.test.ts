// Tests the manager's handling of traffic rules and restricted ports.
import { test } from 'tap';
import { recordKey } from '../../../src/manager/state/record-keys.ts';
import { describeHost, FakeAgent } from '../../support/manager/manager-agent.ts';
import { type Cluster, change, cluster, spread } from '../../support/manager/manager-cluster.ts';
import { serviceSpec } from '../../support/manager/manager-lab.ts';

/** Delay that covers one reconciliation pass and sending its changes to the nodes. */
const PASS_MS = 1_000;
const LOOPBACK = { from: [], on: ['127.0.0.1'] };

const labels = (more: object) => ({ Labels: { 'weft.runtime': 'process', ...more } });
const port = (PublishedPort: number, PublishMode = 'ingress') => ({
  TargetPort: 80,
  PublishedPort,
  PublishMode,
});
const older = (hostname: string) => ({ ...describeHost(hostname), features: [] });

async function assigned({ lab, agents }: Cluster) {
  await lab.time.advance(PASS_MS);
  const { services = [], tasks = [], networks = [] } = agents[0]?.assignments ?? {};
  return { service: services[0], tasks, networks };
}

test('rules and restrictions reach the nodes, replace no task, and roll back', async (t) => {
  const world = await cluster(t, 1);
  const { lab } = world;
  await lab.post('/services/create', serviceSpec('db', 1, { ports: [port(80), port(81, 'host')] }));
  const open = await assigned(world);
  await change(
    lab,
    'db',
    labels({ 'weft.allow-from': 'outside', 'weft.publish': '80-81,on=127.0.0.1' }),
  );
  const closed = await assigned(world);
  t.strictSame(closed.service?.rules, { allowFrom: 'outside' });
  t.strictSame(closed.service?.ports, [], 'an older agent would publish nothing');
  t.match(closed.service?.restrictedPorts, [{ publishedPort: 80, restriction: LOOPBACK }]);
  t.equal(closed.tasks.length, 1);
  t.match(closed.tasks[0], { id: open.tasks[0]?.id, hostPorts: [{ restriction: LOOPBACK }] });
  const { body } = await change(lab, 'db', {}, '&rollback=previous');
  t.match(body.Warnings, [
    /port 80\/tcp .* no longer restricted by on=127.0.0.1/,
    /no longer has the rules/,
  ]);
  t.strictSame(await assigned(world), open);
});

test('a task keeps the restriction of a host-mode port that its service has dropped', async (t) => {
  const world = await cluster(t, 1);
  const { lab, agents } = world;
  await lab.post('/services/create', serviceSpec('db', 1, { ports: [port(81, 'host')] }));
  await assigned(world);
  for (const agent of agents) agent.stopsTasks = false;
  await change(lab, 'db', labels({ 'weft.publish': '81,on=127.0.0.1' }));
  await change(lab, 'db', { ...labels({}), EndpointSpec: {} });
  t.match((await assigned(world)).tasks[0]?.hostPorts, [{ restriction: LOOPBACK }]);
});

test('an update that would open a port by mistake is refused', async (t) => {
  const { lab } = await cluster(t, 1);
  const restricted = labels({ 'weft.publish': '80,on=lo' });
  await lab.post('/services/create', serviceSpec('db', 0, { ports: [port(80)], ...restricted }));
  for (const [fields, message] of [
    [labels({}), 'the update would open the restricted port 80/tcp'],
    [{ ...labels({}), EndpointSpec: { Ports: [port(90)] } }, 'would open the restricted port'],
    [
      { EndpointSpec: { Ports: [port(90)] } },
      'does not publish port 80/tcp, expected one of its ports',
    ],
    [labels({ 'weft.publish': '80/udp,on=lo' }), 'does not publish port 80/udp'],
    [labels({ 'weft.publish': '80,on=a b' }), 'Invalid Labels["weft.publish"]: Cannot read "b"'],
    [
      { Labels: { ...restricted.Labels, 'weft.deny-from': 'web:x' } },
      'Cannot read the rule "web:x"',
    ],
  ] as const) {
    t.match(await change(lab, 'db', fields), { status: 400, body: { message } }, message);
  }
  t.match(
    await change(lab, 'db', { EndpointSpec: {} }),
    { status: 200 },
    'the port can be removed',
  );
  await change(lab, 'db', { EndpointSpec: { Ports: [port(80)] } });
  t.match(await change(lab, 'db', labels({ 'weft.publish': '' })), {
    status: 200,
    body: { Warnings: ['no longer restricted by on=lo'] },
  });
});

test('labels that an older version stored have no effect until they change', async (t) => {
  const world = await cluster(t, 1);
  const { lab } = world;
  const stored = labels({ 'weft.allow-from': 'ops team', 'weft.deny-from': 'any' });
  const { body } = await lab.post('/services/create', serviceSpec('db', 1));
  const key = recordKey('services', body.ID);
  const record = (await lab.store.get(key))?.value as { readonly spec: Record<string, string> };
  const value = { ...record, spec: { ...record.spec, ...stored } };
  await lab.store.transact([], [{ kind: 'put', key, value }]);
  await lab.restartManager();
  await world.agents[0]?.connect();
  t.match(await change(lab, 'db', { Mode: { Replicated: { Replicas: 2 } } }), {
    status: 200,
    body: { Warnings: ['the label weft.allow-from has no effect until you change it'] },
  });
  t.equal((await assigned(world)).service?.rules, undefined);
  await change(lab, 'db', labels({ 'weft.allow-from': 'db' }));
  t.strictSame((await assigned(world)).service?.rules, { allowFrom: 'db' });
  t.match(await change(lab, 'db', {}, '&rollback=previous'), { status: 200 });
  t.equal((await assigned(world)).service?.rules, undefined);
});

test('nothing can be restricted while a node is too old', async (t) => {
  const { lab } = await cluster(t, 1);
  await FakeAgent.join(lab, 'old', 'worker', { description: older('old') });
  await lab.post('/services/create', serviceSpec('db', 0, { ports: [port(80)] }));
  const refusal = { status: 400, body: { message: 'node old runs an older weft' } };
  t.match(await change(lab, 'db', labels({ 'weft.allow-from': 'web' })), refusal);
  t.match(await change(lab, 'db', labels({ 'weft.publish': '80,on=lo' })), refusal);
  const Options = { 'weft.deny-by-default': 'true' };
  t.match(await lab.post('/networks/create', { Name: 'app', Options }), refusal);
  t.match(await lab.post('/weft/networks/ingress/update', { DenyByDefault: 'true' }), refusal);
});

test("a downgraded node loses its tasks on the HTTP proxy's network", async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  await lab.post('/services/create', serviceSpec('shop', 2, labels({ 'weft.http': 'a.test:80' })));
  await assigned(world);
  t.equal(await spread(world, 'shop'), '1 1');
  await agents[1]?.report([], { description: older('host-2') });
  await assigned(world);
  t.equal(await spread(world, 'shop'), '2 0');
});

test('an old node cannot join, and a downgraded node loses its protected tasks', async (t) => {
  const world = await cluster(t, 2);
  const { lab, agents } = world;
  await lab.post('/services/create', serviceSpec('db', 2, labels({ 'weft.allow-from': 'web' })));
  await lab.post('/services/create', serviceSpec('web', 2));
  await assigned(world);
  await t.rejects(FakeAgent.join(lab, 'old', 'worker', { description: older('old') }), {
    message: 'Cannot join a cluster that limits the access to service db: node old runs an older',
  });
  t.equal(await spread(world, 'db'), '1 1');
  await agents[1]?.report([], { description: older('host-2') });
  await assigned(world);
  t.equal(await spread(world, 'db'), '2 0');
  t.equal(await spread(world, 'web'), '1 1');
  t.match((await lab.get('/info')).body.Swarm.Warnings, [/host-2 runs an older weft/]);
  t.match(await change(lab, 'db', { Mode: { Replicated: { Replicas: 3 } } }), { status: 200 });
});

test("a discovered service takes its containers' rules, and keeps them when those stop", async (t) => {
  const world = await cluster(t, 1);
  const { lab, agents } = world;
  await lab.post('/networks/create', { Name: 'app' });
  const ports = [{ protocol: 'tcp', targetPort: 80, publishedPort: 80 }] as const;
  const report = async (...all: (Record<string, string> | undefined)[]) => {
    const labelled = all.map((access, at) => ({
      ...{ id: `c${at}`, name: `c${at}`, service: 'db', network: 'app', ports, serves: true },
      ...(access && { access }),
    }));
    await agents[0]?.report([], { labelled });
    return (await assigned(world)).service;
  };
  const [web, api] = [{ 'weft.allow-from': 'web' }, { 'weft.allow-from': 'api' }];
  t.match(await report({ ...web, 'weft.publish': '80,on=127.0.0.1' }), {
    rules: { allowFrom: 'web' },
    restrictedPorts: [{ restriction: LOOPBACK }],
  });
  t.match(await report(api, web), { rules: { allowFrom: 'web' } }, 'the present rules win');
  t.match(await (await agents[0]?.report([]))?.json(), {
    labelRefusals: [{ containerId: 'c0', message: 'has those of another container' }],
  });
  t.match(await change(lab, 'db', { Labels: { 'weft.allow-from': 'x', 'weft.publish': '' } }), {
    status: 400,
    body: { message: 'the labels of container c0 set the rules' },
  });
  t.match(await report(api), { rules: { allowFrom: 'api' } });
  t.match(await report(undefined), { rules: { allowFrom: 'api' }, restrictedPorts: [{}] });
});
