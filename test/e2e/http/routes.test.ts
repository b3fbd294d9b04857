// Tests routing by host name through the real HAProxy, without certificates.
import { once } from 'node:events';
import { test } from 'tap';
import { createSite, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { runningTasks, tally } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const SHOP = 'http://shop.test';
const route = (name: string): string => `${name}:${SITE_PORT}`;

test('the proxy routes requests by host name', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const clients = agents.map(({ host }) => new SiteClient(outside, host.address));
  const [client = undefined as never] = clients;
  t.teardown(() => clients.map((one) => one.close()));
  const everywhere = (url: string, status?: number) =>
    Promise.all(clients.map((one) => one.until(url, status)));
  const update = (...flags: string[]) => manager.weft('service', 'update', ...flags);

  await manager.weft('network', 'create', 'back');
  const early = await createSite(manager, 'shop', '--replicas', '2', '--http', route('shop.test'));
  t.match(early.stderr, /no proxy serves the routes of service shop/);
  await Promise.all([
    manager.weft('http', 'enable', '--runtime', 'process', '--no-acme'),
    createSite(manager, 'api', '--network', 'back', '--replicas', '2'),
    createSite(manager, 'blog', '--http', route('*.blog.test')),
  ]);
  await everywhere(SHOP);
  const apiTasks = await runningTasks(cluster, 'api', 2);
  const odd = "/a;b$(c)'d&e%20f";

  await t.test('a new route closes no connection, and replaces no task', async (t) => {
    const socket = await client.webSocket(`${SHOP}/ws`);
    await update('--http', `${route('shop.test/api')},${route(`api.test${odd}`)}`, 'api');
    for (const one of clients) t.has(await one.get(`http://api.test${odd}/x`), { service: 'api' });
    t.equal(await socket.echo('still here'), 'still here');
    socket.close();
    t.same(await runningTasks(cluster, 'api', 2), apiTasks);
  });

  await t.test('the longest prefix of whole segments wins', async (t) => {
    const expected = {
      [`${SHOP}/api`]: 'api',
      [`${SHOP}/api/x?y`]: 'api',
      [`${SHOP}/api?y`]: 'api',
      [`${SHOP}/apiary`]: 'shop',
      'http://a.blog.test/': 'blog',
      'http://blog.test/': 404,
      'http://a.b.blog.test/': 404,
      'http://api.test/': 404,
    };
    for (const one of clients) {
      for (const [url, answer] of Object.entries(expected)) {
        const { service, status } = await one.get(url);
        t.equal(service ?? status, answer, url);
      }
    }
    const withHost = (host: string) => client.get(SHOP, { headers: { host } });
    t.has(await withHost('SHOP.test.:80'), { service: 'shop' });
    for (const host of ['shop.test/api', '=thumbprint', ''])
      t.ok((await withHost(host)).status >= 400);
    t.match((await withHost('other.test')).body, /^404 No service/);
    t.has(await client.get('http://any/.well-known/weft/health'), { status: 200, body: 'ok\n' });
  });

  await t.test('a service sees the real client, and no forged header', async (t) => {
    const names = ['x-forwarded-for', 'x-forwarded-proto', 'x-forwarded-ssl', 'x_forwarded_for'];
    const forged = Object.fromEntries(
      [...names, 'x-real-ip', 'forwarded'].map((one) => [one, 'x']),
    );
    const { headers } = await client.get(`${SHOP}/api`, { headers: forged });
    t.same(headers, {
      host: 'shop.test',
      connection: 'close',
      'x-real-ip': outside.address,
      'x-forwarded-for': outside.address,
      'x-forwarded-host': 'shop.test',
      'x-forwarded-proto': 'http',
      'x-forwarded-port': '80',
    });
    const url = `http://[${manager.host.address6}]/`;
    const { stdout } = await lab.exec(outside, ['curl', '-fsS', '-H', 'Host: shop.test', url]);
    t.equal(JSON.parse(stdout).headers['x-forwarded-for'], outside.address6);
  });

  await t.test('streams and large uploads pass', async (t) => {
    const upload = client.open(`${SHOP}/stream`, { method: 'POST' });
    upload.write('first');
    const [response] = await once(upload, 'response');
    t.equal(String((await once(response, 'data'))[0]), 'first', 'before the request has ended');
    upload.end();
    await once(response, 'end');
    const body = new Uint8Array(64 * 2 ** 20);
    t.has(await client.get(`${SHOP}/api`, { method: 'PUT', body }), { bytes: body.length });
  });

  await t.test('routed services do not reach each other, or the proxy', async (t) => {
    const [blog] = await runningTasks(cluster, 'blog', 1);
    const { stdout } = await manager.weft('service', 'inspect', 'api', 'shop');
    const vips = [...stdout.matchAll(/"Addr": "([\d.]+)/g)].map(([, vip]) => `${vip}:${SITE_PORT}`);
    const tasks = [
      ...[...apiTasks, ...(await runningTasks(cluster, 'shop', 2))].map((one) =>
        route(one.address),
      ),
      ...(await runningTasks(cluster, 'weft-http', 2)).map(({ address }) => `${address}:8080`),
    ];
    const reaches = (netns: string, target: string) =>
      lab.exec(netns, ['curl', '-s', '--connect-timeout', '2', target]).then(
        () => [target],
        () => [],
      );
    const reached = await Promise.all([...vips, ...tasks].map((one) => reaches(blog!.netns, one)));
    t.same([vips.length, reached.flat()], [3, []]);
    const [proxy] = await runningTasks(cluster, 'weft-http', 2);
    const control = await Promise.all(vips.map((one) => reaches(proxy!.netns, one)));
    t.equal(control.flat().length, 2, 'the proxy reaches the VIP of each route');
  });

  await t.test('rules see the proxy as an outside client', async (t) => {
    for (const [name, url] of [
      ['api', `${SHOP}/api`],
      ['shop', SHOP],
    ] as const) {
      t.match(
        (await update('--allow-from', 'hosts,10.0.0.0/8', name)).stderr,
        /no rule allows the HTTP routes/,
      );
      t.match((await client.get(url)).body, /^503 The service is not available/);
      await update('--allow-from', `outside:${SITE_PORT}`, '--deny-from', '10.0.0.0/8', name);
      for (let turn = 0; turn < 10; turn++) t.has(await client.get(url), { service: name });
      await update('--allow-from', '', '--deny-from', '', name);
    }
  });

  await t.test("a task on the proxy's network also serves a published port", async (t) => {
    await update('--publish-add', `8088:${SITE_PORT}`, 'blog');
    for (const { host } of agents) {
      const { stdout } = await lab.exec(outside, ['curl', '-fsS', `${host.address}:8088`]);
      t.has(JSON.parse(stdout), { service: 'blog' });
    }
  });

  await t.test('diagnostics follow a request from the proxy to the task', async (t) => {
    const shown = async (...words: string[]) => (await manager.weft(...words)).stdout;
    for (const name of ['api', 'shop']) {
      t.match(await shown('trace', 'weft-http', route(name)), RegExp(`${name}\\.\\d\\S* answered`));
      t.match(await shown('rules', 'check', 'weft-http', route(name)), /is allowed/);
    }
    await t.rejects(shown('trace', 'blog', route('shop')), /they share no network/);
    const socket = await client.webSocket(`${SHOP}/api/ws`);
    t.match(await manager.list('flows', '--service', 'api'), { 0: { way: 'vip', service: 'api' } });
    socket.close();
    await manager.shows(/weft-http.*api/, 'flows', '--from', 'weft-http', '--to', 'api');
    t.match(await shown('endpoints'), /weft-http/);
    t.match(await shown('network', 'inspect', '--verbose', 'weft-http'), /blog/);
    t.equal(await shown('service', 'run', 'blog', 'echo', 'ran'), 'ran\n');
  });

  await t.test('one connection is balanced by request, and a sticky client is not', async (t) => {
    const tasksOf = async (one: SiteClient, count: number) => {
      const tasks = [];
      while (tasks.length < count) tasks.push((await one.get(`${SHOP}/api`)).task);
      return Object.keys(tally(tasks));
    };
    t.equal((await tasksOf(client, 40)).length, 2);
    await update('--balance', 'client', 'api');
    const sources = Array.from({ length: 24 }, (_, at) => `172.30.0.${200 + at}`);
    const commands = sources.map((source) => `ip address add ${source}/32 dev eth0`);
    await lab.exec(outside, ['sh', '-c', commands.join(';')]);
    for (const one of clients)
      await eventually(
        'clients stick',
        async () => (await tasksOf(one, 20)).length === 1 || undefined,
      );
    const chosen = [];
    for (const source of sources) {
      const own = agents.map(({ host }) => new SiteClient(outside, host.address, { source }));
      chosen.push([...new Set((await Promise.all(own.map((one) => tasksOf(one, 5)))).flat())]);
      for (const one of own) one.close();
    }
    t.same(
      tally(chosen.map(({ length }) => String(length))),
      { 1: sources.length },
      'on all nodes',
    );
    t.equal(new Set(chosen.flat()).size, 2, 'the clients use both tasks');
  });

  await t.test('a request waits for a service that has scaled to zero', async (t) => {
    await update('--replicas', '0', 'blog');
    await everywhere('http://a.blog.test', 503);
    const scaled = ['--replicas', '0..2', '--target-connections', '10'];
    await update(...scaled, '--allow-from', 'outside', 'blog');
    await client.until('http://a.blog.test');
    t.equal((await runningTasks(cluster, 'blog', 1)).length, 1);
  });

  await t.test('a removed route is gone, and the proxy goes without its routes', async (t) => {
    await update('--http-rm', 'shop.test/api', 'api');
    for (const one of clients) {
      t.has(await one.get(`${SHOP}/api`), { service: 'shop' }, 'the shorter prefix applies');
      one.close();
    }
    t.equal((await manager.weft('http', 'ls')).stderr, '', 'no warning while a proxy runs');
    await manager.weft('http', 'disable');
    t.same(await manager.list('config', 'ls'), []);
    t.match(await manager.list('http', 'ls'), [
      { Route: '*.blog.test', Service: 'blog' },
      { Route: `api.test${odd}` },
      { Route: 'shop.test', Port: '3000' },
    ]);
  });
});
