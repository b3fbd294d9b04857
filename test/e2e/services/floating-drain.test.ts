// Tests the stop of tasks behind a floating address. No request may fail, although the servers exit
// immediately on their stop signal. The simulated cluster tests the other entrances.
import { test } from 'tap';
import type { Task } from '../../../src/protocol/docker/docker-api.ts';
import { eventually } from '../../support/lab/cluster.ts';
import { floatingAddresses } from '../../support/lab/floating-lab.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { logOnFailure } from '../../support/lab/manager-hosts.ts';
import { runningTasks } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';
import { Load } from '../../support/traffic/load.ts';

const SERVER = new URL('../../support/traffic/version-server.mjs', import.meta.url).pathname;
/** Command of a server that listens 2 s after its start. */
const LATE_SERVER = ['sh', '-c', 'sleep 2; exec "$0" "$1" 80', process.execPath, SERVER];
const LOAD = { rate: 20, slowEveryMs: 330, slowMs: 1_000 };

test('an update, a node drain and a scale-down lose no request at a floating address', {
  skip: !canMakeLab() && 'needs root',
  timeout: 240_000,
}, async (t) => {
  const cluster = await borrowCluster(t, { hosts: 3 });
  const { lab, manager, agents, outside } = cluster;
  logOnFailure(t, agents);
  const [floating] = floatingAddresses(manager.host, 200);
  const unsettled = async () => {
    const tasks = (await manager.api.json('GET', '/tasks')) as readonly Task[];
    return tasks.filter(({ DesiredState, Status }) => DesiredState !== Status.State);
  };
  await manager.weft(
    ...['service', 'create', '--runtime', 'process', '--name', 'web', '--replicas', '3'],
    ...['--env', 'VERSION=v1', '--address', floating, '--publish', '8082:80'],
    ...['--constraint', 'node.role==worker', '--update-monitor', '500ms', ...LATE_SERVER],
  );
  for (const { netns } of await runningTasks(cluster, 'web', 3)) {
    const listens = async () => (await lab.exec(netns, ['ss', '-Hltn'])).stdout || undefined;
    await eventually('the task listens', listens);
  }
  const load = await Load.start(lab, outside, [`http://${floating}:8082`], LOAD);

  await manager.weft('service', 'update', '--env-add', 'VERSION=v2', 'web');
  const victim = (await runningTasks(cluster, 'web', 3))[0]!.agent.host.name;
  await manager.weft('node', 'update', '--availability', 'drain', '--wait', victim);
  t.same(await unsettled(), [], 'the tasks have moved');
  await manager.weft('service', 'scale', 'web=2');
  t.same(await unsettled(), [], 'the surplus task has stopped');
  const { errors, last, requests } = await load.stop();
  t.same({ errors, last }, { errors: [], last: 'v2' }, `all ${requests} requests are answered`);
  await manager.weft('node', 'update', '--availability', 'active', victim);
});
