// Tests a public manager with nodes behind one-to-one NAT, at two sites with the same inner subnet.
import { writeFileSync } from 'node:fs';
import { type Test, test } from 'tap';
import { allReady, type Cluster, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab } from '../../support/lab/lab.ts';
import { explain } from '../../support/lab/moving-hosts.ts';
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
/** Addresses at the second site. */
const GATEWAY = '192.168.70.1';
const LEASED = '192.168.70.50';
const SPARE_OUTER = '203.0.113.29';

interface Setup {
  readonly cluster: Cluster;
  /** Nodes behind NAT, with the same local address. */
  readonly first: LabAgent;
  readonly second: LabAgent;
  readonly secondSite: Site;
  /** Client outside the sites. */
  readonly visitor: TestClient;
  readonly token: string;
  /** Conntrack zone of the second site's router. */
  zone: number;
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
  const visitor = await TestClient.start(lab, addPublicHost(lab, 'outside', 200));
  return {
    cluster: { lab, agents, manager },
    first,
    second,
    secondSite: sites[1],
    visitor,
    token,
    zone: 0,
  };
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

/** Joins `first` by a command, and `second` by its settings. */
async function checkJoins(t: Test, { cluster, first, second, token }: Setup): Promise<void> {
  const { manager, lab } = cluster;
  const join = ['join', '--token', token, manager.host.address];
  const outer = ['--advertise-addr', first.host.address];
  const { stdout, stderr } = await first.weft(...join, ...outer);
  t.equal(stdout, 'This node joined a cluster as a worker.\n');
  t.match(stderr, `translate it to the local address ${first.host.localAddress}.\n`);
  t.match(
    await second.refused(...join, ...outer, '--listen-addr', 'eth0'),
    /node first already advertises/,
  );
  writeFileSync(`${lab.folder}/token`, token);
  const settings = [
    `advertise-addr: ${second.host.address}`,
    'listen-addr: eth0',
    `join: ${manager.host.address}`,
    `join-token-file: ${lab.folder}/token`,
  ];
  writeFileSync(`${lab.folder}/agent.yaml`, settings.join('\n'));
  await restart(second, { config: `${lab.folder}/agent.yaml` });
  await allReady(manager, 3);
  for (const agent of [first, second]) {
    const { name, address, localAddress } = agent.host;
    const { stdout: node } = await manager.weft('node', 'inspect', '--pretty', name);
    t.match(node, new RegExp(`Address:\\s+${address}\\n Local Address:\\s+${localAddress}\\n`));
    const { stdout: status } = await agent.weft('status');
    t.match(
      status,
      new RegExp(`Advertise address:? +${address}\\n Local address:? +${localAddress}`),
    );
  }
}

async function restart(agent: LabAgent, flags: Record<string, string> = {}): Promise<void> {
  await agent.stop();
  await agent.start(flags);
}

/** Gives a host of the second site other addresses, and waits until the cluster uses them. */
async function translate(setup: Setup, outer: string, local: string, move: () => unknown) {
  const { cluster, secondSite, visitor } = setup;
  // In a new conntrack zone, the router forgets the old translations.
  setup.zone += 1;
  const rules = `flush map ip site inward; add element ip site inward { ${outer} : ${local} }
    flush map ip site outward; add element ip site outward { ${local} : ${outer} }
    add chain ip site forget { type filter hook prerouting priority raw; }
    flush chain ip site forget; add rule ip site forget ct zone set ${setup.zone}`;
  cluster.lab.ip([`addr replace ${outer}/32 dev eth0`], secondSite.router);
  await cluster.lab.exec(secondSite.router, ['nft', rules]);
  await move();
  const format = '{{.Status.Addr}} {{.Status.LocalAddr}}';
  await cluster.manager.shows(
    new RegExp(`${outer} ${local}`),
    'node',
    'inspect',
    '--format',
    format,
    'second',
  );
  await allAnswer(visitor, [`http://${outer}:${PUBLISHED}`], 3);
}

/** Makes `first` the manager of a new cluster, which survives both kinds of recovery. */
async function checkManager(t: Test, { cluster: { lab }, first }: Setup): Promise<void> {
  const { address, localAddress } = first.host;
  await first.weft('leave');
  const { stdout } = await first.weft('init', ...addressFlags(first.host));
  t.match(
    stdout,
    new RegExp(`weft join .* ${address}:2377\\n[^]*weft join .* ${localAddress}:2377\\n`),
  );
  await first.weft('init', '--force-new-cluster');
  await allReady(first, 1);
  await first.weft('store', 'backup', `${lab.folder}/backup`);
  await first.weft('leave', '--force');
  await first.weft('init', '--restore', `${lab.folder}/backup`, ...addressFlags(first.host));
  await allReady(first, 1);
}

test('nodes behind NAT', { skip: !canMakeLab() && 'needs root' }, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const setup = await setUp(lab);
  const { cluster, first, second, visitor } = setup;
  explain(t, cluster.agents);
  await t.test('join with an outer address of their own', (t) => checkJoins(t, setup));

  // A veth would pass partial checksums on, and a wrong checksum would go unnoticed.
  for (const { host } of cluster.agents) {
    await lab.exec(host, ['ethtool', '-K', 'eth0', 'tx', 'off', 'rx', 'off']);
  }
  const tasks = await serve(cluster, 'fast', [], ['--publish', `${PUBLISHED}:${HTTP_PORT}`]);

  await t.test('carry data on the fast path', async (t) => {
    await fastPathIsOpen(cluster, STEP_MS);
    t.ok((await transfer(t, cluster, tasks, first)) > TRANSFER_BYTES);
  });

  await t.test('carry data on the userspace path', async (t) => {
    const slow = await serve(cluster, 'slow', ['--opt', 'fast-path=off'], []);
    t.equal(await transfer(t, cluster, slow, second), 0);
  });

  await t.test('serve a published port at the outer address', async (t) => {
    for (const { host } of [first, second]) {
      await t.resolves(allAnswer(visitor, [`http://${host.address}:${PUBLISHED}`], 3));
    }
  });

  await t.test('follow a new local address of their interface', async (t) => {
    const commands = [
      'addr flush dev eth0',
      `addr add ${LEASED}/24 dev eth0`,
      `route add default via ${GATEWAY}`,
    ];
    await t.resolves(
      translate(setup, second.host.address, LEASED, () => lab.ip(commands, second.host)),
    );
  });

  await t.test('move to another outer address, unless a node has it', async (t) => {
    await restart(second, { 'advertise-addr': first.host.address });
    t.match((await second.weft('status')).stdout, /another node that is not down advertises it/);
    await second.stop();
    await translate(setup, SPARE_OUTER, LEASED, () =>
      second.start({ 'advertise-addr': SPARE_OUTER }),
    );
  });

  await t.test('create and recover a cluster', (t) => checkManager(t, setup));
});
