// Restarts an agent with another `--max-connections`, while the BPF programs forward the end of
// some connections.
import { test } from 'tap';
import { eventually, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';

test('a table of another size has exactly the connections that are still open', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 1);
  const { manager } = cluster;
  await manager.weft('network', 'create', 'app');
  const create = ['service', 'create', '--detach', '--runtime', 'process', '--network', 'app'];
  await manager.weft(...create, '--name', 'echo', ...SERVER_COMMAND);
  await manager.weft(...create, '--name', 'caller', 'sleep', 'infinity');
  const [caller] = await runningTasks(cluster, 'caller', 1);
  const { vip } = await vipOf(cluster, 'echo', 'app');
  const client = await TestClient.start(lab, caller!.netns);
  await eventually('the server listens', () =>
    client.open('first', vip, ECHO_PORT).catch(() => undefined),
  );
  await client.close('first', 'fin');
  const openFlows = async (count: number) =>
    eventually(`${count} connections are open`, async () => {
      const filter = ['--end', 'open', '--to', 'echo', '--json'];
      const { stdout } = await manager.weft('flows', ...filter).catch(() => ({ stdout: '' }));
      const flows = stdout.split('\n').filter(Boolean);
      return flows.length === count ? flows.map((line) => JSON.parse(line)) : undefined;
    });

  let longestMs = 0;
  for (const id of ['kept', 'fin', 'reset']) {
    const startMs = performance.now();
    await client.open(id, vip, ECHO_PORT);
    longestMs = Math.max(longestMs, performance.now() - startMs);
    await client.say(id, 'hello');
  }
  for (const { connectMs } of await openFlows(3)) {
    t.ok(connectMs <= longestMs, `a connect time of ${connectMs} ms lies within the client's`);
  }

  await manager.kill();
  for (const how of ['fin', 'reset'] as const) await client.close(how, how);
  await manager.start({ 'max-connections': '2048' });
  await t.resolves(openFlows(1));
  t.match(await client.say('kept', 'again'), / again$/);
});
