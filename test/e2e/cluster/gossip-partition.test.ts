// Tests the endpoint tables of five hosts during a network partition and after the permanent loss
// of a host.
import { type Test, test } from 'tap';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { aliveMembers, runningTasks, statusOf } from '../../support/lab/services.ts';

const WAIT_MS = 120_000;
const CUT_MS = 60_000;
/** Number of tasks on each host before the partition. */
const REPLICAS = 2;

/** An endpoint, as `weft endpoints --format json` shows it. */
interface Shown {
  readonly node: string;
  readonly taskId: string;
  readonly state: string;
}

async function endpoints(agent: LabAgent): Promise<readonly Shown[]> {
  return (await agent.list('endpoints')) as unknown as readonly Shown[];
}

/** Returns the host names of the nodes whose endpoints an agent lists. */
async function nodesShown(agent: LabAgent): Promise<readonly string[]> {
  return [...new Set((await endpoints(agent)).map(({ node }) => node))].sort();
}

function namesOf(agents: readonly LabAgent[]): readonly string[] {
  return agents.map(({ host }) => host.name).sort();
}

async function allShow(agents: readonly LabAgent[], nodes: readonly LabAgent[]): Promise<void> {
  const expected = namesOf(nodes).join();
  const deadlineMs = performance.now() + WAIT_MS;
  for (const agent of agents) {
    await eventually(
      `${agent.host.name} shows only the endpoints of ${expected}`,
      async () => (await nodesShown(agent)).join() === expected || undefined,
      deadlineMs - performance.now(),
    );
  }
}

/** Returns the sorted IDs of the tasks that an agent runs. */
async function tasksOn(agent: LabAgent): Promise<readonly string[]> {
  const { tasks = [] } = await statusOf(agent);
  return tasks.flatMap(({ id, state }) => (state === 'running' ? [id] : [])).sort();
}

/**
 * Waits until all agents have the same digest and list exactly the endpoints of the running tasks.
 */
async function agree(t: Test, agents: readonly LabAgent[]): Promise<void> {
  const digests = await eventually(
    'all digests are equal, and the endpoints match the running tasks',
    async () => {
      const all = await Promise.all(agents.map((agent) => agent.list('endpoints', '--digest')));
      const [first, ...rest] = all.map((lines) => JSON.stringify(lines));
      if (rest.some((digest) => digest !== first)) return undefined;
      const ran = (await Promise.all(agents.map(tasksOn))).flat().sort();
      const shown = await Promise.all(
        agents.map(async (agent) => (await endpoints(agent)).map(({ taskId }) => taskId).sort()),
      );
      return shown.every((tasks) => tasks.join() === ran.join()) ? all[0] : undefined;
    },
    WAIT_MS,
  );
  t.match(
    digests.at(-1),
    { digest: /^[0-9a-f]{16}$/, endpoints: Number },
    'all nodes have the same digest',
  );
}

function serviceOn({ host }: LabAgent): string {
  return `on-${host.name}`;
}

async function startServices({ manager, agents }: Cluster): Promise<void> {
  await manager.weft('network', 'create', 'app');
  for (const agent of agents) {
    await manager.weft(
      ...['service', 'create', '-d', '--name', serviceOn(agent), '--network', 'app'],
      ...['--runtime', 'process', '--replicas', `${REPLICAS}`, '--restart-delay', '1s'],
      ...['--constraint', `node.hostname==${agent.host.name}`, 'sleep', 'infinity'],
    );
  }
}

/** Waits until no agent in `agents` lists an endpoint of the task. */
async function noneShow(agents: readonly LabAgent[], taskId: string): Promise<void> {
  await eventually(`task ${taskId} is not shown any more`, async () => {
    const shown = await Promise.all(agents.map(endpoints));
    return !shown.flat().some((endpoint) => endpoint.taskId === taskId) || undefined;
  });
}

test('the endpoint tables of five hosts converge after partitions and failures', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 5);
  const { manager, agents } = cluster;
  await startServices(cluster);
  for (const agent of agents) await runningTasks(cluster, serviceOn(agent), REPLICAS, WAIT_MS);
  await allShow(agents, agents);
  await agree(t, agents);
  const pids = agents.map(({ pid }) => pid);

  t.test('all nodes see a stopping task as draining before it exits', async (t) => {
    const [last] = agents.slice(-1);
    if (last === undefined) throw new Error('there is no last host');
    await manager.weft(
      ...['service', 'create', '-d', '--name', 'stubborn', '--network', 'app'],
      ...['--runtime', 'process', '--stop-grace-period', '1h'],
      ...['--constraint', `node.hostname==${last.host.name}`],
      ...['sh', '-c', 'trap "" TERM; exec sleep infinity'],
    );
    const [task] = await runningTasks(cluster, 'stubborn', 1, WAIT_MS);
    if (task === undefined) throw new Error('there is no task');
    await agree(t, agents);
    await manager.weft('service', 'scale', '-d', 'stubborn=0');
    await eventually('all nodes see the task as draining', async () => {
      const shown = await Promise.all(agents.map(endpoints));
      const isDraining = shown.every((those) =>
        those.some(({ taskId, state }) => taskId === task.id && state === 'draining'),
      );
      return isDraining || undefined;
    });
    t.ok(process.kill(task.pid, 0), 'the task still runs');
    process.kill(task.pid, 'SIGKILL');
    await noneShow(agents, task.id);
    await agree(t, agents);
  });

  t.test(
    'each side of a partition hides the other side’s endpoints, and both converge afterward',
    async (t) => {
      const near = agents.slice(0, 2);
      const far = agents.slice(2);
      const [, nearest] = near;
      const [farthest] = far;
      if (nearest === undefined || farthest === undefined) throw new Error('a side is empty');
      const [nearTask] = await runningTasks(cluster, serviceOn(nearest), REPLICAS, WAIT_MS);
      const [farTask] = await runningTasks(cluster, serviceOn(farthest), REPLICAS, WAIT_MS);
      if (nearTask === undefined || farTask === undefined)
        throw new Error('there is a task missing');
      lab.cut(far.map(({ host }) => host));
      const isOver = new Promise((resolve) => setTimeout(resolve, CUT_MS));
      await Promise.all([allShow(near, near), allShow(far, far)]);
      t.pass('each side shows only its own endpoints');
      // Kills a task on each side. Only the side with the manager can start a replacement.
      process.kill(nearTask.pid, 'SIGKILL');
      process.kill(farTask.pid, 'SIGKILL');
      await Promise.all([noneShow(near, nearTask.id), noneShow(far, farTask.id)]);
      await isOver;
      lab.mend();
      await allShow(agents, agents);
      await agree(t, agents);
      for (const { id } of [nearTask, farTask]) await noneShow(agents, id);
      t.same(
        agents.map(({ pid, isRunning }) => isRunning && pid),
        pids,
        'no agent was restarted',
      );
    },
  );

  t.test(
    'all other nodes mark a killed agent as dead and keep equal endpoint table digests',
    async (t) => {
      const [, , killed] = agents;
      if (killed === undefined) throw new Error('there is no third host');
      const others = agents.filter((agent) => agent !== killed);
      const ids = await Promise.all(others.map(async (agent) => (await statusOf(agent)).node.id));
      // Tasks that were replaced during the partition may have just exited. The host needs running
      // tasks before the test kills its agent.
      await runningTasks(cluster, serviceOn(killed), REPLICAS, WAIT_MS);
      await allShow(agents, agents);
      await killed.kill();
      await allShow(others, others);
      for (const agent of others) {
        const members = await agent.list('gossip', 'members');
        t.equal(members.find(({ Name }) => Name === killed.host.name)?.State, 'dead');
        await eventually(`${agent.host.name} sees the others alive`, async () => {
          return (await aliveMembers(agent)).join() === ids.toSorted().join() || undefined;
        });
      }
      await agree(t, others);
    },
  );
});
