// Tests the stop of tasks whose clients use the tasks' own addresses, as a proxy with an outdated
// list does.
import { test } from 'tap';
import type { Task } from '../../../src/protocol/docker/docker-api.ts';
import {
  createService,
  insideClient,
  type RunningTask,
  runningTasks,
  until,
  untilLogged,
  untilShown,
} from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER, type VersionClient } from '../version-server.ts';

const DELAY_MS = 6_000;

interface Scene {
  readonly bed: SimBed;
  readonly proxy: VersionClient;
  /** Only task of the service `web`, which the proxy has asked at `target`. */
  readonly task: RunningTask;
  readonly target: string;
}

function withProxy(flags: readonly string[], script: (scene: Scene) => Promise<void>) {
  return withCluster(2, async (bed) => {
    await bed.manager.agent.weft('network', 'create', 'app');
    const proxy = await insideClient(bed, 'app');
    await createService(
      bed,
      'web',
      ...['--network', 'app', '--constraint', 'node.role==worker', '--update-order', 'start-first'],
      ...['--stop-grace-period', '1s', ...flags, VERSION_SERVER, '80@100'],
    );
    const task = (await runningTasks(bed, 'web', 1))[0]!;
    const target = `${task.addresses[0]}:80`;
    await until(bed, 'the task answers', async () => (await proxy.ask(target)) !== '');
    await script({ bed, proxy, task, target });
  });
}

function update({ manager }: SimBed, ...flags: string[]) {
  return manager.agent.weft('service', 'update', '--detach', '--force', ...flags, 'web');
}

test('one direct connection delays a stop, also across an agent restart', (t) =>
  withProxy([], async ({ bed, proxy, task: { id, node }, target }) => {
    const untilWaits = () => untilLogged(bed, node, new RegExp(`${id}.*waits for proxies`));
    await update(bed);
    await untilWaits();
    t.not((await runningTasks(bed, 'web', 1))[0]!.id, id, 'the API lists only the new task');
    await node.stop('SIGKILL');
    bed.log.length = 0;
    await node.start();
    await untilWaits();
    await t.resolves(proxy.ask(target), 'the old task still serves');
    await bed.manager.agent.weft('service', 'rm', 'web');
    await until(bed, 'the old task stops', async () => {
      const tasks = await bed.call<readonly Task[]>('GET', '/tasks');
      return tasks.find(({ ID }) => ID === id)?.Status.State !== 'running';
    });
  }));

test('requests on a kept connection prolong the delay up to its bound', (t) =>
  withProxy(['--proxy-delay', `${DELAY_MS}ms`], async ({ bed, proxy, task, target }) => {
    const { world } = bed;
    const updatedMs = world.nowMs;
    let servedMs = 0;
    const socket = await proxy.connect(target);
    socket.on('data', () => {
      servedMs = world.nowMs - updatedMs;
    });
    socket.on('error', () => {});
    const asking = setInterval(() => socket.write('0'), 200);
    await update(bed);
    await until(bed, 'the old task stops', async () => task.program.process.isDead);
    clearInterval(asking);
    t.ok(servedMs > 1.75 * DELAY_MS, `it served for ${Math.round(servedMs)} ms`);
  }));

test('a canary says that direct connections bypass its share', (t) =>
  withProxy([], async ({ bed, proxy, target }) => {
    const status = ['service', 'inspect', '--pretty', 'web'];
    await update(bed, '--canary', '5%');
    await untilShown(bed, /1 of 1 task running/, ...status);
    const note = /connections to the tasks' own addresses bypass the share/;
    await t.resolves(
      until(bed, 'the status has the note', async () => {
        await proxy.ask(target);
        return note.test((await bed.manager.agent.weft(...status)).stdout);
      }),
    );
  }));
