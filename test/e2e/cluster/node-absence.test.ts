// Tests when a node loses its tasks: after an announced restart, with a silent agent, with a silent
// host, and with most nodes silent. The test clock of `node-liveness.test.ts` checks the times.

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

/** Grace of a silent agent. Longer than the 6 s after which a silent host loses its tasks. */
const SILENCE_GRACE_MS = 9_000;

/** Waits until `node ls` shows a worker's state, and checks `status` and the metrics. */
async function shows(
  t: Test,
  { lab, manager }: Cluster,
  { host }: LabAgent,
  state: 'Restarting' | 'Silent' | 'Held',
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

test('a node keeps its tasks until its host is silent or its grace ends', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 3, ['--restart-grace', '10m', '--silence-grace', '10m']);
  const { manager, agents } = cluster;
  const [, second, third] = agents as [LabAgent, LabAgent, LabAgent];
  logOnFailure(t, agents);
  await manager.weft(
    ...['service', 'create', '--name', 'web', '--runtime', 'process', '--replicas', '3'],
    ...['--restart-delay', '0s', 'sleep', 'infinity'],
  );
  const before = await runningTasks(cluster, 'web', 3);
  const keepsTasks = async (t: Test): Promise<void> => {
    await allReady(manager, 3);
    const pids = (await runningTasks(cluster, 'web', 3)).map(({ pid }) => pid);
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

  await t.test('a leader that reaches no worker replaces no task', async (t) => {
    lab.cut([manager.host]);
    await Promise.all([second, third].map((agent) => shows(t, cluster, agent, 'Held')));
    t.match((await manager.weft('status')).stdout, /Most nodes are silent/);
    lab.mend();
    await keepsTasks(t);
  });

  await t.test('a frozen agent keeps its tasks for the grace, and stops them later', async (t) => {
    // The grace counts from the node's last report, so make it confirm a change now.
    const heardMs = performance.now();
    await manager.weft('network', 'create', 'marker');
    process.kill(second.pid, 'SIGSTOP');
    await shows(t, cluster, second, 'Silent');
    await manager.weft('update', '--silence-grace', `${SILENCE_GRACE_MS}ms`);
    await manager.shows(/^host2 +down +heartbeat failure/m, 'status');
    t.ok(performance.now() - heardMs >= SILENCE_GRACE_MS, 'the node is not down earlier');
    // A node that returns before the leader's next pass keeps its task.
    await runningTasks(cluster, 'web', 3);
    process.kill(second.pid, 'SIGCONT');
    const old = before.find(({ agent }) => agent === second);
    await eventually('the returning node shuts its old task down', async () => {
      const task = (await manager.api.json('GET', `/tasks/${old?.id}`)) as {
        readonly Status: { readonly State: string };
      };
      return task.Status.State === 'shutdown' || undefined;
    });
  });

  await t.test('a host that shuts down after an announcement does not get the grace', async (t) => {
    await third.stop();
    lab.setLink(third.host, false);
    await manager.shows(/host3 +Down/, 'node', 'ls');
    const tasks = await runningTasks(cluster, 'web', 3);
    t.notOk(tasks.some(({ agent }) => agent === third));
  });
});
