// Tests the manager's rules and warnings for the options of routes, and the proxy's settings.

import { type Test, test } from 'tap';
import { PARTS } from '../../../../src/features/manager-parts.ts';
import { requireAbleToLead } from '../../../../src/manager/objects/node-features.ts';
import { findService } from '../../../../src/manager/state/lookup.ts';
import { NODE_FEATURES } from '../../../../src/protocol/options/version-gates.ts';
import { describeHost, FakeAgent } from '../../../support/manager/manager-agent.ts';
import { change } from '../../../support/manager/manager-cluster.ts';
import { ManagerLab, serviceSpec } from '../../../support/manager/manager-lab.ts';

const features = NODE_FEATURES.filter((one) => one !== 'http-options');
const OLDER = { description: { ...describeHost('old'), features } };

const routed = (routes: string, more: object = {}) => ({
  Labels: { 'weft.runtime': 'process', 'weft.http': routes, ...more },
});
const refusal = (message: RegExp) => ({ status: 400, body: { message } });

async function start(t: Test) {
  const lab = await ManagerLab.start({ isStateShared: true });
  t.teardown(() => lab.stop());
  const agent = await FakeAgent.join(lab, 'alpha', 'manager');
  const enable = async (settings: object = {}) => {
    await lab.time.advance(1); // A config's name has the time.
    return await lab.post('/weft/http/enable', { Acme: false, Runtime: 'process', ...settings });
  };
  await enable();
  return {
    lab,
    agent,
    enable,
    proxy: () => findService(lab.manager.state, 'weft-http').spec,
    secret: (Name: string, text: string) => lab.post('/secrets/create', { Name, Data: btoa(text) }),
    create: (name: string, routes: string, labels: object = {}, more: object = {}) =>
      lab.post('/services/create', serviceSpec(name, 1, { ...routed(routes, labels), ...more })),
  };
}

test('options need current nodes and a current proxy', async (t) => {
  const { lab, create, enable, proxy } = await start(t);
  const { TaskTemplate } = proxy();
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Secrets: [] };
  await change(lab, 'weft-http', { TaskTemplate: { ...TaskTemplate, ContainerSpec } });
  t.match(await create('a', 'a.test:80,from=::1'), refusal(/expected "weft http enable" first/));
  await enable();
  await FakeAgent.join(lab, 'old', 'worker', OLDER);
  for (const routes of ['a.test:80,from=::1', 'a.test:80,compress', '*:80'])
    t.match(await create('a', routes), refusal(/node old runs an older weft/), routes);
  t.match(await create('a', 'a.test:80'), { status: 201 });
});

test('options keep older nodes out, and an older agent finds no route to a protected service', async (t) => {
  const { lab, agent, create, secret } = await start(t);
  await secret('staff', 'ann:a');
  await create('shop', 'a.test:80 a.test/admin:80,auth=staff');
  await create('blog', 'b.test:80,compress');
  t.throws(() => requireAbleToLead(lab.manager.state, OLDER.description, PARTS), /older weft/);
  await t.rejects(FakeAgent.join(lab, 'old', 'worker', OLDER), /with options of HTTP routes/);
  await lab.time.advance(1_000);
  await agent.react();
  const http = (name: string) => agent.assignments?.services.find((one) => one.name === name)?.http;
  t.match(http('shop'), { routes: { length: 0 }, guardedRoutes: [{}, { authId: /./ }] });
  t.match(http('blog'), { routes: [{ compress: true }] });
});

test('auth needs a secret with passwords', async (t) => {
  const { create, secret } = await start(t);
  await secret('hashed', 'ann:$apr1$a$b');
  t.match(await create('a', 'a.test:80,auth=none'), refusal(/auth=none: there is no such secret/));
  t.match(await create('a', 'a.test:80,auth=hashed'), refusal(/line 1 has a hash of htpasswd/));
});

test('a second way into a service causes a warning', async (t) => {
  const { lab, create, secret } = await start(t);
  await secret('staff', 'ann:a');
  const ports = (PublishedPort: number) => ({ ports: [{ TargetPort: 3000, PublishedPort }] });
  const cases: [string, RegExp | undefined, object?, object?][] = [
    ['H:3000 H/admin:3000,from=::1 H/admin/ok:3000 www.H:1,redirect=https://H', undefined],
    ['H:3000,from=::1', undefined, { 'weft.publish': '9000,from=::1' }, ports(9000)],
    [
      'H:3000',
      /restriction of port 9001 does not cover/,
      { 'weft.publish': '9001,from=::1' },
      ports(9001),
    ],
    ['H:3000,from=::1', /does not cover the published port 9002/, {}, ports(9002)],
    ['H:9003', /which is the published number: they may listen on 3000/, {}, ports(9003)],
    ['H/admin:3000,from=::1 www.H:3000', /protection of \S+\/admin does not cover www/],
    ['H/admin:3000,from=::1 H/pub:3000,strip', /does not cover \S+\/pub/],
    ['H:3000,auth=staff,plain', /accepts passwords by plain HTTP/],
    ['H:3000,auth=staff', /accepts passwords by plain HTTP/],
    ['H/a:3000,auth=staff H/b:3000,auth=staff', /\/b accept passwords by plain HTTP/],
    ['H/a:9004 H/b:9004', /\/b lead to port 9004/, {}, ports(9004)],
    ['H/api:443:3000', /\/api:443 is the prefix of one route/],
    ['H/x:80;b.test:80', /a comma separates routes/],
    ['H:3000', /can still use its HTTP routes/, { 'weft.deny-from': 's0' }],
    ['H:3000', /port 80 or 443 matches no HTTP request/, { 'weft.deny-from': 'outside:443' }],
    ['H:3000', /name the port of its tasks, 3000/, { 'weft.allow-from': 'outside:443' }],
  ];
  for (const [at, [routes, warning, labels, more]] of cases.entries()) {
    const { status, body } = await create(
      `s${at}`,
      routes.replaceAll('H', `h${at}.test`),
      labels,
      more,
    );
    t.match([status, (body.Warnings ?? []).join('\n')], [201, warning ?? /^$/], routes);
  }
  const { body } = await change(lab, 's0', routed('h0.test:3000'));
  t.same(body.Warnings, ['http: h0.test/admin is now served without its option from']);
  const rollsBack = {
    ...routed('h0.test:3000,from=::1'),
    UpdateConfig: { FailureAction: 'rollback' },
  };
  const TaskTemplate = { ContainerSpec: { Command: ['other'] } };
  t.match((await change(lab, 's0', { ...rollsBack, TaskTemplate })).body.Warnings, [
    /so is the new protection/,
  ]);
});

test("the proxy's settings stay until they are changed, and only with its configuration", async (t) => {
  const { lab, enable, proxy } = await start(t);
  const config = () => {
    const [{ ConfigID = '' } = {}] = proxy().TaskTemplate.ContainerSpec.Configs ?? [];
    return atob(lab.manager.state.find('configs', ConfigID)?.spec.Data ?? '');
  };
  const first = proxy();
  await enable();
  t.same(proxy(), first, 'a repetition replaces no task');
  await enable({ TrustedProxies: '10.0.0.0/8, fd00::/8' });
  await enable({ AccessLog: 'on' });
  t.match(config(), /is-trusted src fd00::\/8/);
  for (const TrustedProxies of ['', 'any', 'cdn', '10.0.0.1/8', '::1\n  bind :1'])
    t.match(await enable({ TrustedProxies }), refusal(/TrustedProxies.*expected addresses/));
  const { 'weft.http-trusted-proxy': _, ...Labels } = proxy().Labels ?? {};
  t.match(await change(lab, 'weft-http', { Labels }), refusal(/expected "weft http enable"/));
  t.match((await enable({ TrustedProxies: '::/0' })).body.Warnings, [/covers all clients/]);
  await enable({ TrustedProxies: 'none' });
  t.notMatch(config(), 'is-trusted');
  await lab.post('/weft/http/disable', {});
  t.same((await lab.get('/secrets')).body, []);
});

test('a protection in the wrong label is refused', async (t) => {
  const { create, secret } = await start(t);
  await secret('shop_staff', 'ann:a');
  const stack = { 'com.docker.stack.namespace': 'shop' };
  for (const labels of [
    { auth: 'staff', ...stack },
    { 'auth=shop_staff': '' },
    { from: '10.0.0.0/8' },
  ])
    t.match(
      await create('a', 'a.test:80', labels),
      refusal(/expected quotes around the whole label/),
    );
  const misplaced = refusal(
    /it has a protected route, expected that in the service's label weft.http/,
  );
  t.match(await create('a', 'a.test:80', { 'wfet.http': 'a.test/admin:80,auth=x' }), misplaced);
  const task = { ContainerSpec: { Command: ['a'], Labels: { 'weft.http': 'a.test:80,from=::1' } } };
  t.match(await create('a', 'a.test:80', {}, { task }), misplaced);
  t.match(await create('a', 'a.test:80', { auth: 'oidc', from: 'ci' }), { status: 201 });
});
