// Tests a public manager with nodes behind one-to-one NAT, at two sites with the same inner subnet.
import { type Test, test } from 'tap';
import { allReady, type Cluster, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import {
  HTTP_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
} from '../../support/lab/services.ts';
import { addPublicHost, addressFlags, Site } from '../../support/lab/sites.ts';
import { fastPathIsOpen, fastPathStatusOf } from '../../support/traffic/established-flows.ts';

const STEP_MS = 120_000;
const PUBLISHED = 8080;
const TRANSFER_BYTES = 1024 * 1024;

interface Setup {
  readonly cluster: Cluster;
  /** Nodes behind NAT, with the same local address. */
  readonly first: LabAgent;
  readonly second: LabAgent;
  readonly sites: readonly [Site, Site];
  readonly outside: LabHost;
  readonly join: readonly string[];
}

async function setUp(lab: Lab): Promise<Setup> {
  const sites = [await Site.open(lab, 1), await Site.open(lab, 2)] as const;
  const manager = new LabAgent(lab, addPublicHost(lab, 'public', 100));
  const first = new LabAgent(lab, await sites[0].addHost('first'));
  const second = new LabAgent(lab, await sites[1].addHost('second'));
  const agents = [manager, first, second];
  await Promise.all(agents.map((agent) => agent.start()));
  await manager.weft('init', '--encryption', 'per-network');
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  const join = ['join', '--token', token, manager.host.address];
  const outside = addPublicHost(lab, 'outside', 200);
  return { cluster: { lab, agents, manager }, first, second, sites, outside, join };
}

/** Creates a network with one task on each node, and returns the tasks. */
async function serve(cluster: Cluster, name: string, network: string[], service: string[]) {
  await cluster.manager.weft('network', 'create', ...network, name);
  await cluster.manager.weft(
    ...['service', 'create', '--detach', '--name', name, '--runtime', 'process'],
    ...['--network', name, '--mode', 'global', ...service, ...SERVER_COMMAND],
  );
  return await runningTasks(cluster, name, cluster.agents.length, STEP_MS);
}

async function allAnswer(client: TestClient, urls: string[], tasks: number): Promise<void> {
  const answer = async () => {
    const replies = await client.get(urls, 10 * tasks, 2_000);
    const answered = new Set(replies.map(({ task }) => task));
    return (replies.every(({ ok }) => ok) && answered.size === tasks) || undefined;
  };
  await eventually(`${tasks} tasks answer at ${urls}`, answer, STEP_MS);
}

/** Transfers from the task on `from` to the other tasks. Returns the bytes of its fast path. */
async function transfer(t: Test, { lab }: Cluster, tasks: readonly PlacedTask[], from: LabAgent) {
  const fastBytes = async () =>
    (await fastPathStatusOf(from)).dataPlane.packets['fast-path-bytes'] ?? 0;
  const client = await TestClient.start(lab, tasks.find(({ agent }) => agent === from)!.netns);
  const others = tasks.filter(({ agent }) => agent !== from);
  const urls = others.map(({ address }) => `http://${address}`);
  await allAnswer(client, urls, urls.length);
  const before = await fastBytes();
  for (const url of urls) {
    const up = await client.upload(url, TRANSFER_BYTES);
    const down = await client.download(url, TRANSFER_BYTES);
    t.same([up.received, down.received], [up.sent, down.sent], `${url} transfers whole data`);
  }
  for (const { netns } of tasks) {
    const { stdout } = await lab.exec(netns, ['nstat', '-asz', 'TcpInCsumErrors']);
    t.match(stdout, /TcpInCsumErrors\s+0\s/);
  }
  return (await fastBytes()) - before;
}

test('nodes behind NAT', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const setup = await setUp(lab);
  const { cluster, first, second, outside, join } = setup;

  await t.test('join with the outer address, once they name the local one', async (t) => {
    const outer = ['--advertise-addr', second.host.address];
    t.match(await second.refused(...join, ...outer), `${outer.join(' ')} --listen-addr eth0`);
    await first.weft(...join, ...addressFlags(first.host));
    await second.weft(...join, ...outer, '--listen-addr', 'eth0');
    await allReady(cluster.manager, 3);
    for (const { name, address } of [first.host, second.host]) {
      t.match(await cluster.manager.api.json('GET', `/nodes/${name}`), {
        Status: { Addr: address },
      });
    }
  });

  // A veth would pass partial checksums on, and a wrong checksum would go unnoticed.
  for (const { host } of cluster.agents)
    await lab.exec(host, ['ethtool', '-K', 'eth0', 'tx', 'off', 'rx', 'off']);
  const tasks = await serve(cluster, 'fast', [], ['--publish', `${PUBLISHED}:${HTTP_PORT}`]);

  await t.test('carry data on the fast path', async (t) => {
    await fastPathIsOpen(cluster, STEP_MS);
    t.ok((await transfer(t, cluster, tasks, first)) > TRANSFER_BYTES);
  });

  await t.test('carry data on the userspace path', async (t) => {
    const slow = await serve(cluster, 'slow', ['--opt', 'fast-path=off'], []);
    t.equal(await transfer(t, cluster, slow, second), 0);
  });

  await t.test('serve a published port at the outer address', async () => {
    const visitor = await TestClient.start(lab, outside);
    for (const { host } of [first, second])
      await allAnswer(visitor, [`http://${host.address}:${PUBLISHED}`], 3);
  });

  await t.test('create a cluster', async (t) => {
    await second.weft('leave');
    await second.weft('init', ...addressFlags(second.host));
    await allReady(second, 1);
    t.pass();
  });
});
