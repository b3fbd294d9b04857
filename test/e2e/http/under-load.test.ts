// Changes sites, routes, the proxy and agents on three hosts, under a steady load.
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { type Test, test } from 'tap';
import type { TaskEjection } from '../../../src/protocol/messages/ejection.ts';
import {
  SITE_ROOT as ca,
  createCertificateSecret,
  siteCertificate,
} from '../../support/http/site-certificates.ts';
import { createSite, SITE_PORT, SiteClient } from '../../support/http/site-client.ts';
import { allReady, eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { floatingAddresses } from '../../support/lab/floating-lab.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { runningTasks, statusOf } from '../../support/lab/services.ts';
import { SteadyLoad } from './steady-load.ts';

const [plainHost, secureHost] = ['plain.test', 'secure.test'];
const [PLAIN, SECURE] = [`http://${plainHost}`, `https://${secureHost}`];
const TIMEOUT_MS = 90_000;
const route = (name: string): string => `${name}:${SITE_PORT}`;

/**
 * Raises the rate of a proxy and its secure route far above the threshold of reuse. The proxy answers these
 * pipelined requests with a redirect, so even a slow machine reaches that rate.
 */
async function inflateRate(t: Test, client: SiteClient): Promise<void> {
  const socket = (await client.connect(80)).resume();
  const requests = `GET / HTTP/1.1\r\nHost: ${secureHost}\r\n\r\n`.repeat(200);
  const timer = setInterval(() => socket.write(requests), 100);
  t.teardown(() => {
    clearInterval(timer);
    socket.destroy();
  });
}

/** Lists the frozen tasks that a node knows. An agent's restart can leave other ejections. */
async function frozenOn({ api }: LabAgent): Promise<string[]> {
  const { ejected = [] } = (await api.json('GET', '/weft/flows', { query: { limit: '1' } })) as {
    readonly ejected?: readonly { readonly taskId: string; readonly ejection: TaskEjection }[];
  };
  return ejected.flatMap(({ taskId, ejection }) => (ejection.Reason === 'frozen' ? taskId : []));
}

test('no change fails a request', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const outside = lab.addHost('outside');
  const cluster = await startCluster(lab, 3);
  const { manager, agents } = cluster;
  const update = (...flags: string[]) => manager.weft('service', 'update', ...flags);
  const enable = (...flags: string[]) => manager.weft('http', 'enable', ...flags);
  await createCertificateSecret(cluster, 'site', (await siteCertificate([secureHost])).pem);
  await manager.weft('network', 'create', 'back');
  await Promise.all([
    enable('--runtime', 'process', '--no-acme'),
    createSite(
      ...[manager, 'shop', '--network', 'back', '--replicas', '2', '--stop-grace-period', '60s'],
      ...['--http', `${route(plainHost)},${route(secureHost)}`],
    ),
    createSite(manager, 'blog', '--network', 'back'),
  ]);
  const addresses = agents.map(({ host }) => host.address);
  const clients = addresses.map((address) => new SiteClient(outside, address, { ca }));
  const [client = undefined as never] = clients;
  const everywhere = (url: string) => Promise.all(clients.map((one) => one.until(url)));
  await Promise.all([everywhere(PLAIN), everywhere(SECURE)]);
  const load = new SteadyLoad(outside, addresses, { plainHost, secureHost, ca });
  t.teardown(() => load.close());
  const step = (name: string, change: (t: Test) => Promise<unknown>) =>
    t.test(name, async (t) => {
      const before = load.sent;
      // An idle connection would keep an old proxy until the end of its grace period.
      await change(t).finally(() => clients.map((one) => one.close()));
      t.same(await load.check(), {}, `none of ${load.sent - before} requests fails`);
    });
  const isReused = async (url: string) =>
    (await client.get(url)).headers?.connection !== 'close' || undefined;
  const allRun = async (t: Test, version: string) => {
    for (const reply of await everywhere(PLAIN)) t.has(reply, { version });
  };

  await step('a rolling update of a site, whose busy route reuses connections', async (t) => {
    t.notOk(await isReused(SECURE), 'a quiet proxy has one connection per request');
    await inflateRate(t, client);
    await eventually('connections are reused', () => isReused(SECURE));
    await update('--env-add', 'VERSION=2', 'shop');
    await allRun(t, '2');
    t.notMatch(agents.map(({ log }) => log).join(), 'still has open connections');
    await eventually('they are reused again', () => isReused(SECURE));
  });

  await step('a new route of a busy proxy, and a removed route', async (t) => {
    await inflateRate(t, client);
    await eventually('the proxy is busy', () => isReused(SECURE));
    await update('--http-add', route('blog.test'), 'blog');
    for (const one of clients) t.has(await one.get('http://blog.test'), { status: 200 });
    for (let turn = 0; turn < 3; turn++)
      t.notOk(await isReused('http://blog.test'), 'each of a few requests has its own connection');
    const burst = () => Promise.all(Array.from({ length: 10 }, () => isReused('http://blog.test')));
    await eventually('more requests share them', async () => (await burst()).find(Boolean));
    const [blog] = await runningTasks(cluster, 'blog', 1);
    await eventually('they end, although the other service stays busy', async () => {
      const { stdout } = await lab.exec(blog!.netns, ['ss', '-Htn', 'state', 'established']);
      return stdout === '' || undefined;
    });
    await update('--http-rm', 'blog.test', 'blog');
    for (const one of clients) t.has(await one.get('http://blog.test'), { status: 404 });
  });

  await step('a rolling update of the proxy', async (t) => {
    const old = await runningTasks(cluster, 'weft-http', 3);
    const outlastSignal = async (one: SiteClient) => {
      const socket = await one.webSocket(`${SECURE}/ws`);
      const upload = one.open(`${PLAIN}/stream`, { method: 'POST' });
      upload.write('before ');
      const [response] = await once(upload, 'response');
      await one.get(PLAIN);
      return async () => {
        const stops = async () =>
          (await one.get(PLAIN)).responseHeaders.connection === 'close' || undefined;
        await eventually('the old proxy stops', stops, 2 * TIMEOUT_MS);
        upload.end('after');
        t.equal(await text(response), 'before after', 'a stopping proxy finishes a request');
        t.equal(await socket.echo('open'), 'open', 'and still carries a WebSocket');
        socket.close();
        one.close();
      };
    };
    const checks = await Promise.all(clients.map(outlastSignal));
    await Promise.all([update('--force', 'weft-http'), ...checks.map((check) => check())]);
    const now = await runningTasks(cluster, 'weft-http', 3);
    t.equal(new Set([...old, ...now].map(({ id }) => id)).size, 6, 'all proxies are new');
  });

  await step("a worker's restart", async () => {
    const tasks = await runningTasks(cluster, 'shop', 2);
    const { agent } = tasks.find((task) => task.agent !== manager)!;
    await agent.stop();
    await agent.start();
    await allReady(manager, agents.length);
  });

  await step("the only manager's restart, and a worker's without a manager", async (t) => {
    const [, worker = undefined as never] = agents;
    await manager.stop();
    await worker.stop();
    await worker.start();
    t.has(await clients[1]?.get(SECURE), { status: 200 }, 'the proxy keeps its certificate');
    await manager.start();
    await allReady(manager, agents.length);
  });

  await step('a frozen task is ejected, and its requests wait', async (t) => {
    const [frozen, healthy] = await runningTasks(cluster, 'shop', 2);
    process.kill(frozen!.pid, 'SIGSTOP');
    try {
      for (const agent of agents) {
        const knows = async () => (await frozenOn(agent)).includes(frozen!.id) || undefined;
        await eventually(`${agent.host.name} avoids the task`, knows);
      }
      const tasks = new Set();
      for (const one of clients)
        for (let turn = 0; turn < 8; turn++) tasks.add((await one.get(PLAIN)).task);
      t.same([...tasks], [healthy!.id]);
    } finally {
      process.kill(frozen!.pid, 'SIGCONT');
    }
  });

  await step('holding covers the stop-first update of a single task', async (t) => {
    await update('--replicas', '1', '--hold', '30s', '--update-order', 'stop-first', 'shop');
    await update('--env-add', 'VERSION=3', 'shop');
    await allRun(t, '3');
  });

  await step('a node without a proxy still serves', async (t) => {
    const bare = agents.at(-1)!;
    await enable('--constraint', `node.hostname!=${bare.host.name}`);
    const { tasks = [] } = await statusOf(bare);
    t.notOk(tasks.some((one) => one.name.startsWith('weft-http') && one.state === 'running'));
    const { headers } = await clients.at(-1)!.get(SECURE);
    t.has(headers, { 'x-forwarded-for': outside.address });
  });

  await step('--from restricts both ports, and "any" opens them', async (t) => {
    const [source] = floatingAddresses(outside, 201);
    lab.ip([`address add ${source}/32 dev eth0`], outside);
    const outcomes = async () => {
      const reach = (address: string, port: number) =>
        new SiteClient(outside, address, { source }).connect(port).then(
          (socket) => socket.destroy() && 'open',
          ({ code }) => code,
        );
      const all = addresses.flatMap((address) => [80, 443].map((port) => reach(address, port)));
      return [...new Set(await Promise.all(all))];
    };
    await enable('--from', `${outside.address}/32`);
    t.same(await outcomes(), ['ECONNREFUSED']);
    await enable('--from', 'any');
    t.same(await outcomes(), ['open']);
  });
  await load.close();

  await t.test('the proxy serves at a floating address', async (t) => {
    const [address] = floatingAddresses(outside, 200);
    await enable('--address', address);
    const floating = new SiteClient(outside, address, { ca });
    t.teardown(() => floating.close());
    for (const url of [PLAIN, SECURE])
      t.has((await floating.until(url)).headers, { 'x-forwarded-for': outside.address }, url);
  });
});
