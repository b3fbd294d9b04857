// Tests rolling updates under load. No request may fail at any entrance, with any update
// strategy, although the servers exit immediately on their stop signal.
import { type Test, test } from 'tap';
import { type Cluster, eventually, startCluster } from '../../support/lab/cluster.ts';
import { floatingAddresses } from '../../support/lab/floating-lab.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks, tasksOf, vipOf } from '../../support/lab/services.ts';
import { createVersionedService, Load, type LoadReport } from '../../support/traffic/load.ts';

const PORT = 8080;
const REPLICAS = 4;
const LOAD = { rate: 100, slowEveryMs: 500, slowMs: 3_000 };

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

const SERVER = new URL('../../support/traffic/version-server.mjs', import.meta.url).pathname;
/** Command of a server that listens 2 s after its start. */
const LATE_SERVER = ['sh', '-c', 'sleep 2; exec "$0" "$1" 80', process.execPath, SERVER];

/** Returns the services of the test of all entrances, with their URLs outside the network. */
function entrances({ cluster: { manager } }: Setup, floating: string) {
  const first = ['--update-order', 'start-first'];
  // The first check passes before the server listens.
  const health = [
    '--health-cmd',
    'true',
    '--health-start-period',
    '1m',
    '--health-start-interval',
    '500ms',
  ];
  return [
    { name: 'single', replicas: 1, flags: first },
    { name: 'checked', replicas: 3, flags: health },
    { name: 'dnsrr', replicas: 2, flags: [...first, '--endpoint-mode', 'dnsrr'] },
    {
      name: 'published',
      replicas: 1,
      flags: [...first, ...health, '--publish', '8081:80'],
      outside: `http://${manager.host.address}:8081`,
    },
    {
      name: 'floating',
      replicas: 3,
      flags: ['--address', floating, '--publish', '8082:80'],
      outside: `http://${floating}:8082`,
    },
  ];
}

/** Updates, moves and scales down services under requests to each of their entrances. */
async function checkEntrances(t: Test, setup: Setup): Promise<void> {
  const { cluster, client } = setup;
  const { lab, manager, agents } = cluster;
  const [floating] = floatingAddresses(manager.host, 200);
  const services = entrances(setup, floating);
  const create = ['service', 'create', '--runtime', 'process', '--network', 'app', '--name'];
  const converge = (...flags: string[]) =>
    Promise.all(services.map(({ name }) => manager.weft('service', 'update', ...flags, name)));
  await manager.weft('service', 'rm', 'web');
  for (const { host } of agents)
    await manager.weft('node', 'update', '--availability', 'active', host.name);
  await manager.weft('network', 'create', 'app');
  await manager.weft(...create, 'caller', '--constraint', 'node.role==manager', 'sleep', '1000');
  const [{ netns = '' } = {}] = await tasksOf(cluster, 'caller');
  await Promise.all(
    services.map(({ name, replicas, flags }) =>
      manager.weft(
        ...[...create, name, '--replicas', String(replicas), '--env', 'VERSION=v1', ...flags],
        ...['--proxy-delay', '0s'], // The wait for DNS answers alone must protect `tasks.NAME`.
        ...['--constraint', 'node.role==worker', '--update-monitor', '500ms', ...LATE_SERVER],
      ),
    ),
  );
  const { gateway: nameServer } = await vipOf(cluster, 'single', 'app');
  const options = { rate: 20, slowEveryMs: 330, slowMs: 1_000 };
  const loads: [string, Load][] = [];
  for (const { name, replicas, outside } of services) {
    for (const { address } of await runningTasks(cluster, name, replicas)) {
      const curl = () => lab.exec(netns, ['curl', '-fsS', '--max-time', '2', address]);
      await eventually(`${name} listens`, () => curl().catch(() => undefined));
    }
    const urls = [`http://${name}`, `http://tasks.${name}`];
    loads.push([urls.join(), await Load.start(lab, netns, urls, { ...options, nameServer })]);
    if (outside) loads.push([outside, await Load.start(lab, client, [outside], options)]);
  }
  await converge('--env-add', 'VERSION=v2');
  const [{ agent: victim = manager } = {}] = await tasksOf(cluster, 'single');
  await manager.weft('node', 'update', '--availability', 'drain', '--wait', victim.host.name);
  const unsettled = async () => {
    const tasks = (await manager.api.json('GET', '/tasks')) as readonly {
      DesiredState: string;
      Status: { State: string };
    }[];
    return tasks.filter(({ DesiredState, Status }) => DesiredState !== Status.State);
  };
  t.same(await unsettled(), [], 'the tasks have moved');
  await manager.weft('service', 'scale', 'checked=2', 'dnsrr=1', 'floating=2');
  t.same(await unsettled(), [], 'the surplus tasks have stopped');
  const reports = await Promise.all(loads.map(([, load]) => load.stop()));
  for (const [index, { errors, last, requests }] of reports.entries()) {
    t.same({ errors, last }, { errors: [], last: 'v2' }, `${requests} to ${loads[index]?.[0]}`);
  }
  if (!t.passing()) comment(t, cluster);
}

test('no client request fails during rolling updates', {
  skip: !canMakeLab() && 'needs root',
  timeout: 270_000,
}, async (t) => {
  // In the clients' session, a packet thread would share its CPU time with seven load generators.
  const lab = new Lab({ separatesAgents: true });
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

  t.test('an update, a node drain and a scale-down lose no request at any entrance', (t) =>
    checkEntrances(t, setup),
  );
});
