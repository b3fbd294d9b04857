// Updates of a published service under load: not one request fails, whatever way its tasks are replaced,
// though its programs end at once at their stop signal.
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

/** Does `change` under load. */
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
  t.ok(requests >= Math.floor(LOAD.rate * seconds), 'at the rate that was asked for');
  t.same(Object.keys(versions).sort(), [...new Set([from, to])].sort(), 'by both versions');
  const total = Object.values(versions).reduce((sum, count) => sum + count, 0);
  t.equal(total, requests, 'each of them is counted');
  const times = `p50 ${p50Ms.toFixed(1)} ms, p99 ${p99Ms.toFixed(1)} ms`;
  t.comment(`${requests} requests in ${seconds.toFixed(1)} s, ${times}`);
  if (failed > 0) comment(t, cluster);
}

/** What agents log of tasks that did not leave as they should. */
const HASTE = /nodes did not confirm|stopped in use/;

function comment(t: Test, { agents }: Cluster): void {
  for (const { log, host } of agents) {
    for (const line of log.split('\n')) if (HASTE.test(line)) t.comment(`${host.name}: ${line}`);
  }
}

/** Updates to a version, and waits until that is done. */
async function update({ cluster }: Setup, version: string, ...flags: string[]): Promise<void> {
  const how = ['--env-add', `VERSION=${version}`, ...flags];
  await cluster.manager.weft('service', 'update', ...how, 'web');
}

test('updates under load', { skip: !canMakeLab() && 'needs root', timeout: 270_000 }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = lab.addHost('client');
  const cluster = await startCluster(lab, 3);
  const options = { port: PORT, replicas: REPLICAS };
  const urls = await createVersionedService(cluster, client, options);
  const setup = { cluster, client, urls };
  const { manager } = cluster;

  t.test('one task after the other, stop first', async (t) => {
    const flags = ['--update-order', 'stop-first', '--update-parallelism', '1'];
    succeeds(t, setup, await underLoad(setup, () => update(setup, 'v2', ...flags)), {
      from: 'v1',
      to: 'v2',
    });
  });

  t.test('start first', async (t) => {
    const flags = ['--update-order', 'start-first'];
    succeeds(t, setup, await underLoad(setup, () => update(setup, 'v3', ...flags)), {
      from: 'v2',
      to: 'v3',
    });
  });

  t.test('two at a time, stop first', async (t) => {
    const flags = ['--update-order', 'stop-first', '--update-parallelism', '2'];
    succeeds(t, setup, await underLoad(setup, () => update(setup, 'v4', ...flags)), {
      from: 'v3',
      to: 'v4',
    });
  });

  t.test('rolled back', async (t) => {
    const back = () => manager.weft('service', 'rollback', 'web');
    succeeds(t, setup, await underLoad(setup, back), { from: 'v4', to: 'v3' });
  });

  t.test('a node is drained in the middle', async (t) => {
    const [victim] = (await tasksOf(cluster, 'web')).map(({ agent }) => agent.host.name);
    const report = await underLoad(setup, async () => {
      await update(setup, 'v5', '--update-parallelism', '1', '--detach');
      await manager.weft('node', 'update', '--availability', 'drain', String(victim));
      await eventually(
        'all is updated, elsewhere',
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
