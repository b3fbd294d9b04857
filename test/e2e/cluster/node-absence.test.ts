// Tests that a stopping agent announces its restart, and that the kernel of a frozen agent answers
// the leader. `test/simulation/scenarios/node-absence.test.ts` tests when a node loses its tasks.

import { type Test, test } from 'tap';
import {
  allReady,
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { logOnFailure } from '../../support/lab/manager-hosts.ts';
import { runningTasks } from '../../support/lab/services.ts';

/** Waits until `node ls` shows a worker's state, and checks `status` and the metrics. */
async function shows(
  t: Test,
  { lab, manager }: Cluster,
  { host }: LabAgent,
  state: 'Restarting' | 'Silent',
): Promise<void> {
  await manager.shows(new RegExp(`${host.name} +${state}`), 'node', 'ls');
  const [status, metrics, node] = await Promise.all([
    manager.weft('status'),
    lab.exec(manager.host, ['curl', '-s', 'http://127.0.0.1:9477/metrics']),
    manager.api.json('GET', `/nodes/${host.name}`),
  ]);
  const name = state.toLowerCase();
  t.match(status.stdout, new RegExp(`^${host.name} +${name} +\\w`, 'm'));
  t.match(metrics.stdout, new RegExp(`node_absent\\{.*"${host.name}".*reason="${name}"\\} 1`));
  t.match(node, { Status: { State: 'ready', Absence: name } });
}

test('a node keeps its tasks while its agent restarts or is frozen', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 2, ['--restart-grace', '10m', '--silence-grace', '10m']);
  const { manager, agents } = cluster;
  const second = agents[1]!;
  logOnFailure(t, agents);
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--replicas', '2'],
    ...['--restart-delay', '0s', 'sleep', 'infinity'],
  );
  const before = await runningTasks(cluster, 'web', 2);
  const keepsTasks = async (t: Test): Promise<void> => {
    await allReady(manager, 2);
    const pids = (await runningTasks(cluster, 'web', 2)).map(({ pid }) => pid);
    t.same(
      pids,
      before.map(({ pid }) => pid),
      'no task was replaced',
    );
  };

  await t.test('an announced restart outlasts a restart of the only manager', async (t) => {
    await second.stop();
    await manager.stop();
    // The last lines of a log can arrive after the exit.
    const announcements = () => manager.log.match(/node restarts its agent/g)?.length;
    await eventually('both have announced it', async () => announcements() === 2 || undefined);
    await manager.start();
    await shows(t, cluster, second, 'Restarting');
    await second.start();
    await keepsTasks(t);
  });

  await t.test('a frozen agent counts as silent, and its host as alive', async (t) => {
    process.kill(second.pid, 'SIGSTOP');
    await shows(t, cluster, second, 'Silent');
    process.kill(second.pid, 'SIGCONT');
    await keepsTasks(t);
  });
});
