// Tests a drain and a cut of a host during a rolling update, on six hosts.
import { test } from 'tap';
import { createService, outsideClient, publishedAt, runningTasks } from '../scripts.ts';
import type { SimBed } from '../sim-bed.ts';
import { withCluster } from '../simulate.ts';
import { VERSION_SERVER } from '../version-server.ts';

const REPLICAS = 5;
const UPDATE = ['service', 'update', '--env-add', 'VERSION=v2', 'web'];

function createWeb(bed: SimBed) {
  return createService(
    bed,
    'web',
    ...['--replicas', `${REPLICAS}`, '--env', 'VERSION=v1', '--publish', '8080:80'],
    ...['--constraint', 'node.role==worker', '--update-delay', '2s', VERSION_SERVER, '80@1000'],
  );
}

test('a drain during a rolling update fails no request', (t) =>
  withCluster(6, async (bed) => {
    await createWeb(bed);
    const old = await runningTasks(bed, 'web', REPLICAS);
    const [client, targets] = [outsideClient(bed), publishedAt(bed, 8080)];
    const stop = client.startLoad(targets, { rate: 20, slowEveryMs: 330, slowMs: 1_000 });
    const update = bed.manager.run(...UPDATE);
    await bed.world.sleep(3_000);
    const { node } = old.findLast(({ program }) => !program.process.isDead)!;
    await bed.manager.agent.weft('node', 'update', '--availability', 'drain', '--wait', node.name);
    t.equal((await update).code, 0, 'the update succeeds');
    t.notOk((await runningTasks(bed, 'web', REPLICAS)).some((task) => task.node === node));
    const { errors, requests } = await stop();
    t.same(errors, [], `none of ${requests} requests fails`);
    for (const target of targets) t.equal(await client.ask(target), 'v2', target);
  }));

test('an update ends although a host with an old task is cut off', (t) =>
  withCluster(6, async (bed) => {
    await createWeb(bed);
    const old = await runningTasks(bed, 'web', REPLICAS);
    const client = outsideClient(bed);
    const update = bed.manager.run(...UPDATE);
    await bed.world.sleep(3_000);
    const { node, program } = old.findLast((task) => !task.program.process.isDead)!;
    node.setCut(true);
    await bed.world.sleep(5_000);
    const others = publishedAt(bed, 8080).filter((one) => one !== `${node.host.address}:8080`);
    const stop = client.startLoad(others, { rate: 20 });
    const result = await update;
    t.equal(result.code, 0, 'the update succeeds', result);
    t.notOk((await runningTasks(bed, 'web', REPLICAS)).some((task) => task.node === node));
    t.same((await stop()).errors, [], 'no request fails from 5 s after the cut');
    node.setCut(false);
    await bed.world.sleep(5_000);
    const stopAll = client.startLoad(publishedAt(bed, 8080), { rate: 20 });
    await bed.world.sleep(15_000);
    const { errors, versions } = await stopAll();
    t.same(errors, [], 'every host serves 5 s after the return');
    t.same([...new Set(versions)], ['v2']);
    t.ok(program.process.isDead, 'the task that returned late has stopped');
  }));
