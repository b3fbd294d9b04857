// Tests that `weft status`, `weft flows` and the metrics report the fast path of real agents.
import { test } from 'tap';
import type { FlowView } from '../../../src/protocol/messages/diagnostic-messages.ts';
import { eventually, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  ECHO_PORT,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  vipOf,
} from '../../support/lab/services.ts';

const PUBLISHED_PORT = 7_007;

test('status, flows and metrics report the fast path', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 1, [], undefined, { 'fast-path': 'off' });
  const agent = cluster.manager;
  const serve = async (name: string, network: string, ...flags: string[]) => {
    await agent.weft(
      ...['service', 'create', '-d', '--name', name, '--runtime', 'process', '--network', network],
      ...[...flags, ...SERVER_COMMAND],
    );
    return (await runningTasks(cluster, name, 1))[0]!;
  };

  await agent.weft('network', 'create', 'app');
  await agent.weft('network', 'create', '--opt', 'fast-path=off', 'slow');
  await serve('old', 'app');
  t.match(
    (await agent.weft('status')).stdout,
    /Fast path\n +State: +inactive.*\n +Reason: .*--fast-path off/,
  );

  await agent.stop();
  await agent.start({ 'fast-path-port': '5790' });
  const [from, to, slow] = await Promise.all([
    serve('client', 'app'),
    serve('web', 'app', '--publish', `${PUBLISHED_PORT}:${ECHO_PORT}`),
    serve('slow', 'slow'),
  ]);
  t.match(
    (await agent.weft('status')).stdout,
    /State: +active\n +Port: +5790\/udp\n +Entries: +0 of \d+\n +TAP endpoints: +1,/,
    'only the task of the service old waits for its replacement',
  );

  const connect = async (netns: string | LabHost, address: string, port: number) => {
    const client = await TestClient.start(lab, netns);
    await eventually(`a connection to ${address}`, () =>
      client.open('a', address, port).catch(() => undefined),
    );
    return client;
  };
  const clients = await Promise.all([
    connect(from.netns, (await vipOf(cluster, 'web', 'app')).vip, ECHO_PORT),
    connect(from.netns, to.address, ECHO_PORT),
    connect(agent.host, agent.host.address, PUBLISHED_PORT),
    connect(agent.host, slow.address, ECHO_PORT),
  ]);
  const established = async (...filter: string[]) => {
    const flows = (await agent.list('flows', ...filter)) as unknown as readonly FlowView[];
    return flows.filter(({ state }) => state === 'established');
  };
  const fast = await eventually('three flows on the fast path in both directions', async () => {
    for (const client of clients) await client.say('a', 'hello');
    const flows = (await established('--service', 'web')).filter(
      ({ fastPath }) => fastPath?.toBackend?.packets && fastPath.toClient?.packets,
    );
    return flows.length === 3 ? flows : undefined;
  });
  t.same(
    fast.map(({ way, backend }) => `${way} ${backend}`).sort(),
    ['direct', 'published', 'vip'].map((way) => `${way} ${to.address}:${ECHO_PORT}`),
  );
  t.strictSame(
    (await established('--network', 'slow')).map(({ fastPath }) => fastPath),
    [undefined],
  );
  t.match(
    (await agent.weft('flows')).stdout,
    / direct +fast +\d+ packets?, \S+ +\d+ packets?, \S+\n/,
  );

  const metrics = await eventually('counted packets', async () => {
    const { stdout } = await lab.exec(agent.host, ['curl', '-s', 'http://127.0.0.1:9477/metrics']);
    return /^weft_fast_path_packets_total [1-9]/m.test(stdout) ? stdout : undefined;
  });
  t.match(metrics, /^weft_fast_path_active 1$/m);
  t.match(metrics, /^weft_fast_path_entries 6$/m);
  t.match(metrics, /^weft_fast_path_bytes_total [1-9]/m);
});
