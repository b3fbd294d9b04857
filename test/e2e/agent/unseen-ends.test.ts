// Restarts agents with settings under which they cannot keep the entries of the fast path, while the
// BPF programs forward the end of some connections.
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
import { fastPathIsOpen } from '../../support/traffic/established-flows.ts';

const TASKS = 3;
/** Number of connections per client and kind of end. */
const EACH = 20;
const PUBLISHED_PORT = 8007;
const SETTINGS = [{ 'max-connections': '2048' }, { 'max-connections': '2048', 'fast-path': 'off' }];

test('an agent with other settings has exactly the connections that are still open', {
  skip: !canMakeLab() && 'needs root',
  timeout: 300_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const cluster = await startCluster(lab, 2);
  const { manager, agents } = cluster;
  await manager.weft('network', 'create', 'app');
  // The second node has no veth, so it loads no programs while the fast path is off.
  const create = [
    ...['service', 'create', '--detach', '--runtime', 'process', '--network', 'app'],
    ...['--constraint', 'node.role==manager'],
  ];
  const publish = ['--replicas', `${TASKS}`, '--publish', `${PUBLISHED_PORT}:${ECHO_PORT}`];
  await manager.weft(...create, '--name', 'echo', ...publish, ...SERVER_COMMAND);
  await manager.weft(...create, '--name', 'caller', 'sleep', 'infinity');
  await runningTasks(cluster, 'echo', TASKS);
  const [caller] = await runningTasks(cluster, 'caller', 1);
  const { vip } = await vipOf(cluster, 'echo', 'app');
  const routes = [
    [await TestClient.start(lab, caller!.netns), vip, ECHO_PORT],
    [await TestClient.start(lab, lab.addHost('outside')), agents[1]!.host.address, PUBLISHED_PORT],
  ] as const;
  /** Waits until the records show exactly `count` open connections, among them those in `ids`. */
  const openFlows = (count: number, ids: readonly string[] = []) =>
    eventually(`${count} connections are open`, async () => {
      const filter = ['--end', 'open', '--to', 'echo', '--limit', '1000'];
      const { stdout } = await manager
        .weft('flows', ...filter, '--json')
        .catch(() => ({ stdout: '' }));
      const flows = stdout
        .split('\n')
        .filter(Boolean)
        .map((line) => JSON.parse(line));
      const hasAll = ids.every((id) => flows.some((flow) => flow.id === id));
      return flows.length === count && hasAll ? flows : undefined;
    });
  const each = async (
    kind: string,
    act: (route: (typeof routes)[number], id: string) => unknown,
  ) => {
    for (const route of routes) for (let n = 0; n < EACH; n++) await act(route, `${kind}${n}`);
  };
  let longestMs = 0;
  const connect = async ([client, address, port]: (typeof routes)[number], id: string) => {
    const startMs = performance.now();
    await client.open(id, address, port);
    longestMs = Math.max(longestMs, performance.now() - startMs);
    await client.say(id, 'hello');
  };
  const checkConnectTimes = async (count: number) => {
    const times = (await openFlows(count)).map(({ connectMs }) => connectMs);
    t.ok(Math.max(...times) <= longestMs, `${count} connect times lie within the client's`);
  };
  const perKind = routes.length * EACH;

  for (const [client, address, port] of routes) {
    await eventually('the service answers', () =>
      client.open('first', address, port).catch(() => undefined),
    );
    await client.close('first', 'fin');
  }
  // The slowest of many connections would hide an error of a few milliseconds.
  const timed = ['one', 'two', 'three'];
  for (const id of timed) await connect(routes[0], id);
  await checkConnectTimes(timed.length);
  for (const id of timed) await routes[0][0].close(id, 'fin');
  await openFlows(0);

  await each('kept', connect);
  const kept = (await openFlows(perKind)).map(({ id }) => id);
  for (const flags of SETTINGS) {
    await fastPathIsOpen(cluster);
    for (const how of ['fin', 'reset']) await each(how, connect);
    await checkConnectTimes(3 * perKind);

    await Promise.all(agents.map((agent) => agent.kill()));
    for (const how of ['fin', 'reset'] as const) {
      await each(how, ([client], id) => client.close(id, how));
    }
    await Promise.all(agents.map((agent) => agent.start(flags)));
    await t.resolves(openFlows(perKind, kept), JSON.stringify(flags));
    await each('kept', async ([client], id) => t.match(await client.say(id, 'again'), / again$/));
  }
});
