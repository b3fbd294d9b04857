// Autoscaling and rebalancing on two hosts, under requests that must all succeed.
import { type Test, test } from 'tap';
import { type Cluster, eventually } from '../../support/lab/cluster.ts';
import { canMakeLab } from '../../support/lab/lab.ts';
import { hasNftPort } from '../../support/lab/nft-ports.ts';
import { runningTasks, tasksOf, vipOf } from '../../support/lab/services.ts';
import { borrowCluster } from '../../support/lab/shared-cluster.ts';
import { ConcurrentLoad, DELAYING_SERVER } from '../../support/traffic/concurrent-load.ts';

const TIMEOUT_MS = 120_000;

/** Waits until the manager has logged a line that matches, which costs less than polling the API. */
async function logged({ manager }: Cluster, pattern: RegExp): Promise<void> {
  await eventually(String(pattern), async () => pattern.test(manager.log) || undefined, TIMEOUT_MS);
}

async function create({ manager }: Cluster, name: string, flags: string): Promise<void> {
  const all = `--name ${name} --runtime process --network back --detach ${flags}`.split(' ');
  await manager.weft('service', 'create', ...all, '--', ...DELAYING_SERVER);
}

async function scales(t: Test, cluster: Cluster): Promise<void> {
  const { lab, manager, agents } = cluster;
  const range = '--replicas 0..2 --target-connections 4 --scale-down-delay 5s --hold 2m';
  await create(cluster, 'web', `--publish 8080:80 ${range}`);
  const worker = agents[1] ?? manager;
  await eventually(
    'the worker publishes the port',
    async () => (await hasNftPort(lab, worker.host, 8080)) || undefined,
    TIMEOUT_MS,
  );
  t.same(await tasksOf(cluster, 'web'), [], 'starts without a task');
  // Each connection is much shorter than the interval between two measurements.
  const load = new ConcurrentLoad(lab, manager.host, [
    `http://${worker.host.address}:8080/?ms=400`,
  ]);
  await load.set(1);
  await logged(cluster, /"from":0,"replicas":1/);
  await load.set(8);
  await logged(cluster, /"from":1,"replicas":2/);
  await runningTasks(cluster, 'web', 2, TIMEOUT_MS);
  const { stdout } = await manager.weft('service', 'inspect', '--pretty', 'web');
  t.match(stdout, /Range:\s+0\.\.2\n.*target: 4 per task.*1 to 2 at .*: \d+ connections/s);
  await load.set(1);
  await logged(cluster, /"from":2,"replicas":1/);
  await load.set(0);
  await logged(cluster, /"from":1,"replicas":0/);
  await load.set(1); // The last task may still drain.
  const { answered, errors } = await load.set(0);
  t.same(errors, {}, `all ${answered} requests succeed`);
}

async function moves(t: Test, cluster: Cluster): Promise<void> {
  const { lab, manager } = cluster;
  const constraint = 'node.hostname==host1';
  await create(cluster, 'pair', `--replicas 2 --constraint ${constraint} --update-monitor 3s`);
  const before = await runningTasks(cluster, 'pair', 2, TIMEOUT_MS);
  for (const { netns } of before) {
    const listens = async () => (await lab.exec(netns, ['ss', '-Hltn'])).stdout || undefined;
    await eventually('the task listens', listens, TIMEOUT_MS);
  }
  const { vip } = await vipOf(cluster, 'pair', 'back');
  const load = new ConcurrentLoad(lab, manager.host, [`http://${vip}/?ms=1000`]);
  await load.set(4);
  await manager.weft(
    'service',
    'update',
    '-d',
    '--constraint-rm',
    constraint,
    '--rebalance',
    'pair',
  );
  await logged(cluster, /moved a task/);
  const after = await eventually(
    'the old task has stopped',
    async () => {
      const tasks = await tasksOf(cluster, 'pair');
      const old = before.find(({ id }) => tasks.every((task) => task.id !== id));
      if (old === undefined) return undefined;
      const { Status } = (await manager.api.json('GET', `/tasks/${old.id}`)) as {
        readonly Status: { readonly State: string };
      };
      return Status.State === 'shutdown' ? tasks : undefined;
    },
    TIMEOUT_MS,
  );
  t.same(after.map(({ agent }) => agent.host.name).sort(), ['host1', 'host2']);
  const { answered, errors } = await load.set(0);
  t.same(errors, {}, `all ${answered} requests succeed`);
}

test('scaling', { skip: !canMakeLab() && 'needs root', timeout: 600_000 }, async (t) => {
  const cluster = await borrowCluster(t);
  await cluster.manager.api.json('POST', '/networks/create', {
    body: { Name: 'back', Driver: 'overlay' },
  });
  t.jobs = 2;
  await Promise.all([
    t.test('a service starts on the first SYN, and follows its load', (t) => scales(t, cluster)),
    t.test('a task moves to the emptier node', (t) => moves(t, cluster)),
  ]);
});
