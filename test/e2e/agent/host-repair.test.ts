// Tests that the agent repairs outside changes to the host's rules, interfaces, routes and sysctls.
// Published ports and networks must recover, both while the agent runs and when it starts.
import { type Test, test } from 'tap';
import {
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { HTTP_PORT, runningTasks, SERVER_COMMAND, UDP_PORT } from '../../support/lab/services.ts';
import { SteadyLoad } from '../../support/traffic/steady-load.ts';

const PUBLISHED = 8080;
const PUBLISHED_UDP = 5140;
/** HTTP requests per second. */
const RATE = 20;
const CREATE = ['service', 'create', '--runtime', 'process', '--name'];

/**
 * Commands that break the host's configuration, each with the text that the agent must log in
 * response.
 */
const CHANGES: readonly (readonly [command: string, logged: string])[] = [
  ['nft flush ruleset', 'table inet weft is missing'],
  ['ip link del weft0', 'weft0 is missing'],
  ['ip route flush dev weft0', 'ip route replace'],
  ['ip link set weft0 address 02:00:00:00:00:09', 'ip link set dev weft0 address'],
  ['nft delete table inet weft-routes', 'table inet weft-routes is missing'],
  ['ip link set weft0 down', 'ip link set dev weft0 up'],
  ['sysctl -qw net.ipv4.ip_forward=0', 'net/ipv4/ip_forward is 0'],
  ['sysctl -qw net.ipv4.conf.weft0.forwarding=0', 'net/ipv4/conf/weft0/forwarding is 0'],
  ['sysctl -qw net.ipv6.conf.all.disable_ipv6=1', 'net/ipv6/conf/weft0/disable_ipv6 is 1'],
];

async function run(lab: Lab, { host }: LabAgent, command: string): Promise<void> {
  await lab.exec(host, command.split(' '));
}

/**
 * Applies each change under load and waits until requests succeed again. Then repeats the changes
 * while the agent is down.
 */
async function repairs(t: Test, lab: Lab, client: LabHost, agent: LabAgent): Promise<void> {
  const { name, address } = agent.host;
  const load = new SteadyLoad(lab, client, `http://${address}:${PUBLISHED}`, RATE);
  await load.steady();
  for (const [command, logged] of CHANGES) {
    agent.log = '';
    await run(lab, agent, command);
    await eventually(`the log of ${name} has "${logged}"`, async () =>
      agent.log.includes(logged) ? true : undefined,
    );
    const { failed, ms } = await load.steady();
    t.pass(`${name} serves again after "${command}"`);
    t.comment(`${name}: ${failed} requests failed within ${ms} ms`);
  }
  const { stdout } = await lab.exec(agent.host, ['curl', '-s', 'http://127.0.0.1:9477/metrics']);
  const kinds = Array.from(stdout.matchAll(/weft_host_repairs_total\{what="(\S+)"\} [1-9]/g));
  const counted = new Set(kinds.map(([, kind]) => kind));
  for (const kind of ['nftables', 'interface', 'route', 'setting']) t.ok(counted.has(kind), kind);

  await agent.kill();
  // Some commands fail because weft0 is already deleted.
  for (const [command] of CHANGES) await run(lab, agent, command).catch(() => {});
  await agent.start();
  const { ms } = await load.steady();
  t.pass(`a new agent of ${name} repairs everything`);
  t.comment(`${name}: no service for ${ms} ms, the time without an agent included`);
  await agent.kill();
  await run(lab, agent, 'ip route flush dev weft0');
  await agent.start();
  await load.steady();
  t.pass(`a new agent of ${name} repairs the routes of an existing interface`);
  load.stop();
}

/**
 * Checks that the agent recreates `weft0` after a rename, whether the agent was running or down at
 * the time.
 */
async function survivesRenaming(t: Test, lab: Lab, client: LabHost, agent: LabAgent) {
  const load = new SteadyLoad(lab, client, `http://${agent.host.address}:${PUBLISHED}`, RATE);
  const rename = () =>
    lab.ip(['link set weft0 down', 'link set weft0 name old0', 'link set old0 up'], agent.host);
  await load.steady();
  rename();
  await load.steady();
  t.pass('a running agent recreates the interface');
  await agent.kill();
  rename();
  await agent.start();
  await load.steady();
  t.pass('a restarted agent recreates the interface');
  await t.rejects(run(lab, agent, 'ip link show old0'), 'the renamed interface is removed');
  load.stop();
}

/**
 * Checks that a neighbor cannot route into a private network through a host, even while the
 * nftables rules are missing.
 */
async function staysPrivate(t: Test, cluster: Cluster, neighbour: LabHost): Promise<void> {
  const { lab, manager } = cluster;
  await manager.weft('network', 'create', 'private');
  await manager.weft(...CREATE, 'db', '--network', 'private', ...SERVER_COMMAND);
  const [task] = await runningTasks(cluster, 'db', 1);
  if (task === undefined) throw new Error('The task of db runs nowhere');
  const { agent, address } = task;
  const url = `http://${address}:${HTTP_PORT}`;
  const get = ['curl', '-fs', '-o', '/dev/null', '--max-time', '0.5', url];
  await eventually('the host reaches the task', async () =>
    lab.exec(agent.host, get).then(
      () => true,
      () => undefined,
    ),
  );
  lab.ip([`route add ${address}/32 via ${agent.host.address}`], neighbour);
  for (let attempt = 1; attempt <= 5; attempt++) {
    await run(lab, agent, 'nft flush ruleset');
    await t.rejects(lab.exec(neighbour, get), 'a neighbor cannot reach the task');
  }
}

/**
 * Checks that the status warns about an interface with forwarding off. The agent leaves that
 * setting to the operator.
 */
async function reportsClosedInterface(t: Test, lab: Lab, agent: LabAgent): Promise<void> {
  const status = async (): Promise<string> => (await agent.weft('status')).stdout;
  const setting = 'net/ipv4/conf/eth0/forwarding';
  t.notMatch(await status(), /Problems/);
  await run(lab, agent, `sysctl -qw ${setting}=0`);
  const problem = `Clients cannot reach published ports through eth0, where forwarding is off: sysctl -w ${setting}=1`;
  t.match(await status(), problem);
  await run(lab, agent, `sysctl -w ${setting}=1`);
  t.notMatch(await status(), /Problems/);
}

/** Checks that a task is replaced after its interface is deleted. */
async function replacesCutOff(t: Test, cluster: Cluster, client: LabHost): Promise<void> {
  const { lab, manager } = cluster;
  const [lost] = await runningTasks(cluster, 'web', 2);
  if (lost === undefined) return;
  lab.ip(['link del eth0'], lost.netns);
  await eventually('service ps reports the deleted interface', async () => {
    const { stdout } = await manager.weft('service', 'ps', 'web', '--no-trunc');
    return stdout.includes('a network interface of the task was deleted') || undefined;
  });
  const load = new SteadyLoad(lab, client, `http://${manager.host.address}:${PUBLISHED}`, RATE);
  await load.steady();
  const tasks = await runningTasks(cluster, 'web', 2);
  t.notOk(
    tasks.some(({ id }) => id === lost.id),
    'the task was replaced',
  );
  load.stop();
}

/**
 * Checks that one UDP flow keeps reaching a published port while its service is created, removed
 * and created again.
 */
async function followsUdp(t: Test, { lab, manager }: Cluster, client: LabHost): Promise<void> {
  const load = new SteadyLoad(lab, client, `udp://${manager.host.address}:${PUBLISHED_UDP}`);
  const publish = ['--publish', `${PUBLISHED_UDP}:${UDP_PORT}/udp`];
  const create = () => manager.weft(...CREATE, 'syslog', ...publish, ...SERVER_COMMAND);
  // The client's process can start later than the service's task.
  await eventually('the client sends datagrams', async () => {
    const { stdout } = await lab.exec(client, ['nstat', '-asz', 'UdpOutDatagrams']);
    return /UdpOutDatagrams +[1-9]/.test(stdout) || undefined;
  });
  await create();
  t.ok(
    (await load.steady()).failed > 0,
    'datagrams sent before the service existed got no response',
  );
  await manager.weft('service', 'rm', 'syslog');
  await create();
  t.ok((await load.steady()).failed > 0, 'the same socket reaches the next service');
  await run(lab, manager, 'nft flush ruleset');
  await load.steady();
  t.pass('the same socket reaches the service after a repair');
  load.stop();
}

test("the agent repairs changes that other programs make to its host's network configuration", {
  skip: !canMakeLab() && 'needs root',
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const client = lab.addHost('client');
  const neighbour = lab.addHost('neighbour');
  const cluster = await startCluster(lab, 2);
  const { manager, agents } = cluster;
  const publish = ['--publish', `${PUBLISHED}:${HTTP_PORT}`];
  await manager.weft(...CREATE, 'web', '--replicas', '2', ...publish, ...SERVER_COMMAND);
  await runningTasks(cluster, 'web', 2);
  await t.test(
    'the agent restores deleted or changed nftables rules, interfaces, routes and sysctls',
    async (t) => {
      for (const agent of agents) await repairs(t, lab, client, agent);
    },
  );
  await t.test(
    'the agent recreates its weft0 interface after another program renames the interface',
    (t) => survivesRenaming(t, lab, client, manager),
  );
  await t.test(
    "an outside host cannot route into an overlay network, even while weft's nftables rules are missing",
    (t) => staysPrivate(t, cluster, neighbour),
  );
  await t.test('a task whose interface was deleted is replaced', (t) =>
    replacesCutOff(t, cluster, client),
  );
  await t.test('a UDP flow reaches the service that currently publishes its port', (t) =>
    followsUdp(t, cluster, client),
  );
  await t.test('the node status reports an interface on which IP forwarding is off', (t) =>
    reportsClosedInterface(t, lab, manager),
  );
  await t.test('the agent recreates its deleted API socket', async (t) => {
    await run(lab, manager, `rm ${manager.socket}`);
    await eventually('the agent answers again', async () =>
      manager.weft('status').then(
        () => true,
        () => undefined,
      ),
    );
    t.pass();
  });
});
