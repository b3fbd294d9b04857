// Tests what the real HAProxy lets weft see: metrics, dashboard, doctor, and a canary's responses.

import { test } from 'tap';
import { createSite, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { eventually, type LabAgent } from '../../support/lab/cluster.ts';
import { inForce } from '../../support/lab/in-force.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import { runningTasks } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const SHOP = 'http://shop.test';
const LABELS = 'route="shop.test",service="shop"';
const TIMEOUT_MS = 90_000;

test('HTTP routes are counted and checked, and a canary is judged by its responses', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager, agents, outside } = cluster;
  const clients = agents.map(({ host }) => new SiteClient(outside, host.address));
  const [client = undefined as never] = clients;
  t.teardown(() => clients.map((one) => one.close()));
  const update = (...flags: string[]) => manager.weft('service', 'update', ...flags);
  const send = async (count: number, url = SHOP, from = client) => {
    const replies = [];
    while (replies.length < count) replies.push(await from.get(url));
    return replies;
  };
  const doctor = async () =>
    (await manager.weft('doctor').catch((error) => error)).stdout.replace(/\s+/g, ' ');
  const scrape = async ({ host }: LabAgent) =>
    (await lab.exec(host, ['curl', '-fsS', 'http://127.0.0.1:9477/metrics'])).stdout;
  const metric = async (series: string) => {
    const line = (await scrape(manager)).split('\n').find((one) => one.startsWith(`${series} `));
    return Number(line?.slice(series.length) ?? 0);
  };
  const requests = (kind: string, labels = LABELS) =>
    metric(`weft_http_requests_total{${labels},class="${kind}"}`);
  const statusShows = (pattern: RegExp, meanwhile = async (): Promise<unknown> => undefined) => {
    const probe = async () => {
      await meanwhile();
      const service = await manager.api.json('GET', '/services/shop');
      const { Message = '' } =
        (service as { UpdateStatus?: { Message: string } }).UpdateStatus ?? {};
      return pattern.test(Message) ? Message : undefined;
    };
    return eventually(`the update shows ${pattern}`, probe, TIMEOUT_MS);
  };

  await t.test('the doctor finds routes without a proxy, and a proxy without a task', async (t) => {
    const routes = `shop.test:${SITE_PORT},wrong.test:81`;
    // A node avoids a task that stalls, and the tasks of a node that stalls. Either would change the
    // canary's share, unless the canary runs beside the old task.
    const alike = ['--outlier-detection', 'off', '--constraint', 'node.role==worker'];
    await createSite(manager, 'shop', '--http', routes, ...alike);
    t.match(await doctor(), /no proxy serves the HTTP routes of shop, so run "weft http enable"/);
    const nowhere = ['--detach', '--constraint', 'node.hostname==none'];
    await manager.weft('http', 'enable', '--runtime', 'process', '--no-acme', ...nowhere);
    const probe = async () =>
      /no task of the HTTP proxy .*?weft service ps/.exec(await doctor())?.[0];
    t.match(await eventually('the doctor misses the proxy', probe), 'install haproxy');
    await update(
      '--constraint-rm',
      'node.hostname==none',
      '--update-monitor',
      '500ms',
      'weft-http',
    );
    await Promise.all(clients.map((one) => one.until(SHOP)));
  });

  await t.test('each class of responses is counted, also those of the proxy', async (t) => {
    // The agent's totals continue from the earlier tests of this cluster.
    const timed = () => metric(`weft_http_response_seconds_count{${LABELS}}`);
    const [before, upgrades, timedBefore] = [
      await requests('2xx'),
      await requests('1xx'),
      await timed(),
    ];
    await send(20);
    await send(3, 'http://unknown.test');
    (await client.webSocket(`${SHOP}/ws`)).close();
    t.has(await client.get('http://wrong.test'), { status: 503 });
    t.equal((await requests('2xx')) - before, 20);
    t.equal((await requests('1xx')) - upgrades, 1);
    t.equal(await requests('5xx', 'route="wrong.test",service="shop"'), 1);
    t.ok((await requests('4xx', 'route="(none)",service="(none)"')) >= 3);
    t.equal((await timed()) - timedBefore, 21);
    t.ok((await metric(`weft_http_response_seconds_sum{${LABELS}}`)) > 0);
  });

  await t.test("the dashboard of another node shows a route's requests", async (t) => {
    const [, worker = manager] = agents;
    const url = new URL(/http:\S+/.exec((await worker.weft('dashboard')).stdout)?.[0] ?? '');
    const header = `Authorization: Bearer ${url.hash.replace(/^.*=/, '')}`;
    const page = lab.spawn(worker.host, ['curl', '-fsSN', '-H', header, `${url.origin}/api/state`]);
    t.teardown(() => page.kill());
    const only5xx = /"route":"wrong.test","service":"shop","port":81,"rates":\[0,0,0,0,(?!0\])/;
    await t.resolves(new Lines(page).until(only5xx));
  });

  await t.test('the doctor finds a wrong port, and a removed route has no metrics', async (t) => {
    const findings = await doctor();
    t.match(
      findings,
      /no task of service shop listens on port 81 for wrong.test, .* listen on 3000/,
    );
    t.match(findings, 'Found 1 fault and 0 warnings');
    await update('--http-rm', 'wrong.test', 'shop');
    const isGone = async () => !(await scrape(manager)).includes('wrong.test') || undefined;
    await eventually('the route has no metrics', isGone);
  });

  await t.test('the totals outlast a replaced proxy', async (t) => {
    const before = await requests('2xx');
    await send(7); // No scrape reads these from the old proxy.
    client.close();
    await update('--force', 'weft-http');
    await send(5);
    t.equal((await requests('2xx')) - before, 12);
  });

  await t.test('a canary gets its share of one connection, and each 5xx counts', async (t) => {
    await update('--canary', '10%', '--env-add', 'STATUS=500', 'shop');
    const errorsOf = async (count: number) =>
      (await send(count)).filter(({ status }) => status === 500).length;
    const first = await eventually(
      'the canary answers',
      async () => (await errorsOf(20)) || undefined,
    );
    const { connections } = client;
    const share = await errorsOf(2_000);
    t.ok(share >= 140 && share <= 260, `the canary has answered ${share} of 2,000 requests`);
    t.equal(client.connections, connections);
    const all = first + share;
    const figures = `${all} of ${all} connections failed, ${all} with HTTP 5xx`;
    t.match(await statusShows(new RegExp(figures)), /old tasks: 0 of/);
    await update('--rollback', 'shop');
  });

  const traffic = () => Promise.all(clients.map((one) => send(20, SHOP, one)));
  await t.test('a healthy canary passes', async (t) => {
    await update(
      '--detach',
      '--canary',
      '30%',
      '--canary-time',
      '3s',
      '--env-add',
      'VERSION=3',
      'shop',
    );
    t.match(
      await statusShows(/^(update|rollback) completed/, traffic),
      /passed: .* 0 of [1-9]\d* connections failed \(/,
    );
  });

  await t.test(
    'a canary that answers with 500 is rolled back, also for sticky clients',
    async (t) => {
      const sources = Array.from({ length: 24 }, (_, at) => `172.30.0.${170 + at}`);
      const commands = sources.map((source) => `ip address add ${source}/32 dev eth0`);
      await lab.exec(outside, ['sh', '-c', commands.join(';')]);
      const sticky = sources.map(
        (source) => new SiteClient(outside, manager.host.address, { source }),
      );
      t.teardown(() => sticky.map((one) => one.close()));
      for (const method of ['maglev', 'client']) {
        await update('--balance', method, '--canary', '50%', '--canary-time', '10m', 'shop');
        await update('--detach', '--env-add', 'STATUS=500', 'shop');
        await statusShows(/^canary with/);
        const verdict = await statusShows(/^(update|rollback) completed/, () =>
          Promise.all(sticky.map((one) => one.get(SHOP))),
        );
        t.match(
          verdict,
          /canary failed: 0 tasks failed, .* with HTTP 5xx \(old tasks: 0 of/,
          method,
        );
      }
      await runningTasks(cluster, 'shop', 1);
      // The rollback completes before the nodes apply it. A task stops only after all have left it.
      await inForce(manager);
      t.has(await client.get(SHOP), { status: 200, version: '3' });
    },
  );

  client.close();
  await manager.weft('http', 'disable');
});
