// Tests the options of routes as users set them: on a cluster, by flags and by a stack.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { createSite, SITE_COMMAND, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { runningTasks } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const ADMIN = 'http://shop.test/admin';
const as = (credentials: string) => ({ headers: { authorization: `Basic ${btoa(credentials)}` } });

test('a route is private on every node once its command has returned', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const clients = agents.map(({ host }) => new SiteClient(outside, host.address));
  t.teardown(() => clients.map((one) => one.close()));
  const statuses = async (url: string, request = {}) => [
    ...new Set(await Promise.all(clients.map(async (one) => (await one.get(url, request)).status))),
  ];
  const update = (...flags: string[]) => manager.weft('service', 'update', ...flags, 'shop');
  const add = (options: string) => update('--http-add', `shop.test/admin:${SITE_PORT}${options}`);
  const file = (name: string, text: string): string => {
    writeFileSync(join(lab.folder, name), text);
    return join(lab.folder, name);
  };
  await Promise.all([
    manager.weft('http', 'enable', '--runtime', 'process', '--no-acme', '--access-log'),
    createSite(manager, 'shop', '--replicas', '2', '--http', `shop.test:${SITE_PORT}`),
    manager.weft('secret', 'create', 'staff', file('staff', 'ann:first\n')),
  ]);
  await Promise.all(clients.map((one) => one.until(ADMIN)));
  const tasks = () =>
    Promise.all(['shop', 'weft-http'].map((name) => runningTasks(cluster, name, 2)));
  const before = await tasks();

  await t.test('a change closes no connection, and replaces no task', async (t) => {
    const socket = await clients[0]!.webSocket('http://shop.test/ws');
    const opened = clients.map(({ connections }) => connections);
    await add(',from=10.0.0.0/8');
    const viaLoopback = ['curl', '-s', '--noproxy', '*', '--connect-to', '::127.0.0.1:', ADMIN];
    t.match((await lab.exec(manager.host, viaLoopback)).stdout, /^403/);
    await add(',from=192.0.2.0/24');
    t.same(await statuses(ADMIN), [403]);
    t.same(await statuses('http://shop.test/%61dmin'), [403]);
    const check = await manager.weft('rules', 'check', outside.address, `shop:${SITE_PORT}`);
    t.match(
      check.stdout,
      'Route shop.test/admin refuses this address: it admits only 192.0.2.0/24.',
    );
    await add(`,from=${outside.address},auth=staff,header="X-Robots-Tag: noindex, nofollow"`);
    t.same([await statuses(ADMIN), await statuses(ADMIN, as('ann:first'))], [[401], [200]]);
    t.has(await clients[0]!.get(ADMIN), {
      responseHeaders: { 'x-robots-tag': 'noindex, nofollow' },
    });
    t.match(await manager.list('http', 'ls'), { 1: { Options: /^from=\S+,auth=staff,header=/ } });
    t.equal(await socket.echo('still here'), 'still here');
    socket.close();
    // The WebSocket has taken the first client's connection.
    t.same(clients.map(({ connections }, at) => connections - opened[at]!).slice(1), [0]);
    t.same(await tasks(), before);
  });

  await t.test('the command fails while a proxy cannot learn of the protection', async (t) => {
    const [{ netns } = undefined as never] = await runningTasks(cluster, 'weft-http', 2);
    const signal = (name: string) =>
      lab.exec(netns, ['sh', '-c', `pkill ${name} --ns $$ --nslist net -x haproxy`]);
    await signal('-STOP');
    const other = `other.test:${SITE_PORT},from=::1`;
    await t.rejects(update('--wait-timeout', '3s', '--http-add', other), {
      code: 1,
      stderr: /host\d/,
    });
    await signal('-CONT');
    await update();
    t.same(await statuses('http://other.test'), [403]);
    await update('--http-rm', 'other.test');
  });

  await t.test('the log has refused and served requests', async (t) => {
    for (const status of [403, 200])
      t.ok(
        await manager.shows(
          RegExp(`"client":"${outside.address}".*"path":"/admin","status":${status}`),
          'service',
          'logs',
          'weft-http',
        ),
      );
  });

  await t.test('a proxy that stops keeps its passwords when another route changes', async (t) => {
    const setAvailability = (value: string) =>
      manager.weft('node', 'update', '--availability', value, agents[1]!.host.name);
    // The kept connection stays with the proxy, and prolongs its drain.
    t.has(await clients[1]!.get(ADMIN, as('ann:first')), { status: 200 });
    await setAvailability('drain');
    await update('--http-add', `other.test:${SITE_PORT},from=::1`);
    t.has(await clients[1]!.get(ADMIN, as('ann:first')), { status: 200 });
    t.has(await clients[1]!.get(ADMIN, as('ann:wrong')), { status: 401 });
    t.has(await clients[1]!.get('http://other.test'), { status: 403 });
    clients[1]!.close();
    await setAvailability('active');
    await update('--http-rm', 'other.test');
  });

  await t.test(
    'the protection outlasts the agent, and a secret that is gone admits nobody',
    async (t) => {
      await agents[1]!.kill();
      t.has(await clients[0]!.get(ADMIN), { status: 401 });
      await agents[1]!.start();
      t.match(
        (await manager.weft('secret', 'rm', 'staff')).stderr,
        'nobody may use shop.test/admin until',
      );
      await eventually(
        'nobody is admitted',
        async () => `${await statuses(ADMIN, as('ann:first'))}` === '401' || undefined,
      );
      t.match(await manager.weft('doctor').catch((error) => error), {
        stdout: /the secret with the passwords of shop.test\/admin is gone/,
      });
      t.match((await add('')).stderr, 'shop.test/admin is now served without its option from');
      t.same(await statuses(ADMIN), [200]);
      const { stderr } = await manager.weft('service', 'update', '--http', '', 'shop');
      t.match(stderr, 'Warning: --http is empty, so service shop has no HTTP route');
    },
  );

  await t.test(
    'a stack names its secret by the key, and a deployment changes the passwords',
    async (t) => {
      const site = { 'x-weft-runtime': 'process', command: SITE_COMMAND };
      const stack = JSON.stringify({
        services: {
          key: { ...site, 'x-weft-http': [`key.test:${SITE_PORT},auth=users`] },
          label: {
            ...site,
            deploy: { labels: { 'weft.http': `label.test:${SITE_PORT},auth=users` } },
          },
        },
        secrets: { users: { file: 'users' } },
      });
      for (const [valid, stale] of [
        ['bob:one', 'bob:'],
        ['bob:two', 'bob:one'],
      ] as const) {
        file('users', valid);
        await manager.weft('stack', 'deploy', '-c', file('private.yaml', stack), 'private');
        for (const url of ['http://key.test', 'http://label.test'])
          t.same(
            [await statuses(url, as(valid)), await statuses(url, as(stale))],
            [[200], [401]],
            url,
          );
      }
      const mistyped = file('private.yaml', stack.replace('x-weft-http', 'x-wef-http'));
      await t.rejects(
        manager.weft('stack', 'deploy', '-c', mistyped, 'private'),
        /x-wef-http has a protected route/,
      );
      await manager.weft('stack', 'rm', 'private');
      await manager.weft('http', 'disable');
    },
  );
});
