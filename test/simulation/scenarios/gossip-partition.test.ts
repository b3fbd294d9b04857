// Tests the endpoint tables of five hosts during a partition, and after the loss of an agent.
import { type Test, test } from 'tap';
import { statusOf } from '../../support/lab/services.ts';
import { rowsOf, runningTasks, until } from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import type { SimNode } from '../sim-node.ts';
import { IDLE, STUBBORN } from '../sim-programs.ts';
import { withCluster } from '../simulate.ts';

const CUT_MS = 60_000;
/** Number of tasks on each host before the partition. */
const REPLICAS = 2;

const endpoints = (nodes: readonly SimNode[]) =>
  Promise.all(nodes.map((one) => rowsOf(one, 'endpoints')));

/** Waits until each of `nodes` lists endpoints of exactly those nodes. */
async function showEachOther(bed: SimBed, nodes: readonly SimNode[]): Promise<void> {
  const expected = nodes.map(({ name }) => name).join();
  await until(bed, `each node shows only the endpoints of ${expected}`, async () =>
    (await endpoints(nodes)).every(
      (rows) => [...new Set(rows.map(({ node }) => node))].sort().join() === expected,
    ),
  );
}

async function noneShow(bed: SimBed, nodes: readonly SimNode[], taskId: string): Promise<void> {
  await until(bed, `task ${taskId} is not shown any more`, async () =>
    (await endpoints(nodes)).flat().every((row) => row.taskId !== taskId),
  );
}

/** Waits until all nodes have the same digest, and list exactly the endpoints of the running tasks. */
async function agree(t: Test, bed: SimBed, nodes = bed.nodes): Promise<void> {
  let digests: Record<string, string>[][] = [];
  await until(bed, 'all digests are equal, and the endpoints match the running tasks', async () => {
    digests = await Promise.all(nodes.map((one) => rowsOf(one, 'endpoints', '--digest')));
    const statuses = await Promise.all(nodes.map(({ agent }) => statusOf(agent)));
    const tasks = statuses.flatMap(({ tasks = [] }) => tasks);
    const ran = tasks.flatMap(({ id, state }) => (state === 'running' ? id : [])).sort();
    const shown = (await endpoints(nodes)).map((rows) => rows.map(({ taskId }) => taskId).sort());
    const isEqual = new Set(digests.map((rows) => JSON.stringify(rows))).size === 1;
    return isEqual && shown.every((ids) => ids.join() === ran.join());
  });
  t.match(
    digests[0]!.at(-1),
    { digest: /^[0-9a-f]{16}$/, endpoints: Number },
    'all nodes have the same digest',
  );
}

function create(bed: SimBed, name: string, node: SimNode, ...rest: string[]) {
  return bed.manager.agent.weft(
    ...['service', 'create', '-d', '--name', name, '--network', 'app', '--runtime', 'process'],
    ...['--constraint', `node.hostname==${node.name}`, ...rest],
  );
}

const tasksOn = (bed: SimBed, node: SimNode) => runningTasks(bed, `on-${node.name}`, REPLICAS);

function withTasks(t: Test, script: (bed: SimBed) => Promise<void>): Promise<void> {
  return withCluster(5, async (bed) => {
    await bed.manager.agent.weft('network', 'create', 'app');
    for (const node of bed.nodes)
      await create(
        bed,
        `on-${node.name}`,
        node,
        '--replicas',
        `${REPLICAS}`,
        '--restart-delay',
        '1s',
        IDLE,
      );
    for (const node of bed.nodes) await tasksOn(bed, node);
    await showEachOther(bed, bed.nodes);
    await agree(t, bed);
    await script(bed);
  });
}

test('all nodes see a stopping task as draining before it exits', (t) =>
  withTasks(t, async (bed) => {
    await create(bed, 'stubborn', bed.nodes.at(-1)!, '--stop-grace-period', '1h', STUBBORN);
    const { id, program } = (await runningTasks(bed, 'stubborn', 1))[0]!;
    await agree(t, bed);
    await bed.manager.agent.weft('service', 'scale', '-d', 'stubborn=0');
    await until(bed, 'all nodes see the task as draining', async () =>
      (await endpoints(bed.nodes)).every((rows) =>
        rows.some(({ taskId, state }) => taskId === id && state === 'draining'),
      ),
    );
    t.notOk(program.process.isDead, 'the task still runs');
    program.process.kill();
    await noneShow(bed, bed.nodes, id);
    await agree(t, bed);
  }));

test('each side of a partition hides the endpoints of the other, and both converge afterwards', (t) =>
  withTasks(t, async (bed) => {
    const [near, far] = [bed.nodes.slice(0, 2), bed.nodes.slice(2)];
    const [nearTask, farTask] = [
      (await tasksOn(bed, near[1]!))[0]!,
      (await tasksOn(bed, far[0]!))[0]!,
    ];
    for (const node of far) node.setCut(true);
    const isOver = bed.world.sleep(CUT_MS);
    await Promise.all([showEachOther(bed, near), showEachOther(bed, far)]);
    // Only the side with the manager can start a replacement.
    for (const { program } of [nearTask, farTask]) program.process.kill();
    await Promise.all([noneShow(bed, near, nearTask.id), noneShow(bed, far, farTask.id)]);
    await isOver;
    for (const node of far) node.setCut(false);
    await showEachOther(bed, bed.nodes);
    await agree(t, bed);
    for (const { id } of [nearTask, farTask]) await noneShow(bed, bed.nodes, id);
  }));

test('all other nodes mark a killed agent as dead, and keep equal digests', (t) =>
  withTasks(t, async (bed) => {
    const killed = bed.nodes[2]!;
    const others = bed.nodes.filter((node) => node !== killed);
    await killed.stop('SIGKILL');
    await showEachOther(bed, others);
    for (const node of others) {
      const members = await rowsOf(node, 'gossip', 'members');
      const states = Object.fromEntries(members.map(({ Name, State }) => [Name, State]));
      t.strictSame(states, {
        ...Object.fromEntries(others.map(({ name }) => [name, 'alive'])),
        [killed.name]: 'dead',
      });
    }
    await agree(t, bed, others);
  }));
