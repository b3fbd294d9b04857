// Tests when a node loses its tasks: after an announced restart, with a silent agent, with a silent
// host, and with most nodes silent. The test clock of `node-liveness.test.ts` checks the times.
import { type Test, test } from 'tap';
import type { Node, Task } from '../../../src/protocol/docker/docker-api.ts';
import { createService, type RunningTask, runningTasks, until, untilShown } from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import type { SimNode } from '../sim-node.ts';
import { IDLE } from '../sim-programs.ts';
import { withCluster } from '../simulate.ts';

/** Grace of a silent agent. Longer than the 6 s after which a silent host loses its tasks. */
const SILENCE_GRACE_MS = 20_000;
const FREEZE_MS = 60_000;

/** Waits until `node ls` shows a worker's state, and checks `status` and the metrics. */
async function shows(
  t: Test,
  bed: SimBed,
  { name }: SimNode,
  state: 'Restarting' | 'Silent' | 'Held',
): Promise<void> {
  const { manager } = bed;
  const reason = state.toLowerCase();
  await untilShown(bed, new RegExp(`${name} +${state}`), 'node', 'ls');
  t.match((await manager.agent.weft('status')).stdout, new RegExp(`^${name} +${reason} +\\w`, 'm'));
  t.match(
    await manager.metrics(),
    new RegExp(`node_absent\\{.*"${name}".*reason="${reason}"\\} 1`),
  );
  t.match(await bed.call('GET', `/nodes/${name}`), { Status: { State: 'ready', Absence: reason } });
}

async function keepsTasks(t: Test, bed: SimBed, before: readonly RunningTask[]): Promise<void> {
  await until(bed, 'all nodes are ready', async () =>
    (await bed.call<readonly Node[]>('GET', '/nodes')).every(
      ({ Status }) => Status.State === 'ready' && Status.Absence === undefined,
    ),
  );
  const living = (tasks: readonly RunningTask[]) =>
    tasks.flatMap(({ id, program }) => (program.process.isDead ? [] : id)).sort();
  const ids = before.map(({ id }) => id).sort();
  t.same(living(await runningTasks(bed, 'web', 3)), ids, 'no task was replaced');
}

/** Gives the script a cluster with long graces, and with a task on each of its three hosts. */
function withTasks(script: (bed: SimBed, tasks: RunningTask[]) => Promise<void>): Promise<void> {
  const run = async (bed: SimBed): Promise<void> => {
    await createService(bed, 'web', '--replicas', '3', '--restart-delay', '0s', IDLE);
    await script(bed, await runningTasks(bed, 'web', 3));
  };
  return withCluster(3, run, ['--restart-grace', '10m', '--silence-grace', '10m']);
}

test('an announced restart outlasts a restart of the only manager', (t) =>
  withTasks(async (bed, tasks) => {
    const [manager, worker] = [bed.manager, bed.node('host2')];
    await worker.stop('SIGTERM');
    await manager.stop('SIGTERM');
    t.equal(bed.logOf(manager).match(/node restarts its agent/g)?.length, 2, 'both announce it');
    await manager.start();
    await shows(t, bed, worker, 'Restarting');
    await worker.start();
    await keepsTasks(t, bed, tasks);
  }));

test('a leader that reaches no worker replaces no task', (t) =>
  withTasks(async (bed, tasks) => {
    const { manager, nodes } = bed;
    manager.setCut(true);
    for (const worker of nodes.slice(1)) await shows(t, bed, worker, 'Held');
    t.match((await manager.agent.weft('status')).stdout, /Most nodes are silent/);
    manager.setCut(false);
    await keepsTasks(t, bed, tasks);
  }));

test('a cut of almost 5 s costs no task, at any phase of gossip and heartbeats', (t) =>
  withTasks(async (bed, tasks) => {
    for (let round = 0; round < 60; round++) {
      const worker = bed.nodes[1 + (round % 2)]!;
      worker.setCut(true);
      await bed.world.sleep(4_900);
      worker.setCut(false);
      await bed.world.sleep(bed.world.between(10_000, 15_000));
    }
    t.match(bed.logOf(bed.manager), '"change":"failed"', 'gossip has given a host up');
    await keepsTasks(t, bed, tasks);
  }));

test('a frozen agent keeps its tasks for the grace, and stops them later', (t) =>
  withTasks(async (bed, tasks) => {
    const [{ weft }, worker] = [bed.manager.agent, bed.node('host2')];
    // The grace counts from the node's last report, so make it confirm a change now.
    const heardMs = bed.world.nowMs;
    await weft('network', 'create', 'marker');
    const thawed = worker.pause(FREEZE_MS);
    await shows(t, bed, worker, 'Silent');
    await weft('update', '--silence-grace', `${SILENCE_GRACE_MS}ms`);
    await untilShown(bed, /^host2 +down +heartbeat failure/m, 'status');
    t.ok(bed.world.nowMs - heardMs >= SILENCE_GRACE_MS, 'the node is not down earlier');
    await thawed;
    const old = tasks.find(({ node }) => node === worker)!;
    await until(bed, 'the returning node shuts its old task down', async () => {
      const { Status } = await bed.call<Task>('GET', `/tasks/${old.id}`);
      return Status.State === 'shutdown';
    });
  }));

test('a host that shuts down after an announcement does not get the grace', (t) =>
  withTasks(async (bed) => {
    const worker = bed.node('host3');
    await worker.stop('SIGTERM');
    worker.setCut(true);
    await untilShown(bed, /host3 +Down/, 'node', 'ls');
    await t.resolves(
      until(bed, 'its task has moved', async () =>
        (await runningTasks(bed, 'web', 3)).every(({ node }) => node !== worker),
      ),
    );
  }));
