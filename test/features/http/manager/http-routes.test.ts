// Tests HTTP routes, their network and the proxy's service in the manager.

import { type Test, test } from 'tap';
import type { Json } from '../../../../src/core/store.ts';
import { PARTS } from '../../../../src/features/manager-parts.ts';
import { attachRefusal } from '../../../../src/manager/objects/leases.ts';
import { requireAbleToLead } from '../../../../src/manager/objects/node-features.ts';
import { findService, httpNetworkOf } from '../../../../src/manager/state/lookup.ts';
import { recordKey } from '../../../../src/manager/state/record-keys.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change, replicas } from '../../../support/manager/manager-cluster.ts';
import { type LabOptions, ManagerLab, serviceSpec } from '../../../support/manager/manager-lab.ts';

/** Delay that covers one reconciliation pass and sending its changes to the nodes. */
const PASS_MS = 1_000;
const PLAIN = { Acme: false, Runtime: 'process' };
const ROLLBACK = '&rollback=previous';
const OLDER = { description: { ...describeHost('old'), features: [] } };

const routed = (routes?: string, more: object = {}) => ({
  Labels: { 'weft.runtime': 'process', ...(routes && { 'weft.http': routes }), ...more },
});
const refusal = (message: string | RegExp) => ({ status: 400, body: { message } });

async function start(t: Test, options: LabOptions = {}) {
  const lab = await ManagerLab.start({ isStateShared: true, ...options });
  t.teardown(() => lab.stop());
  const alpha = await FakeAgent.join(lab, 'alpha', 'manager');
  const record = (name: string) => findService(lab.manager.state, name);
  const nameOf = (id: string) => lab.manager.state.find('networks', id)?.name;
  return {
    lab,
    alpha,
    record,
    networksOf: (name: string) => record(name).networkIds.map(nameOf),
    create: (name: string, routes?: string, more: object = {}) =>
      lab.post('/services/create', serviceSpec(name, 1, { ...routed(routes), ...more })),
    enable: (settings: object = PLAIN) => lab.post('/weft/http/enable', settings),
    names: async (table: string): Promise<string[]> =>
      (await lab.get(`/${table}`)).body
        .map((one: { Name?: string; Spec?: { Name: string } }) => one.Name ?? one.Spec?.Name)
        .filter((name: string) => name.startsWith('weft-http')),
    settle: async () => {
      for (const _ of [1, 2, 3]) {
        await lab.time.advance(PASS_MS);
        await alpha.react();
      }
    },
  };
}

test('only one service has a route, also in a dry run and after a rollback', async (t) => {
  const { lab, create, record } = await start(t);
  const taken = /Invalid Labels\["weft.http"\]: service shop has the route a.test\/api,/;
  await create('shop', 'a.test/api:80');
  t.match(await create('copy', 'b.test:80,A.test./api/:81'), refusal(taken));
  t.match(await create('near', 'a.test:80,*.a.test/api:80,a.test/api/v2:80'), { status: 201 });
  const Changes = ['a.test/api:80', 'new.test:80', 'new.test:81'].map((route, at) => {
    const Spec = serviceSpec(`s${at}`, 1, routed(route));
    return { Action: 'create', Kind: 'service', ID: `id${at}`, Spec };
  });
  t.match((await lab.post('/weft/dry-run', { Changes })).body.Refusals, [
    { Change: 0, Message: taken, Field: 'Labels["weft.http"]' },
    { Change: 2, Message: /service s1 has the route new.test/ },
  ]);
  await change(lab, 'shop', routed('c.test:80'));
  await create('heir', 'a.test/api:80');
  t.match(await change(lab, 'shop', {}, ROLLBACK), refusal(/service heir has the route/));
  await lab.delete('/services/heir');
  await change(lab, 'shop', {}, ROLLBACK);
  t.same(record('shop').routes, [{ host: 'a.test', prefix: '/api', port: 80 }]);
});

test('a route needs a load balancer, and a refusal leaves nothing behind', async (t) => {
  const { lab, create, enable, names } = await start(t);
  const task = { ContainerSpec: { Image: 'shop' } };
  const onHost = { Labels: { 'weft.http': 'a.test:80' }, networks: ['host'], task };
  for (const [fields, message] of [
    [{ EndpointSpec: { Mode: 'dnsrr' } }, /dnsrr has no load balancer/],
    [{ Mode: { ReplicatedJob: {} } }, /is a job/],
    [onHost, /the network host has no load balancer/],
    [routed('a.test'), /Invalid Labels\["weft.http"\]: Cannot use the route "a.test"/],
    [routed('', { 'weft.http-proxy': 'acme' }), /only the service weft-http has this label/],
  ] as const) {
    t.match(await create('shop', 'a.test:80', fields), refusal(message));
  }
  t.match(await enable({}), refusal(/expected --email or --no-acme/));
  for (const [settings, message] of [
    [{ Email: 'nobody' }, /Email.*expected an address such as/],
    [{ AcmeDirectory: 'http://ca.test' }, /AcmeDirectory.*expected an https URL/],
    [{ AcmeCA: 'text' }, /AcmeCA.*expected certificates in PEM/],
  ] as const) {
    t.match(await enable({ Email: 'a@b.test', ...settings }), refusal(message));
  }
  t.match(await enable({ ...PLAIN, Image: 'x' }), refusal(/image for the runtime process/));
  t.match(await enable({ ...PLAIN, From: ['x'] }), refusal(/^Invalid From: /));
  t.match(await enable({ ...PLAIN, Addresses: ['x'] }), refusal(/^Invalid Addresses: /));
  await create('nginx', '', { ports: [{ TargetPort: 80, PublishedPort: 443 }] });
  t.match(await enable(), refusal(/port '443' is already in use by service 'nginx'/));
  t.same(await Promise.all(['networks', 'configs', 'services'].map(names)), [[], [], []]);
  t.same((await lab.get('/weft/http')).body.Routes, []);
});

test('older nodes prevent routes, and routes keep older nodes out', async (t) => {
  const mixed = await start(t);
  await FakeAgent.join(mixed.lab, 'old', 'worker', OLDER);
  const tooOld = refusal(/node old runs an older weft/);
  t.match([await mixed.create('shop', 'a.test:80'), await mixed.enable()], [tooOld, tooOld]);
  const { lab, create } = await start(t);
  const promote = () => requireAbleToLead(lab.manager.state, OLDER.description, PARTS);
  t.doesNotThrow(promote);
  await create('shop', 'a.test:80');
  t.throws(promote, { message: 'a cluster with HTTP routes: node old runs an older weft' });
  await t.rejects(FakeAgent.join(lab, 'old', 'worker', OLDER), { message: /with HTTP routes/ });
});

for (const stored of ['a.test:80', 'true']) {
  test(`the label weft.http=${stored} of an older version has no effect until it changes`, async (t) => {
    const { lab, create, record, networksOf, names } = await start(t);
    await create('shop');
    const key = recordKey('services', record('shop').id);
    const old = (await lab.store.get(key))?.value as Record<string, object>;
    const value = { ...old, spec: { ...old.spec, ...routed(stored) } } as Json;
    await lab.store.transact([], [{ kind: 'put', key, value }]);
    await lab.time.advance(PASS_MS);
    const state = () => [
      record('shop').routes?.length,
      record('shop').taskVersion,
      ...networksOf('shop'),
    ];
    const { status, body } = await change(lab, 'shop', replicas(2));
    t.same([status, state(), await names('networks')], [200, [undefined, 1, 'ingress'], []]);
    t.equal(/no effect until you change it/.test(body.Warnings.join()), stored !== 'true');
    t.doesNotThrow(() => requireAbleToLead(lab.manager.state, OLDER.description, PARTS));
    await change(lab, 'shop', routed('b.test:80'));
    t.same(state(), [1, 2, 'weft-http']);
    await change(lab, 'shop', {}, ROLLBACK);
    t.same(state(), [undefined, 1, 'ingress']);
  });
}

test('a first or last route replaces only the tasks of a service without a network', async (t) => {
  const { lab, alpha, create, record, networksOf, settle } = await start(t);
  await lab.post('/networks/create', { Name: 'back' });
  await create('api', '', { networks: ['back'] });
  await create('bare');
  const state = (name: string) => [record(name).taskVersion, ...networksOf(name)].join();
  for (const name of ['api', 'bare']) await change(lab, name, routed(`${name}.test:80`));
  t.same(['api', 'bare'].map(state), ['1,back', '2,weft-http']);
  await settle();
  const assigned = (name: string) => alpha.assignments?.services.find((one) => one.name === name);
  t.match(assigned('api'), { vips: { length: 1 }, http: { routes: [{ host: 'api.test' }] } });
  t.match(assigned('bare'), { vips: { length: 0 }, names: { length: 0 } }, 'has no DNS name');
  const { Endpoint } = (await lab.get('/services/bare')).body;
  t.match(Endpoint.VirtualIPs, { length: 1, 0: { Addr: `${assigned('bare')?.http?.vip}/20` } });
  await change(lab, 'bare', routed('other.test:81'));
  t.equal(state('bare'), '2,weft-http');
  for (const name of ['api', 'bare']) await change(lab, name, routed());
  t.same(['api', 'bare'].map(state), ['1,back', '3,ingress']);
  t.same([record('api').vips.length, record('bare').vips.length], [1, 0]);
});

test("weft alone manages the proxy's network", async (t) => {
  const { lab, create, names, settle } = await start(t);
  await create('shop', 'a.test:80');
  const network = httpNetworkOf(lab.manager.state);
  t.match(network && attachRefusal(network), /only for the HTTP proxy's routes$/);
  t.match(await create('spy', '', { networks: ['weft-http'] }), refusal(/expected a route/));
  const update = await lab.post('/weft/networks/weft-http/update', { Attachable: true });
  t.match(update, refusal(/weft manages it/));
  t.match((await lab.delete('/networks/weft-http')).body.message, /in use by service shop/);
  await lab.post('/networks/prune', {});
  await lab.post('/weft/http/disable', {});
  t.same(await names('networks'), ['weft-http'], 'a route keeps it');
  await settle();
  await lab.delete('/services/shop');
  await lab.post('/networks/prune', {});
  t.same(await names('networks'), []);
  t.match(await create('next', 'a.test:80'), { status: 201 }, 'while the old task stops');
  t.not(httpNetworkOf(lab.manager.state)?.id, network?.id);
});

test('the network takes a large subnet only from a large pool', async (t) => {
  for (const [base, prefix] of [
    ['10.8.0.0/16', '20'],
    ['10.8.0.0/17', '24'],
    ['10.8.0.0/23', '24'],
  ] as const) {
    const { lab, create } = await start(t, { cluster: { addressPools: [base] } });
    await create('shop', 'a.test:80');
    t.equal(httpNetworkOf(lab.manager.state)?.subnet.split('/')[1], prefix, base);
  }
});

test("a user's service or network with the proxy's name stays untouched", async (t) => {
  const { lab, create, enable, names } = await start(t);
  await create('weft-http');
  t.match(await enable(), { status: 409, body: { message: /service weft-http already exists/ } });
  await lab.post('/networks/create', { Name: 'weft-http' });
  t.match(await create('shop', 'a.test:80'), refusal(/they need the name weft-http/));
  await lab.post('/weft/http/disable', {});
  t.same([await names('services'), await names('networks')], [['weft-http'], ['weft-http']]);
  t.equal((await lab.get('/weft/http')).body.Enabled, false);
});

test('enabling again changes only the given settings', async (t) => {
  const { lab, enable, record, names } = await start(t);
  await enable({ Acme: false, From: ['192.0.2.0/24'], Constraints: ['node.role==manager'] });
  const { TaskTemplate, Labels } = (await lab.get('/services/weft-http')).body.Spec;
  const Resources = { Limits: { MemoryBytes: 2 ** 28 } };
  await change(lab, 'weft-http', { TaskTemplate: { ...TaskTemplate, Resources } });
  const [before, configs] = [record('weft-http'), await names('configs')];
  for (const settings of [{}, { Acme: false, Runtime: 'docker' }]) {
    t.match(await enable(settings), { status: 200, body: { ID: before.id } });
    t.same(record('weft-http').spec.TaskTemplate, before.spec.TaskTemplate);
    t.has(record('weft-http').spec.Labels, Labels);
  }
  await enable({ From: [] });
  t.notOk(record('weft-http').spec.Labels?.['weft.publish']);
  t.same([record('weft-http').taskVersion, await names('configs')], [before.taskVersion, configs]);
  const images = [];
  for (const settings of [{ Runtime: 'process' }, { Runtime: 'docker' }, { Image: 'own' }, {}]) {
    t.match(await enable(settings), { status: 200 });
    images.push(record('weft-http').spec.TaskTemplate.ContainerSpec.Image);
  }
  t.strictSame(images, [undefined, 'haproxy:3.0', 'own', 'own']);
  t.has(record('weft-http').spec.TaskTemplate, { Resources });
});

test('the proxy keeps its label, takes no route, and survives `service rm`', async (t) => {
  const { lab, enable, names, record } = await start(t);
  await enable();
  t.match(await change(lab, 'weft-http', routed()), refusal(/the HTTP proxy needs this label/));
  const Labels = { ...record('weft-http').spec.Labels, 'weft.http': 'a.test:80' };
  t.match(await change(lab, 'weft-http', { Labels }), refusal(/this is the HTTP proxy/));
  const configs = await names('configs');
  await lab.delete('/services/weft-http');
  t.match(await enable(), { status: 200 });
  t.same(await names('configs'), configs);
  await lab.delete('/services/weft-http');
  for (const _ of [1, 2]) t.match(await lab.post('/weft/http/disable', {}), { status: 204 });
  t.same(await Promise.all(['networks', 'configs'].map(names)), [[], []]);
});

test('a canary may add or remove routes, unless that cuts off the old tasks', async (t) => {
  const { lab, create, record, settle } = await start(t);
  await lab.post('/networks/create', { Name: 'back' });
  await create('api', '', { networks: ['back'] });
  await create('bare', 'bare.test:80');
  await settle();
  const canary = (name: string, routes: string) =>
    change(lab, name, {
      ...routed(routes, { 'weft.canary': '10%' }),
      TaskTemplate: { ...record(name).spec.TaskTemplate, ForceUpdate: 1 },
    });
  const port = refusal(/changes the port of route bare.test, which the old tasks need/);
  t.match(await canary('bare', ''), refusal(/changes the first network/));
  t.match(await canary('bare', 'bare.test:81'), port);
  t.match(await canary('bare', 'bare.test:80,new.test:81'), { status: 200 });
  await canary('bare', 'new.test:81');
  t.match(await canary('bare', 'bare.test:81'), port, 'also while the canary runs');
  await canary('api', 'api.test:80');
  t.match(record('api'), { routes: { length: 1 }, update: { canary: Object } });
  await change(lab, 'api', {}, ROLLBACK);
  t.same([record('api').routes, record('api').vips.length], [undefined, 1]);
});

test('warnings name the settings that do not act on HTTP requests', async (t) => {
  const { lab, create, enable } = await start(t);
  const warningsOf = async (more: object) =>
    (await change(lab, 'shop', routed('a.test:80', more))).body.Warnings;
  t.match((await create('shop', 'a.test:80')).body.Warnings, [/no proxy serves the routes/]);
  await enable();
  t.match(await warningsOf({ 'weft.allow-from': 'weft-http' }), {
    length: 2,
    0: /no rule allows the HTTP routes of service shop: allow "outside"/,
    1: /a rule for weft-http matches no HTTP request/,
  });
  t.match(await warningsOf({ 'weft.allow-from': '10.0.0.0/8' }), [/no client address matches/]);
  const { Subnet } = (await lab.get('/networks/weft-http')).body.IPAM.Config[0];
  for (const list of ['0.0.0.0/0,::/0', Subnet]) {
    t.notMatch(String(await warningsOf({ 'weft.allow-from': list })), /HTTP/);
    t.notMatch(String(await warningsOf({ 'weft.deny-from': list })), /HTTP/);
  }
  await warningsOf({});
  const both = { 'weft.allow-from': 'outside', 'weft.deny-from': '203.0.113.0/24' };
  t.match(await warningsOf(both), [/a client's address refuses no HTTP request/]);
  const ContainerSpec = { Command: ['x'], Labels: { 'weft.http': 'b.test:80' } };
  t.match((await create('misplaced', '', { task: { ContainerSpec } })).body.Warnings, [
    /weft.http has no effect on a container: did you mean a service label/,
  ]);
  await lab.post('/weft/networks/ingress/update', { DenyByDefault: 'true' });
  t.match((await create('open', 'c.test:80')).body.Warnings, [/is on the open network weft-http/]);
});
