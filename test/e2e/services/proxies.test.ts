// Tests which connections on a real host delay the stop of a task. The simulated cluster tests the
// delay in the userspace path, and the suite `tools` runs the real Traefik.
import { test } from 'tap';
import type { Task } from '../../../src/protocol/docker/docker-api.ts';
import { type Cluster, eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { type PlacedTask, runningTasks, statusOf, vipOf } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';

const SERVER = new URL('../../support/traffic/version-server.mjs', import.meta.url).pathname;
const DELAY_MS = 6_000;
/** Client that asks on one connection until that ends. Prints the time of the last answer. */
const KEEPING_CLIENT = `
  const socket = require('node:net').connect(80, process.argv[1]);
  let lastMs;
  socket.on('data', () => (lastMs = Date.now())).on('error', () => {});
  socket.on('close', () => process.stdout.write(String(lastMs), process.exit));
  setInterval(() => socket.write('GET / HTTP/1.1\\r\\nHost: task\\r\\n\\r\\n'), 200);`;

/** Creates a service of one task on the worker, which exits at once on its stop signal. */
async function createServer(cluster: Cluster, name: string, ...flags: string[]) {
  await cluster.manager.weft(
    ...['service', 'create', '--detach', '--runtime', 'process', '--name', name, ...flags],
    ...['--constraint', 'node.role==worker', '--update-order', 'start-first'],
    ...['--stop-grace-period', '1s', process.execPath, SERVER, '80'],
  );
  const [task] = await runningTasks(cluster, name, 1);
  return task as PlacedTask;
}

test('a stopping task serves the clients of its own address', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const cluster = await borrowCluster(t);
  const { lab, manager } = cluster;
  await manager.weft('network', 'create', 'fast');
  await manager.weft(
    ...['service', 'create', '--detach', '--runtime', 'process', '--name', 'proxy'],
    ...['--network', 'fast', '--constraint', 'node.role==manager'],
    ...['sleep', '1000'],
  );
  const [{ netns } = { netns: '' }] = await runningTasks(cluster, 'proxy', 1);
  const get = (address: string) => lab.exec(netns, ['curl', '-fsS', '--max-time', '5', address]);
  const reach = (address: string) =>
    eventually(`${address} answers`, () => get(address).catch(() => undefined));
  const update = (name: string) => manager.weft('service', 'update', '--detach', '--force', name);
  const hasStopped = async ({ id }: PlacedTask): Promise<boolean> => {
    const tasks = (await manager.api.json('GET', '/tasks')) as readonly Task[];
    return tasks.find(({ ID }) => ID === id)?.Status.State !== 'running';
  };
  const untilStopped = (task: PlacedTask) =>
    eventually('the old task stops', async () => (await hasStopped(task)) || undefined, 60_000);

  t.jobs = 2;
  t.test('a VIP, a published port and a health check cause no wait', async (t) => {
    const checked = ['--health-cmd', 'curl -f localhost', '--health-interval', '1s'];
    const flags = ['--network', 'fast', '--publish', '8080:80', ...checked];
    const task = await createServer(cluster, 'balanced', ...flags);
    await reach((await vipOf(cluster, 'balanced', 'fast')).vip);
    await lab.exec(manager.host, ['curl', '-fsS', `http://${manager.host.address}:8080`]);
    await update('balanced');
    await untilStopped(task);
    t.notMatch(task.agent.log, new RegExp(`${task.id}.*waits for proxies`));
  });

  t.test('requests on the fast path prolong the delay up to its bound', async (t) => {
    const fastBytes = async () =>
      (await statusOf(manager)).dataPlane?.packets['fast-path-bytes'] ?? 0;
    const before = await fastBytes();
    const flags = ['--network', 'fast', '--proxy-delay', `${DELAY_MS}ms`];
    const { address } = await createServer(cluster, 'kept', ...flags);
    await reach(address);
    const client = lab.exec(netns, [process.execPath, '-e', KEEPING_CLIENT, address], 90_000);
    const updatedMs = Date.now();
    await update('kept');
    const servedMs = Number((await client).stdout) - updatedMs;
    t.ok(servedMs > 1.75 * DELAY_MS, `it served for ${servedMs} ms`);
    t.ok((await fastBytes()) > before, 'the fast path works');
  });
});
