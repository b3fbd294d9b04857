// Tests rolling updates of a published service under load. No request may fail with any update
// strategy, although the servers exit immediately on their stop signal.
import { type Test, test } from 'tap';
import { type Cluster, eventually, startCluster } from '../support/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../support/lab.ts';
import { createVersionedService, Load, type LoadReport } from '../support/load.ts';
import { runningTasks, tasksOf } from '../support/services.ts';

const PORT = 8080;
const REPLICAS = 4;
const LOAD = { rate: 200, slowEveryMs: 500, slowMs: 3_000 };

interface Setup {
  readonly cluster: Cluster;
  readonly client: LabHost;
  readonly urls: readonly string[];
}

/** Runs `change` while a client sends requests, and returns the client's report. */
async function underLoad(
  { cluster, client, urls }: Setup,
  change: () => Promise<unknown>,
): Promise<LoadReport> {
  const load = await Load.start(cluster.lab, client, urls, LOAD);
  try {
    await change();
    await runningTasks(cluster, 'web', REPLICAS, 60_000);
  } catch (error) {
    await load.stop();
    throw error;
  }
  return await load.stop();
}

function succeeds(
  t: Test,
  { cluster }: Setup,
  report: LoadReport,
  { from, to }: { readonly from: string; readonly to: string },
): void {
  const { requests, failed, p50Ms, p99Ms, seconds, versions, errors } = report;
  t.equal(failed, 0, `all of ${requests} requests are answered`);
  t.same(errors, []);
  t.ok(requests >= Math.floor(LOAD.rate * seconds), 'the client reached the configured rate');
  t.same(Object.keys(versions).sort(), [...new Set([from, to])].sort(), 'both versions responded');
  const total = Object.values(versions).reduce((sum, count) => sum + count, 0);
  t.equal(total, requests, 'every response is counted for a version');
  const times = `p50 ${p50Ms.toFixed(1)} ms, p99 ${p99Ms.toFixed(1)} ms`;
  t.comment(`${requests} requests in ${seconds.toFixed(1)} s, ${times}`);
  if (failed > 0) comment(t, cluster);
}

/** Pattern of log lines about tasks that were stopped before they were drained. */
const UNDRAINED = /nodes did not confirm|stopping a task that still has open connections/;

function comment(t: Test, { agents }: Cluster): void {
  for (const { log, host } of agents) {
    for (const line of log.split('\n'))
      if (UNDRAINED.test(line)) t.comment(`${host.name}: ${line}`);
  }
}

/**
 * Updates the service to a version. Waits for the update to finish unless `flags` include
 * `--detach`.
 */
async function update({ cluster }: Setup, version: string, ...flags: string[]): Promise<void> {
  const how = ['--env-add', `VERSION=${version}`, ...flags];
  await cluster.manager.weft('service', 'update', ...how, 'web');
}

test('no client request fails during rolling updates', {
  skip: !canMakeLab() && 'needs root',
  timeout: 270_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = lab.addHost('client');
  const cluster = await startCluster(lab, 3);
  const options = { port: PORT, replicas: REPLICAS };
  const urls = await createVersionedService(cluster, client, options);
  const setup = { cluster, client, urls };
  const { manager } = cluster;

  t.test('a stop-first update of one task at a time loses no client request', async (t) => {
    const flags = ['--update-order', 'stop-first', '--update-parallelism', '1'];
    succeeds(t, setup, await underLoad(setup, () => update(setup, 'v2', ...flags)), {
      from: 'v1',
      to: 'v2',
    });
  });

  t.test('a start-first update loses no client request', async (t) => {
    const flags = ['--update-order', 'start-first'];
    succeeds(t, setup, await underLoad(setup, () => update(setup, 'v3', ...flags)), {
      from: 'v2',
      to: 'v3',
    });
  });

  t.test('a stop-first update of two tasks at a time loses no client request', async (t) => {
    const flags = ['--update-order', 'stop-first', '--update-parallelism', '2'];
    succeeds(t, setup, await underLoad(setup, () => update(setup, 'v4', ...flags)), {
      from: 'v3',
      to: 'v4',
    });
  });

  t.test('a rollback loses no client request', async (t) => {
    const back = () => manager.weft('service', 'rollback', 'web');
    succeeds(t, setup, await underLoad(setup, back), { from: 'v4', to: 'v3' });
  });

  t.test('draining a node during an update loses no client request', async (t) => {
    const [victim] = (await tasksOf(cluster, 'web')).map(({ agent }) => agent.host.name);
    const report = await underLoad(setup, async () => {
      await update(setup, 'v5', '--update-parallelism', '1', '--detach');
      await manager.weft('node', 'update', '--availability', 'drain', String(victim));
      await eventually(
        'the update completes, and no task runs on the drained node',
        async () => {
          const tasks = await tasksOf(cluster, 'web');
          const running = tasks.filter(({ state, agent }) => {
            return state === 'running' && agent.host.name !== victim;
          });
          const { stdout } = await manager.weft('service', 'inspect', 'web');
          const [service] = JSON.parse(stdout) as { UpdateStatus?: { State?: string } }[];
          const isDone = service?.UpdateStatus?.State === 'completed';
          return (isDone && running.length === REPLICAS && tasks.length === REPLICAS) || undefined;
        },
        60_000,
      );
    });
    succeeds(t, setup, report, { from: 'v3', to: 'v5' });
    t.equal(report.last, 'v5');
  });
});
