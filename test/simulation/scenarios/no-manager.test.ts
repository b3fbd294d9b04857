// Tests that services, DNS and published ports keep working without a manager, even if another host
// fails meanwhile.
import { test } from 'tap';
import { SERVER_PORT } from '../../faults/workload.ts';
import { isAnswered, rowsOf, runningTasks, until } from '../scripts.ts';
import type { SimNode } from '../sim-node.ts';
import { IDLE } from '../sim-programs.ts';
import { withCluster } from '../simulate.ts';

const SECONDS = 600;
const PUBLISHED = 8080;

test('services, DNS and published ports keep working without a manager', (t) =>
  withCluster(4, async (bed) => {
    const { manager, programs, world } = bed;
    const [first, second, lost] = bed.nodes.slice(1) as [SimNode, SimNode, SimNode];
    await manager.agent.weft('network', 'create', 'app');
    const create = ['service', 'create', '--runtime', 'process', '--network', 'app'];
    const web = [
      '--name',
      'web',
      '-p',
      `${PUBLISHED}:${SERVER_PORT}`,
      ...programs.server,
      '128',
      '0',
    ];
    await manager.agent.weft(
      ...create,
      '--mode=global',
      '--constraint',
      'node.role==worker',
      ...web,
    );
    await manager.agent.weft(
      ...create,
      '--constraint',
      `node.hostname==${first.name}`,
      '--name',
      'asker',
      IDLE,
    );
    const tasks = await runningTasks(bed, 'web', 3);
    const [caller] = await runningTasks(bed, 'asker', 1);
    const [inside, outside] = [
      caller!.socketsOf(world.driver),
      programs.outsideSockets(world.driver),
    ];
    const known = async () => (await inside.resolve('tasks.web', 4)).toSorted();
    const addressesOn = (...nodes: SimNode[]) =>
      tasks.flatMap(({ node, addresses }) => (nodes.includes(node) ? addresses : [])).sort();
    /** Asks from outside at the published port, and from a task at the service's name. */
    const allAnswer = async (seconds: number, nodes: readonly SimNode[]): Promise<void> => {
      const answers: boolean[] = [];
      for (
        const endMs = world.nowMs + seconds * 1_000;
        world.nowMs < endMs;
        await world.sleep(500)
      ) {
        for (const { host } of nodes)
          answers.push(await isAnswered(outside, host.address, PUBLISHED));
        answers.push(await isAnswered(inside, 'web', SERVER_PORT));
      }
      t.strictSame([...new Set(answers)], [true], 'every request is answered');
    };

    await allAnswer(1, [first, second, lost]);
    await manager.stop('SIGKILL');
    await world.sleep(10);
    manager.setCut(true);
    t.match(
      (await first.agent.weft('status')).stdout,
      'disconnected: tasks and networks keep running unchanged',
    );
    await t.rejects(first.agent.weft('service', 'ls'), /This node is not a swarm manager/);
    await allAnswer(SECONDS / 3, [first, second, lost]);
    t.strictSame(await known(), addressesOn(first, second, lost));

    lost.setCut(true);
    await until(
      bed,
      'DNS drops the task of the lost host',
      async () => (await known()).length === 2,
    );
    t.strictSame(await known(), addressesOn(first, second));
    await allAnswer(SECONDS / 3, [first, second]);

    lost.setCut(false);
    await until(bed, 'DNS has that task again', async () => (await known()).length === 3);
    await allAnswer(SECONDS / 3, [first, second, lost]);
    t.strictSame(await known(), addressesOn(first, second, lost));

    manager.setCut(false);
    await manager.start();
    await until(bed, 'all nodes are ready', async () =>
      (await rowsOf(manager, 'node', 'ls')).every((row) => Object.values(row).includes('Ready')),
    );
    const after = await runningTasks(bed, 'web', 3);
    t.strictSame(
      after.map(({ id }) => id).sort(),
      tasks.map(({ id }) => id).sort(),
      'no task was replaced',
    );
  }));
