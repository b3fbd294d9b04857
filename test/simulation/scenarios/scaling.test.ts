// Tests autoscaling and rebalancing on two hosts, under requests that must all succeed.
import { test } from 'tap';
import type { Task } from '../../../src/protocol/docker/docker-api.ts';
import { vipOf } from '../../support/lab/services.ts';
import {
  createService,
  insideClient,
  outsideClient,
  runningTasks,
  until,
  untilLogged,
} from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER } from '../version-server.ts';

function create(bed: SimBed, name: string, flags: string) {
  const all = `--network back --detach ${flags}`.split(' ');
  return createService(bed, name, ...all, VERSION_SERVER, '80@100');
}

test('a service starts on the first SYN, and follows its load', (t) =>
  withCluster(2, async (bed) => {
    const [manager, worker, client] = [bed.manager, bed.node('host2'), outsideClient(bed)];
    const range = '--replicas 0..2 --target-connections 4 --scale-down-delay 5s --hold 2m';
    await manager.agent.weft('network', 'create', 'back');
    await create(bed, 'web', `--publish 8080:80 ${range}`);
    await until(bed, 'the worker has the port', async () => worker.kernel.published.length > 0);
    t.same(await bed.call('GET', '/tasks'), [], 'it starts without a task');
    // Each connection is much shorter than the interval between two measurements.
    const keepAsking = (count: number) =>
      client.keepAsking(`${worker.host.address}:8080`, 400, count);
    const scales = (from: number, to: number) =>
      untilLogged(bed, manager, new RegExp(`"from":${from},"replicas":${to}`));

    const stopOne = keepAsking(1);
    await scales(0, 1);
    const stopSeven = keepAsking(7);
    await scales(1, 2);
    await runningTasks(bed, 'web', 2);
    const { stdout } = await manager.agent.weft('service', 'inspect', '--pretty', 'web');
    t.match(stdout, /Range:\s+0\.\.2\n.*target: 4 per task.*1 to 2 at .*: \d+ connections/s);
    const reports = [await stopSeven()];
    await scales(2, 1);
    reports.push(await stopOne());
    await scales(1, 0);
    reports.push(await keepAsking(1)()); // The last task may still drain.
    for (const { errors, versions } of reports)
      t.same(errors, [], `all ${versions.length} requests succeed`);
  }));

test('a task moves to the emptier node', (t) =>
  withCluster(2, async (bed) => {
    const { manager } = bed;
    const constraint = 'node.hostname==host1';
    await manager.agent.weft('network', 'create', 'back');
    await create(bed, 'pair', `--replicas 2 --constraint ${constraint} --update-monitor 3s`);
    const before = await runningTasks(bed, 'pair', 2);
    const client = await insideClient(bed, 'back');
    const { vip } = await vipOf({ manager: manager.agent }, 'pair', 'back');
    const stop = client.keepAsking(`${vip}:80`, 1_000, 4);
    const change = ['--detach', '--constraint-rm', constraint, '--rebalance'];
    await manager.agent.weft('service', 'update', ...change, 'pair');
    await untilLogged(bed, manager, /moved a task/);
    await until(bed, 'an old task has stopped', async () =>
      (await bed.call<readonly Task[]>('GET', '/tasks')).some(
        ({ ID, Status }) => Status.State === 'shutdown' && before.some(({ id }) => id === ID),
      ),
    );
    const after = await runningTasks(bed, 'pair', 2);
    t.same(after.map(({ node }) => node.name).sort(), ['host1', 'host2']);
    const { errors, versions } = await stop();
    t.same(errors, [], `all ${versions.length} requests succeed`);
  }));
