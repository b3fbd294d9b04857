// Tests a cluster with default settings across three sites behind NAT, under a capture between the
// routers. lisbon-a and nairobi-a have the same local address. nairobi-a follows, and shares its
// site with the worker nairobi-b. The router of jakarta-a is an MTU black hole.
import { type Test, test } from 'tap';
import { allReady, type Cluster, eventually, LabAgent } from '../../support/lab/cluster.ts';
import { recovery } from '../../support/lab/doctor-faults.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { leaderOf, logOnFailure } from '../../support/lab/manager-hosts.ts';
import {
  ECHO_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  UDP_PORT,
  vipOf,
} from '../../support/lab/services.ts';
import {
  addOutsideHost,
  addressFlags,
  isBetweenSites,
  joinSite,
  openThreeSites,
} from '../../support/lab/sites.ts';
import { findReadable, WireCapture, type WirePacket } from '../../support/lab/wire-capture.ts';

const MARKER = 'confidential-marker';
/** Texts that the tasks exchange, and that gossip, sessions and etcd carry. */
const SECRETS = [new RegExp(MARKER), /storefront|backbone/, /lisbon-|nairobi-|jakarta-/];
const TRANSFER_BYTES = 2_000_000;
const PUBLISHED_PORT = 8080;

/** Cluster with a task of `storefront` and a client in that task's namespace on each node. */
interface World extends Cluster {
  readonly tasks: readonly PlacedTask[];
  readonly clients: readonly TestClient[];
  readonly vip: string;
}

async function deploy(cluster: Cluster): Promise<World> {
  const { lab, manager, agents } = cluster;
  await manager.weft('network', 'create', 'backbone');
  await manager.weft(
    ...['service', 'create', '--detach', '--name', 'storefront', '--runtime', 'process'],
    ...['--mode', 'global', '--network', 'backbone', '--publish', `${PUBLISHED_PORT}:80`],
    ...SERVER_COMMAND,
  );
  const placed = await runningTasks(cluster, 'storefront', agents.length, 120_000);
  const tasks = agents.map((agent) => placed.find((task) => task.agent === agent)!);
  const clients = await Promise.all(tasks.map(({ netns }) => TestClient.start(lab, netns)));
  const { vip } = await vipOf(cluster, 'storefront', 'backbone');
  const world = { ...cluster, tasks, clients, vip };
  await Promise.all(clients.map((client) => awaitServers(world, client, `http://${vip}/`, tasks)));
  return world;
}

/** Waits until exactly `servers` answer a URL. */
async function awaitServers(
  { tasks }: World,
  client: TestClient,
  url: string,
  servers: readonly PlacedTask[],
): Promise<void> {
  const isExact = async () => {
    const replies = await client.get([url], 20);
    const answers = (task: PlacedTask) => replies.some((one) => one.task?.includes(task.id));
    const isRight = tasks.every((task) => answers(task) === servers.includes(task));
    return (isRight && replies.every(({ ok }) => ok)) || undefined;
  };
  await eventually(`${servers.length} tasks answer ${url}`, isExact, 120_000);
}

/** Returns nairobi-a, unless a stall of the machine has made it the leader. */
async function followerOf({ agents }: World): Promise<LabAgent> {
  const leader = await leaderOf(agents.slice(0, 3));
  return agents[leader === agents[1] ? 0 : 1]!;
}

async function exec(manager: LabAgent, { id }: PlacedTask, script: string): Promise<string> {
  return (await manager.weft('service', 'exec', id, 'sh', '-c', script)).stdout;
}

/** Sends a line with the marker and a host name over the open connection of each client. */
async function chat({ clients, tasks }: World): Promise<boolean> {
  const lines = tasks.map(({ agent }) => `${MARKER} ${agent.host.name}`);
  const answers = await Promise.all(clients.map((one, index) => one.say('chat', lines[index]!)));
  return answers.every((answer, index) => answer?.endsWith(lines[index]!));
}

async function checkTransfers(t: Test, { clients, tasks }: World): Promise<void> {
  const transfers = clients.map(async (client, index) => {
    const { address, agent } = tasks[(index + 1) % tasks.length]!;
    const up = await client.upload(`http://${address}`, TRANSFER_BYTES);
    const down = await client.download(`http://${address}`, TRANSFER_BYTES);
    t.same([up.received, down.received], [up.sent, down.sent], `TCP with ${agent.host.name}`);
    await client.open('chat', address, ECHO_PORT);
    // The path MTU is known by now, but the first large datagram only draws the ICMP error.
    await eventually(`${agent.host.name} echoes large datagrams`, async () => {
      return (await client.echo(address, UDP_PORT, [1_350, 8_000])).length === 2 || undefined;
    });
  });
  await Promise.all(transfers);
}

async function checkPublishedPort(t: Test, world: World): Promise<void> {
  const outside = addOutsideHost(world.lab, 'outside');
  const client = await TestClient.start(world.lab, outside);
  const bases = world.agents.map(({ host }) => `http://${host.address}:${PUBLISHED_PORT}`);
  for (const base of bases) await awaitServers(world, client, base, world.tasks);
  const replies = await client.get(bases, 20);
  t.same([...new Set(replies.map((reply) => reply.client))], [outside.address]);
  const { sent, received } = await client.download(bases[2]!, TRANSFER_BYTES);
  t.equal(received, sent, 'a download enters behind the black hole');
}

async function checkExecAndLogs(t: Test, world: World): Promise<void> {
  const { tasks, vip } = world;
  const follower = await followerOf(world);
  const script = `getent hosts storefront; getent hosts tasks.storefront; curl -s storefront; echo ${MARKER}`;
  const outputs = await Promise.all(tasks.map((task) => exec(follower, task, script)));
  for (const [index, output] of outputs.entries()) {
    const { name } = tasks[index]!.agent.host;
    const addresses = [vip, ...tasks.map(({ address }) => address)].sort();
    t.same(output.match(/^[\d.]+/gm)?.sort(), addresses, `the names resolve on ${name}`);
    t.match(output, new RegExp(`"task":"storefront.*${MARKER}`));
  }
  const { stdout } = await follower.weft('service', 'logs', 'storefront');
  for (const { agent } of tasks) t.match(stdout, new RegExp(`@${agent.host.name} +\\| serving`));
}

async function checkSameSite(t: Test, world: World, router: LabHost): Promise<void> {
  const { lab, manager, clients, tasks, vip } = world;
  await manager.weft('service', 'update', '--detach', '--prefer', 'same-site', 'storefront');
  const sites = [[0], [1, 3], [2], [1, 3]].map((site) => site.map((index) => tasks[index]!));
  const url = `http://${vip}/`;
  await Promise.all(clients.map((one, index) => awaitServers(world, one, url, sites[index]!)));

  const capture = await WireCapture.start(lab, router, 'lan2');
  const { sent, received } = await clients[1]!.upload(
    `http://${tasks[3]!.address}`,
    TRANSFER_BYTES,
  );
  t.equal(received, sent);
  await exec(world.agents[1]!, tasks[3]!, 'true');
  await clients[1]!.get([`http://${tasks[0]!.address}/`], 10);
  await eventually('the router sees the traffic to other sites', async () =>
    [...capture.packets()].find(({ destination }) => destination === manager.host.address),
  );
  await capture.stop();
  const own = sites[1]!.flatMap(({ agent: { host } }) => [host.address, host.localAddress]);
  const isInner = ({ source, destination }: WirePacket) =>
    own.includes(source) && own.includes(destination);
  t.equal(findReadable(capture.packets(), isInner, []).packets, 0, 'the router sees none of it');
}

async function checkRules(t: Test, { manager, clients, tasks }: World): Promise<void> {
  const allow = (rules: string) =>
    manager.weft('service', 'update', '--quiet', '--allow-from', rules, 'storefront');
  // The open connections use the echo port.
  await allow(`${tasks[0]!.address}:80,storefront:${ECHO_PORT}`);
  const url = `http://${tasks[2]!.address}/`;
  const replies = await Promise.all([0, 1, 3].map((index) => clients[index]!.get([url], 1)));
  t.match(replies.flat(), [{ ok: true }, { error: /REFUSED/ }, { error: /REFUSED/ }]);
}

test('a cluster across three sites', {
  skip: !canMakeLab() && 'needs root',
  timeout: 600_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const sites = await openThreeSites(lab);
  const capture = await WireCapture.start(lab);
  const [lisbon, nairobi, jakarta] = sites;
  const hosts = [
    await lisbon.addHost('lisbon-a'),
    await nairobi.addHost('nairobi-a'),
    await jakarta.addHost('jakarta-a'),
    await nairobi.addHost('nairobi-b'),
  ];
  const agents = hosts.map((host) => new LabAgent(lab, host));
  logOnFailure(t, agents);
  await Promise.all(agents.map((agent) => agent.start()));
  const [manager, second, third, worker] = agents as [LabAgent, LabAgent, LabAgent, LabAgent];
  await manager.weft('init', '--ha', ...addressFlags(manager.host));
  await joinSite(manager, second, 'manager');
  await joinSite(manager, third, 'manager');
  await joinSite(second, worker, 'worker');
  await allReady(manager, agents.length);
  const world = await deploy({ lab, agents, manager });

  await t.test('large transfers arrive intact', (t) => checkTransfers(t, world));
  await t.test('each public address serves the published port from all sites', (t) =>
    checkPublishedPort(t, world),
  );
  await t.test('a follower runs commands and reads logs in every site', (t) =>
    checkExecAndLogs(t, world),
  );
  await t.test('the doctor finds no problem', async (t) => {
    t.match(await recovery(worker), { paths: { tested: 12, total: 12 } });
  });
  await t.test('preferred traffic stays in its site', (t) =>
    checkSameSite(t, world, nairobi.router),
  );
  await t.test('a rule holds in every site', (t) => checkRules(t, world));

  await t.test('nothing is readable between the routers', async (t) => {
    t.ok(await chat(world));
    // The kernel passes packets to dumpcap in batches, so a stop at once would miss the last ones.
    const control = await WireCapture.start(lab);
    await eventually('later packets are captured', async () => control.packets().next().value);
    await capture.stop();
    const { packets, found } = findReadable(capture.packets(), isBetweenSites, SECRETS);
    t.ok(packets > TRANSFER_BYTES / 1_500, `the capture has ${packets} packets`);
    t.same(found, []);

    await manager.weft('update', '--encryption', 'per-network');
    const kinds = ['VXLAN', ...SECRETS.map(({ source }) => source)];
    await eventually(
      'the same search finds all kinds of plaintext without encryption',
      async () => {
        if (!(await chat(world))) throw new Error('A connection has broken');
        const plain = findReadable(control.packets(), isBetweenSites, SECRETS).found;
        return kinds.every((kind) => plain.some((one) => one.startsWith(kind))) || undefined;
      },
    );
  });
});
