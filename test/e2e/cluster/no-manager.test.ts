// Tests that services, DNS and published ports keep working without a manager, even if another host
// fails meanwhile.
//
// ABSENCE_SECONDS sets the length of the outage:
// `TAP_TIMEOUT=1500 ABSENCE_SECONDS=600 npm test -- test/e2e/cluster/no-manager.test.ts`.
import { setTimeout as delay } from 'node:timers/promises';
import { test } from 'tap';
import { eventually, type LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
} from '../../support/lab/services.ts';

const SECONDS = Number(process.env.ABSENCE_SECONDS ?? 6);
const PUBLISHED = 8080;

test('services, DNS and published ports keep working without a manager', {
  skip: !canMakeLab() && 'needs root',
  timeout: 200_000 + SECONDS * 2_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = await TestClient.start(lab, lab.addHost('client'));
  const cluster = await startCluster(lab, 4);
  const { manager } = cluster;
  const [first, second, lost] = cluster.agents.slice(1) as [LabAgent, LabAgent, LabAgent];
  await manager.weft('network', 'create', 'app');
  const create = ['service', 'create', '--runtime', 'process', '--network', 'app'];
  const onWorkers = ['--mode=global', '--constraint', 'node.role==worker'];
  const onFirst = ['--constraint', `node.hostname==${first.host.name}`];
  const publish = ['-p', `${PUBLISHED}:${HTTP_PORT}`];
  await manager.weft(...create, ...onWorkers, '--name', 'web', ...publish, ...SERVER_COMMAND);
  await manager.weft(...create, ...onFirst, '--name', 'asker', 'sleep', 'infinity');
  const tasks = await runningTasks(cluster, 'web', 3);
  const [caller] = await runningTasks(cluster, 'asker', 1);
  if (caller === undefined) throw new Error('The first worker has no task to send queries from');

  const within = async (task: PlacedTask, ...command: string[]): Promise<string> => {
    const enter = ['nsenter', '-t', String(task.pid), '--net', '--mount', '--'];
    return (await lab.exec(task.agent.host, [...enter, ...command])).stdout.trim();
  };
  const known = async (): Promise<readonly string[]> =>
    (await within(caller, 'dig', '+short', '+search', 'tasks.web')).split('\n').sort();
  const addressesOn = (...agents: LabAgent[]): readonly string[] =>
    tasks
      .filter(({ agent }) => agents.includes(agent))
      .map(({ address }) => address)
      .sort();
  const counts = { outside: 0, byName: 0 };
  /**
   * Checks for `seconds` that all requests succeed. Requests go from outside to the published port,
   * and from a task to the service name.
   */
  const allAnswer = async (seconds: number, agents: readonly LabAgent[]): Promise<void> => {
    const urls = agents.map(({ host }) => `http://${host.address}:${PUBLISHED}/`);
    const failures: unknown[] = [];
    const untilMs = performance.now() + seconds * 1_000;
    while (performance.now() < untilMs) {
      const replies = await client.get(urls, 2 * urls.length);
      failures.push(...replies.filter(({ ok }) => !ok));
      await within(caller, 'curl', '-fsS', '--max-time', '5', 'http://web/').catch((error) =>
        failures.push(error),
      );
      counts.outside += replies.length;
      counts.byName += 1;
      await delay(100);
    }
    t.same(failures, [], 'every request is answered');
  };

  await allAnswer(1, [first, second, lost]);
  await manager.kill();
  lab.setLink(manager.host, false);
  t.match(
    (await first.weft('status')).stdout,
    'disconnected: tasks and networks keep running unchanged',
  );
  t.match(await first.refused('service', 'ls'), 'This node is not a swarm manager');
  await allAnswer(SECONDS / 3, [first, second, lost]);
  t.same(await known(), addressesOn(first, second, lost));

  lab.setLink(lost.host, false);
  await eventually('DNS drops the lost host’s task', async () =>
    (await known()).length === 2 ? true : undefined,
  );
  t.same(await known(), addressesOn(first, second));
  await allAnswer(SECONDS / 3, [first, second]);

  lab.setLink(lost.host, true);
  await eventually('DNS returns the host’s task again', async () =>
    (await known()).length === 3 ? true : undefined,
  );
  await allAnswer(SECONDS / 3, [first, second, lost]);
  t.same(await known(), addressesOn(first, second, lost));

  lab.setLink(manager.host, true);
  await manager.start();
  await eventually('all nodes are ready', async () => {
    const nodes = await manager.list('node', 'ls');
    return nodes.every((node) => Object.values(node).includes('Ready')) ? true : undefined;
  });
  const after = await runningTasks(cluster, 'web', 3);
  t.same(
    after.map(({ id }) => id).sort(),
    tasks.map(({ id }) => id).sort(),
    'no task was replaced',
  );
  t.comment(`${counts.outside} requests from outside, ${counts.byName} by name in ${SECONDS} s`);
});
