// Tests traffic between hosts and overlay networks. Every host reaches VIPs and task addresses over
// IPv4 and IPv6. On the host, a task reaches only the DNS port of its own network's gateway.
import { once } from 'node:events';
import { type Test, test } from 'tap';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost, type Output } from '../../support/lab/lab.ts';
import { Lines } from '../../support/lab/lines.ts';
import {
  ECHO_PORT,
  type PlacedTask,
  runningTasks,
  SERVER_COMMAND,
  TestClient,
  tally,
  UDP_PORT,
  type Vips,
  vipOf,
} from '../../support/lab/services.ts';

/** Agent flags that turn off the DNS server, so that the test's own server can bind port 53. */
const NO_NAMES = { dns: 'off' };
const CREATE = ['service', 'create', '--runtime', 'process', '--name'];
const DATAGRAM_BYTES = [1, 1_400, 9_000];
const MEGABYTES_4 = 4 * 1024 * 1024;

interface Setup {
  readonly lab: Lab;
  readonly cluster: Cluster;
  readonly agents: readonly LabAgent[];
  /** Test clients, one on each host. */
  readonly clients: readonly TestClient[];
  /** Host on the same underlay that runs no agent. */
  readonly neighbour: LabHost;
}

/** A service with one task on each of the three nodes, on a network with the service's name. */
interface Served {
  readonly tasks: readonly PlacedTask[];
  readonly vips: Vips;
}

async function setUp(lab: Lab): Promise<Setup> {
  const cluster = await startCluster(lab, 3, [], undefined, NO_NAMES);
  const { agents } = cluster;
  const clients = await Promise.all(agents.map(({ host }) => TestClient.start(lab, host)));
  return { lab, cluster, agents, clients, neighbour: lab.addHost('neighbour') };
}

async function serve({ cluster }: Setup, name: string, ...options: string[]): Promise<Served> {
  const { manager } = cluster;
  await manager.weft('network', 'create', '--ipv6', ...options, name);
  await manager.weft(...CREATE, name, '--replicas', '3', '--network', name, ...SERVER_COMMAND);
  const tasks = await runningTasks(cluster, name, 3);
  return { tasks, vips: await vipOf(cluster, name, name) };
}

function url(address: string): string {
  return address.includes(':') ? `http://[${address}]` : `http://${address}`;
}

/**
 * Sends one ping and returns true if a reply arrives.
 *
 * @param seconds - Timeout for the reply. Use a short timeout if no reply is expected.
 */
async function pings(
  lab: Lab,
  from: string | LabHost,
  address: string,
  seconds: number,
): Promise<boolean> {
  const command = ['ping', '-q', '-c', '1', '-W', String(seconds), address];
  return await lab.exec(from, command).then(
    () => true,
    () => false,
  );
}

/**
 * Returns the overlay routes, gateway addresses and routing rules that weft has added to a host.
 */
async function hostRouting({ lab }: Setup, { host }: LabAgent): Promise<string> {
  const show = async (...words: string[]): Promise<string> =>
    (await lab.exec(host, ['ip', ...words])).stdout;
  const all = await Promise.all([
    show('-4', 'route', 'show', 'table', 'all', 'metric', '4789'),
    show('-6', 'route', 'show', 'table', 'all', 'metric', '4789'),
    show('-o', 'addr', 'show', 'scope', 'link', 'deprecated'),
    show('-4', 'rule', 'show', 'priority', '4789'),
    show('-6', 'rule', 'show', 'priority', '4789'),
  ]);
  return all.join('');
}

/** Checks that a host reaches a task address or VIP over TCP, UDP and ICMP. */
async function reachesOne(
  t: Test,
  { lab, clients, agents }: Setup,
  index: number,
  address: string,
): Promise<void> {
  const host = agents[index]?.host;
  const client = clients[index];
  if (host === undefined || client === undefined) throw new Error(`There is no host ${index}`);
  await eventually(`${host.name} reaches ${address}`, async () => {
    const replies = await client.get([url(address)], 10);
    return replies.every(({ ok }) => ok) || undefined;
  });
  t.same(await client.echo(address, UDP_PORT, DATAGRAM_BYTES), DATAGRAM_BYTES, `${address}: UDP`);
  t.ok(await pings(lab, host, address, 10), `${host.name} pings ${address}`);
}

/**
 * Checks from every host that the VIP reaches all tasks and that each task address reaches its
 * task.
 */
async function reachesAll(t: Test, setup: Setup, { tasks, vips }: Served): Promise<void> {
  for (const [index, client] of setup.clients.entries()) {
    for (const [vip, own] of [
      [vips.vip, (task: PlacedTask) => task.address],
      [vips.vip6, (task: PlacedTask) => task.address6],
    ] as const) {
      for (const task of tasks) {
        await reachesOne(t, setup, index, own(task));
        const [reply] = await client.get([url(own(task))], 1);
        t.match(reply?.task, new RegExp(`\\.${task.slot}\\.`), 'the addressed task responds');
      }
      // The host now knows every backend, and has finished its handshake with each node.
      await reachesOne(t, setup, index, vip);
      const replies = await client.get([url(vip)], 60);
      t.equal(
        Object.keys(tally(replies.map(({ task }) => task))).length,
        3,
        'every task gets requests',
      );
    }
  }
}

/**
 * Checks whether the first host gets no response from any of the addresses over TCP, UDP or ICMP.
 */
async function isCutOff({ lab, agents, clients }: Setup, addresses: string[]): Promise<boolean> {
  const [agent, client] = [agents[0], clients[0]];
  if (agent === undefined || client === undefined) throw new Error('Expected a first host');
  const responses = await Promise.all(
    addresses.map(async (address) => {
      const [reply] = await client.get([url(address)], 1, 3_000);
      const [datagram] = await client.who(address, UDP_PORT, 1, 3);
      return reply?.ok || datagram?.ok || (await pings(lab, agent.host, address, 1));
    }),
  );
  return responses.every((response) => !response);
}

/**
 * Script that stands in for a DNS server. The script listens on ports 53 and 54, over UDP and TCP.
 * Each response contains the request and the client's address.
 */
const NAME_SERVER = `
  const [, ...addresses] = process.argv;
  const { once } = require('events');
  const { createSocket } = require('dgram');
  const { createServer } = require('net');
  const ready = addresses.flatMap((at) => [53, 54].flatMap((port) => {
    const udp = createSocket(at.includes(':') ? 'udp6' : 'udp4');
    udp.on('message', (text, { port, address }) => udp.send(text + ' ' + address, port, address));
    const tcp = createServer((socket) => {
      socket.on('error', () => {});
      socket.on('data', (data) => socket.end(data + ' ' + socket.remoteAddress));
    });
    udp.bind(port, at);
    tcp.listen(port, at);
    return [once(udp, 'listening'), once(tcp, 'listening')];
  }));
  Promise.all(ready).then(() => console.log('ready'));`;

/** Repeats {@link ask} until a response arrives. */
async function answer(...args: Parameters<typeof ask>): Promise<string> {
  const [, , how, address] = args;
  return await eventually(
    `${address} answers by ${how}`,
    async () => (await ask(...args)) ?? undefined,
  );
}

/** Sends one request from a network namespace. Returns the response, or null if none arrives. */
async function ask(
  { lab }: Setup,
  netns: string,
  how: 'udp' | 'tcp',
  address: string,
  port = 53,
): Promise<string | null> {
  const script = `exec <>/dev/${how}/${address}/${port} && printf who >&0 && exec dd count=1`;
  const { stdout } = await lab
    .exec(netns, ['timeout', '1.5', 'bash', '-c', script])
    .catch((error: Output) => error);
  return stdout || null;
}

/**
 * Checks that a task reaches port 53 of its own gateway and no other address or port of the host.
 */
async function reachesOnlyDns(t: Test, setup: Setup, on: Served, other: Served): Promise<void> {
  const { lab, neighbour } = setup;
  const [task] = on.tasks;
  const elsewhere = on.tasks.find((one) => one.agent !== task?.agent);
  if (task === undefined || elsewhere === undefined) throw new Error('Expected tasks on two nodes');
  const { host } = task.agent;
  const { gateway, gateway6 } = on.vips;
  const addresses = [gateway, gateway6, other.vips.gateway, host.address];
  const server = lab.spawn(host, [process.execPath, '-e', NAME_SERVER, ...addresses]);
  const lines = new Lines(server);
  await lines.until(/^ready$/);
  for (const how of ['udp', 'tcp'] as const) {
    t.equal(
      await answer(setup, task.netns, how, gateway),
      `who ${task.address}`,
      `the gateway responds over ${how}`,
    );
    const by6 = await answer(setup, task.netns, how, gateway6);
    t.equal(by6, `who ${task.address6}`, `the IPv6 gateway responds over ${how}`);
  }
  const refused = await Promise.all([
    ask(setup, task.netns, 'udp', gateway, 54),
    ask(setup, task.netns, 'tcp', gateway6, 54),
    ask(setup, task.netns, 'udp', other.vips.gateway),
    ask(setup, task.netns, 'udp', host.address),
    ask(setup, task.netns, 'tcp', host.address),
    ask(setup, elsewhere.netns, 'udp', gateway),
  ]);
  t.ok(
    refused.every((answer) => answer === null),
    `nothing else answers: ${refused}`,
  );

  // A neighbor of the host cannot reach the gateway, even with a route through the host.
  lab.ip([`route add ${gateway}/32 via ${host.address}`], neighbour);
  t.equal(await ask(setup, neighbour.netns, 'udp', gateway), null, 'a neighbor gets no response');
  lab.ip([`route del ${gateway}/32`], neighbour);
  const ended = once(server, 'exit');
  server.kill();
  await ended;
}

/**
 * Checks that the host forwards no traffic into a network, neither from other networks' tasks nor
 * from routed clients.
 */
async function isIsolated(t: Test, setup: Setup, on: Served, other: Served): Promise<void> {
  const { lab, agents } = setup;
  const [task, outsider] = [on.tasks[0], other.tasks[0]];
  const [agent] = agents;
  if (task === undefined || outsider === undefined || agent === undefined)
    throw new Error('Expected hosts with tasks');
  const box = `${lab.prefix}box`;
  lab.ip([
    `netns add ${box}`,
    `link add box0 netns ${agent.host.netns} type veth peer name eth0 netns ${box}`,
  ]);
  lab.ip(['addr add 192.168.77.1/24 dev box0', 'link set box0 up'], agent.host);
  lab.ip(
    ['addr add 192.168.77.2/24 dev eth0', 'link set eth0 up', 'route add default via 192.168.77.1'],
    box,
  );
  t.ok(await pings(lab, box, '192.168.77.1', 10));
  const connect = (from: string, address: string, seconds: number) =>
    lab.exec(from, ['timeout', `${seconds}`, 'bash', '-c', `: <>/dev/tcp/${address}/${ECHO_PORT}`]);
  await t.resolves(connect(agent.host.netns, task.address, 30), 'the host itself connects');
  const checks = [box, outsider.netns].flatMap((from) =>
    [task.address, on.vips.vip, on.vips.gateway].map(async (address) => {
      t.notOk(await pings(lab, from, address, 1), `${from} does not reach ${address}`);
      await t.rejects(connect(from, address, 1.5), `${from} cannot connect to ${address}`);
    }),
  );
  await Promise.all(checks);
}

async function restartsInUse(t: Test, setup: Setup, { tasks, vips }: Served): Promise<void> {
  const [agent] = setup.agents;
  const [client] = setup.clients;
  const remote = tasks.find((task) => task.agent !== agent);
  if (agent === undefined || client === undefined || remote === undefined)
    throw new Error('Expected hosts with tasks');
  const before = await hostRouting(setup, agent);
  const opened = [vips.vip, vips.vip6, remote.address, remote.address6];
  for (const address of opened) await client.open(address, address, ECHO_PORT);
  await agent.kill();
  const said = Promise.all(opened.map((address) => client.say(address, 'still here')));
  await agent.start(NO_NAMES);
  t.ok((await said).every((line) => line?.endsWith('still here')));
  t.equal(await hostRouting(setup, agent), before, 'routes and addresses are unchanged');
}

async function isSwitched(t: Test, setup: Setup, { tasks, vips }: Served): Promise<void> {
  const { cluster, agents } = setup;
  const addresses = [vips.vip6, ...tasks.slice(0, 1).map(({ address }) => address)];
  await cluster.manager.weft('update', '--host-reach', 'off');
  for (const agent of agents) {
    await eventually(`${agent.host.name} has no routes`, async () => {
      // The ingress network keeps one route per family.
      return (await hostRouting(setup, agent)).match(/ src /g)?.length === 2 || undefined;
    });
  }
  t.ok(await isCutOff(setup, addresses));
  await cluster.manager.weft('update', '--host-reach', 'on');
  for (const index of agents.keys()) await reachesOne(t, setup, index, vips.vip);
}

async function leaves(t: Test, setup: Setup): Promise<void> {
  const agent = setup.agents.at(-1);
  if (agent === undefined) throw new Error('Expected an agent');
  t.match(await hostRouting(setup, agent), 'weft0');
  await agent.weft('leave');
  t.equal(await hostRouting(setup, agent), '', 'nothing is left');
}

test('hosts reach overlay networks, and the networks stay isolated', {
  skip: !canMakeLab() && 'needs root',
  timeout: 800_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const setup = await setUp(lab);
  const [client] = setup.clients;
  const [app, sealed, hidden] = await Promise.all([
    serve(setup, 'app'),
    serve(setup, 'sealed', '-o', 'encrypted'),
    serve(setup, 'hidden', '-o', 'weft.host-reach=false'),
  ]);
  for (const [name, served] of Object.entries({ app, sealed })) {
    await t.test(`every host reaches the VIPs and tasks of ${name}`, async (t) => {
      await reachesAll(t, setup, served);
      const { sent, received } = (await client?.upload(url(served.vips.vip), MEGABYTES_4)) ?? {};
      t.equal(received, sent, '4 MiB to a VIP');
    });
  }
  await t.test('hosts cannot reach a network with weft.host-reach=false', async (t) => {
    const { vips, tasks } = hidden;
    const remote = tasks.filter(({ agent }) => agent !== setup.agents[0]).slice(0, 1);
    const addresses = [
      vips.vip,
      vips.vip6,
      ...remote.flatMap((one) => [one.address, one.address6]),
    ];
    t.ok(await isCutOff(setup, addresses));
    await reachesOnlyDns(t, setup, hidden, app);
  });
  await t.test(
    "on an overlay network that hosts can reach, tasks can reach only the gateway's DNS port",
    (t) => reachesOnlyDns(t, setup, app, hidden),
  );
  await t.test(
    'overlay networks stay isolated from each other although hosts can reach them',
    (t) => isIsolated(t, setup, app, hidden),
  );
  await t.test('hosts reach a service with two networks on both networks', async (t) => {
    const { manager } = setup.cluster;
    const networks = ['--network', 'app', '--network', 'sealed'];
    await manager.weft(...CREATE, 'both', ...networks, ...SERVER_COMMAND);
    await runningTasks(setup.cluster, 'both', 1);
    for (const network of ['app', 'sealed']) {
      const { vip, vip6 } = await vipOf(setup.cluster, 'both', network);
      for (const address of [vip, vip6]) {
        const reply = await eventually(`${address} answers`, async () => {
          const [first] = (await client?.get([url(address)], 1)) ?? [];
          return first?.ok ? first : undefined;
        });
        t.match(reply.task, /^both\./);
      }
    }
  });
  await t.test('connections from the host into an overlay network survive an agent restart', (t) =>
    restartsInUse(t, setup, app),
  );
  await t.test(
    'weft update --host-reach turns access to overlay networks off and on for all hosts',
    (t) => isSwitched(t, setup, app),
  );
  await t.test(
    'a leaving node removes its routes, addresses and firewall rules from the host',
    (t) => leaves(t, setup),
  );
});
