// Tests rolling updates under load. No request may fail at any entrance, with any update
// strategy, although the servers exit immediately on their stop signal.
import { type Test, test } from 'tap';
import type { Service, Task } from '../../../src/protocol/docker/docker-api.ts';
import {
  createService,
  insideClient,
  outsideClient,
  publishedAt,
  runningTasks,
  until,
} from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER } from '../version-server.ts';

const PORT = 8080;
const REPLICAS = 4;
const LOAD = { rate: 100, slowEveryMs: 500, slowMs: 3_000 };

const START_FIRST = ['--update-order', 'start-first'];
/** Health check whose first run passes before the server listens. */
const EARLY_CHECK = '--health-cmd true --health-start-period 1m --health-start-interval 500ms';
const ENTRANCES = [
  { name: 'single', replicas: 1, flags: START_FIRST },
  { name: 'checked', replicas: 3, flags: EARLY_CHECK.split(' ') },
  { name: 'dnsrr', replicas: 2, flags: [...START_FIRST, '--endpoint-mode', 'dnsrr'] },
  {
    name: 'published',
    replicas: 1,
    flags: [...START_FIRST, ...EARLY_CHECK.split(' ')],
    port: 8081,
  },
  { name: 'spread', replicas: 3, flags: [], port: 8082 },
];

function update({ manager }: SimBed, version: string, ...flags: string[]) {
  return manager.agent.weft(
    'service',
    'update',
    '--env-add',
    `VERSION=${version}`,
    ...flags,
    'web',
  );
}

async function drainDuringUpdate(bed: SimBed): Promise<void> {
  const victim = (await runningTasks(bed, 'web', REPLICAS))[0]!.node;
  await update(bed, 'v5', '--update-parallelism', '1', '--detach');
  await bed.manager.agent.weft('node', 'update', '--availability', 'drain', victim.name);
  await until(bed, 'the update completes, and no task runs on the drained node', async () => {
    const { UpdateStatus } = await bed.call<Service>('GET', '/services/web');
    if (UpdateStatus?.State !== 'completed') return false;
    return (await runningTasks(bed, 'web', REPLICAS)).every(({ node }) => node !== victim);
  });
}

async function allSettled(t: Test, bed: SimBed, message: string): Promise<void> {
  const tasks = await bed.call<readonly Task[]>('GET', '/tasks');
  t.same(
    tasks.filter(({ DesiredState, Status }) => DesiredState !== Status.State),
    [],
    message,
  );
}

test('no request to a published port fails during rolling updates', (t) =>
  withCluster(3, async (bed) => {
    const client = outsideClient(bed);
    const underLoad = async (what: string, from: string, to: string, change: () => unknown) => {
      const startMs = bed.world.nowMs;
      const stop = client.startLoad(publishedAt(bed, PORT), LOAD);
      await change();
      await runningTasks(bed, 'web', REPLICAS);
      const seconds = (bed.world.nowMs - startMs) / 1_000;
      const { requests, errors, versions } = await stop();
      t.same(errors, [], `${what} loses none of ${requests} requests`);
      t.equal(versions.length, requests);
      t.ok(requests >= Math.floor(LOAD.rate * seconds), 'the client reached the configured rate');
      t.same([...new Set(versions)].sort(), [from, to].sort(), 'both versions responded');
      return versions;
    };
    await createService(
      bed,
      'web',
      ...['--env', 'VERSION=v1', '--replicas', `${REPLICAS}`, '--publish', `${PORT}:80`],
      ...['--stop-grace-period', '40s', '--update-monitor', '500ms', '--rollback-monitor', '500ms'],
      ...[VERSION_SERVER, '80@100'],
    );

    await underLoad('a stop-first update of one task at a time', 'v1', 'v2', () =>
      update(bed, 'v2', '--update-order', 'stop-first', '--update-parallelism', '1'),
    );
    await underLoad('a start-first update', 'v2', 'v3', () => update(bed, 'v3', ...START_FIRST));
    await underLoad('a stop-first update of two tasks at a time', 'v3', 'v4', () =>
      update(bed, 'v4', '--update-order', 'stop-first', '--update-parallelism', '2'),
    );
    await underLoad('a rollback', 'v4', 'v3', () =>
      bed.manager.agent.weft('service', 'rollback', 'web'),
    );
    const versions = await underLoad('a drain during an update', 'v3', 'v5', () =>
      drainDuringUpdate(bed),
    );
    t.equal(versions.at(-1), 'v5');
  }));

test('an update, a node drain and a scale-down lose no request at any entrance', (t) =>
  withCluster(3, async (bed) => {
    const { weft } = bed.manager.agent;
    await weft('network', 'create', 'app');
    const [inside, outside] = [await insideClient(bed, 'app'), outsideClient(bed)];
    await Promise.all(
      ENTRANCES.map(({ name, replicas, flags, port }) =>
        createService(
          bed,
          name,
          ...['--network', 'app', '--replicas', `${replicas}`, '--env', 'VERSION=v1', ...flags],
          ...(port === undefined ? [] : ['--publish', `${port}:80`]),
          ...['--proxy-delay', '0s'], // The wait for DNS answers alone must protect `tasks.NAME`.
          ...['--constraint', 'node.role==worker', '--update-monitor', '500ms'],
          ...[VERSION_SERVER, '80@2000'],
        ),
      ),
    );
    for (const { name, replicas } of ENTRANCES) {
      for (const { addresses } of await runningTasks(bed, name, replicas)) {
        const ask = () => inside.ask(`${addresses[0]}:80`);
        await until(bed, `${name} listens`, async () => (await ask()) === 'v1');
      }
    }
    const options = { rate: 20, slowEveryMs: 330, slowMs: 1_000 };
    const loads = new Map<string, ReturnType<typeof inside.startLoad>>();
    for (const { name, port } of ENTRANCES) {
      loads.set(name, inside.startLoad([`${name}:80`, `tasks.${name}:80`], options));
      const published = `${bed.manager.host.address}:${port}`;
      if (port !== undefined) loads.set(published, outside.startLoad([published], options));
    }

    await Promise.all(
      ENTRANCES.map(({ name }) => weft('service', 'update', '--env-add', 'VERSION=v2', name)),
    );
    const [single] = await runningTasks(bed, 'single', 1);
    await weft('node', 'update', '--availability', 'drain', '--wait', single!.node.name);
    await allSettled(t, bed, 'the tasks have moved');
    await weft('service', 'scale', 'checked=2', 'dnsrr=1', 'spread=2');
    await allSettled(t, bed, 'the surplus tasks have stopped');
    for (const [target, stop] of loads) {
      const { errors, versions, requests } = await stop();
      const last = versions.at(-1);
      t.same({ errors, last }, { errors: [], last: 'v2' }, `${requests} to ${target}`);
    }
  }));
