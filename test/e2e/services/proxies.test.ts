// Tests the stop of tasks whose clients use the tasks' own addresses, as a proxy with an outdated
// list does. The suite `tools` runs the real Traefik.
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
  await manager.weft('network', 'create', '--opt', 'fast-path=off', 'userspace');
  await manager.weft(
    ...['service', 'create', '--detach', '--runtime', 'process', '--name', 'proxy'],
    ...['--network', 'fast', '--network', 'userspace', '--constraint', 'node.role==manager'],
    ...['sleep', '1000'],
  );
  const [{ netns } = { netns: '' }] = await runningTasks(cluster, 'proxy', 1);
  const get = (address: string) => lab.exec(netns, ['curl', '-fsS', '--max-time', '5', address]);
  const reach = (address: string) =>
    eventually(`${address} answers`, () => get(address).catch(() => undefined));
  const update = (name: string, ...flags: string[]) =>
    manager.weft('service', 'update', '--detach', '--force', ...flags, name);
  const hasStopped = async ({ id }: PlacedTask): Promise<boolean> => {
    const tasks = (await manager.api.json('GET', '/tasks')) as readonly Task[];
    return tasks.find(({ ID }) => ID === id)?.Status.State !== 'running';
  };
  const untilStopped = (task: PlacedTask) =>
    eventually('the old task stops', async () => (await hasStopped(task)) || undefined, 60_000);
  /** Checks the log since the agent's last start. */
  const waits = ({ agent, id }: PlacedTask): boolean =>
    new RegExp(`${id}.*waits for proxies`).test(agent.log);
  const untilWaits = (task: PlacedTask) =>
    eventually('the old task waits', async () => waits(task) || undefined);

  await t.test('one direct connection delays a stop, also across an agent restart', async (t) => {
    const checked = ['--health-cmd', 'curl -f localhost', '--health-interval', '1s'];
    const [rare, balanced] = await Promise.all([
      createServer(cluster, 'rare', '--network', 'fast'),
      createServer(cluster, 'balanced', '--network', 'fast', '--publish', '8080:80', ...checked),
    ]);
    await reach(rare.address);
    await reach((await vipOf(cluster, 'balanced', 'fast')).vip);
    await lab.exec(manager.host, ['curl', '-fsS', `http://${manager.host.address}:8080`]);
    await Promise.all([update('rare'), update('balanced')]);
    await untilWaits(rare);
    const [listed] = await runningTasks(cluster, 'rare', 1);
    t.not(listed?.id, rare.id, 'the API lists only the new task');
    await untilStopped(balanced);
    t.notOk(waits(balanced), 'a VIP, a published port and a health check cause no wait');
    await rare.agent.kill();
    await rare.agent.start();
    await untilWaits(rare);
    await t.resolves(get(rare.address), 'the old task still serves');
    await manager.weft('service', 'rm', 'rare', 'balanced');
    await untilStopped(rare);
  });

  await t.test('requests on a kept connection prolong the delay up to its bound', async (t) => {
    const check = async (network: string): Promise<void> => {
      const delay = ['--proxy-delay', `${DELAY_MS}ms`];
      const task = await createServer(cluster, `on-${network}`, '--network', network, ...delay);
      await reach(task.address);
      const client = lab.exec(
        netns,
        [process.execPath, '-e', KEEPING_CLIENT, task.address],
        90_000,
      );
      const updatedMs = Date.now();
      await update(`on-${network}`);
      const servedMs = Number((await client).stdout) - updatedMs;
      t.ok(servedMs > 1.75 * DELAY_MS, `the ${network} path: served for ${servedMs} ms`);
    };
    const fastBytes = async () =>
      (await statusOf(manager)).dataPlane?.packets['fast-path-bytes'] ?? 0;
    const before = await fastBytes();
    await Promise.all(['fast', 'userspace'].map(check));
    t.ok((await fastBytes()) > before, 'the fast path works');
  });

  await t.test('a canary says that direct connections bypass its share', async (t) => {
    const status = ['service', 'inspect', '--pretty', 'on-fast'];
    const [old] = await runningTasks(cluster, 'on-fast', 1);
    await update('on-fast', '--canary', '5%');
    await manager.shows(/1 of 1 task running/, ...status);
    const note = /connections to the tasks' own addresses bypass the share/;
    await t.resolves(
      eventually('the status has the note', async () => {
        await get(old?.address ?? '');
        return note.test((await manager.weft(...status)).stdout) || undefined;
      }),
    );
  });
});
