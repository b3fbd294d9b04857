// Published ports and networks come back when others change the host's rules, interfaces, routes and settings,
// while an agent runs and when it starts.
import { type Test, test } from 'tap';
import { type Cluster, eventually, type LabAgent, startCluster } from '../support/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../support/lab.ts';
import { HTTP_PORT, runningTasks, SERVER_COMMAND, UDP_PORT } from '../support/services.ts';
import { SteadyLoad } from '../support/steady-load.ts';

const PUBLISHED = 8080;
const PUBLISHED_UDP = 5140;
const CREATE = ['service', 'create', '--runtime', 'process', '--name'];

/** Commands of an administrator, and what the agent's log says about them. */
const CHANGES: readonly (readonly [command: string, logged: string])[] = [
  ['nft flush ruleset', 'table inet weft is missing'],
  ['ip link del weft0', 'weft0 is missing'],
  ['ip route flush dev weft0', 'ip route replace'],
  ['ip link set weft0 down', 'ip link set dev weft0 up'],
  ['sysctl -qw net.ipv4.ip_forward=0', 'net/ipv4/ip_forward is 0'],
  ['sysctl -qw net.ipv4.conf.weft0.forwarding=0', 'net/ipv4/conf/weft0/forwarding is 0'],
  ['sysctl -qw net.ipv6.conf.all.disable_ipv6=1', 'net/ipv6/conf/weft0/disable_ipv6 is 1'],
];

async function run(lab: Lab, { host }: LabAgent, command: string): Promise<void> {
  await lab.exec(host, command.split(' '));
}

/** Makes each change while requests run, and waits until all of them succeed again. */
async function repairs(t: Test, lab: Lab, client: LabHost, agent: LabAgent): Promise<void> {
  const { name, address } = agent.host;
  const load = new SteadyLoad(lab, client, `http://${address}:${PUBLISHED}`);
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
  for (const [command] of CHANGES) await run(lab, agent, command).catch(() => {}); // weft0 is gone
  await agent.start();
  const { ms } = await load.steady();
  t.pass(`a new agent of ${name} repairs everything`);
  t.comment(`${name}: no service for ${ms} ms, the time without an agent included`);
  await agent.kill();
  await run(lab, agent, 'ip route flush dev weft0');
  await agent.start();
  await load.steady();
  t.pass(`a new agent of ${name} repairs the routes of an interface that is there`);
  load.stop();
}

/** Renames the host's interface while an agent runs, and while none does. */
async function survivesRenaming(t: Test, lab: Lab, client: LabHost, agent: LabAgent) {
  const load = new SteadyLoad(lab, client, `http://${agent.host.address}:${PUBLISHED}`);
  const rename = () =>
    lab.ip(['link set weft0 down', 'link set weft0 name old0', 'link set old0 up'], agent.host);
  await load.steady();
  rename();
  await load.steady();
  t.pass('a running agent makes the interface again');
  await agent.kill();
  rename();
  await agent.start();
  await load.steady();
  t.pass('and so does a new agent');
  await t.rejects(run(lab, agent, 'ip link show old0'), 'the renamed interface is removed');
  load.stop();
}

/** A neighbour that routes into a private network by a host gets nowhere, also while rules are missing. */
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
    await t.rejects(lab.exec(neighbour, get), 'a neighbour does not');
  }
}

/** An interface without forwarding is the administrator's choice: the status says what that costs. */
async function reportsClosedInterface(t: Test, lab: Lab, agent: LabAgent): Promise<void> {
  const status = async (): Promise<string> => (await agent.weft('status')).stdout;
  const setting = 'net/ipv4/conf/eth0/forwarding';
  t.notMatch(await status(), /Problems/);
  await run(lab, agent, `sysctl -qw ${setting}=0`);
  const problem = `Clients reach no published port by eth0, where forwarding is off: sysctl -w ${setting}=1`;
  t.match(await status(), problem);
  await run(lab, agent, `sysctl -w ${setting}=1`);
  t.notMatch(await status(), /Problems/);
}

/** A task whose interface was deleted is replaced by one that answers. */
async function replacesCutOff(t: Test, cluster: Cluster, client: LabHost): Promise<void> {
  const { lab, manager } = cluster;
  const [lost] = await runningTasks(cluster, 'web', 2);
  if (lost === undefined) return;
  lab.ip(['link del eth0'], lost.netns);
  await eventually('another task runs', async () => {
    const { stdout } = await manager.weft('service', 'ps', 'web', '--no-trunc');
    return stdout.includes('a network interface of the task was deleted') || undefined;
  });
  const load = new SteadyLoad(lab, client, `http://${manager.host.address}:${PUBLISHED}`);
  await load.steady();
  const tasks = await runningTasks(cluster, 'web', 2);
  t.notOk(
    tasks.some(({ id }) => id === lost.id),
    'by another task',
  );
  load.stop();
}

/** One socket goes on sending while its port gets a service, loses it, and gets another one. */
async function followsUdp(t: Test, { lab, manager }: Cluster, client: LabHost): Promise<void> {
  const load = new SteadyLoad(lab, client, `udp://${manager.host.address}:${PUBLISHED_UDP}`);
  const publish = ['--publish', `${PUBLISHED_UDP}:${UDP_PORT}/udp`];
  const create = () => manager.weft(...CREATE, 'syslog', ...publish, ...SERVER_COMMAND);
  await create();
  t.ok((await load.steady()).failed > 0, 'datagrams from before the service had no answer');
  await manager.weft('service', 'rm', 'syslog');
  await create();
  t.ok((await load.steady()).failed > 0, 'the same socket reaches the next service');
  await run(lab, manager, 'nft flush ruleset');
  await load.steady();
  t.pass('and reaches it after a repair');
  load.stop();
}

test('what others change on a host is repaired', {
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
  await t.test('rules, interfaces, routes and settings', async (t) => {
    for (const agent of agents) await repairs(t, lab, client, agent);
  });
  await t.test('a renamed interface', (t) => survivesRenaming(t, lab, client, manager));
  await t.test('a private network', (t) => staysPrivate(t, cluster, neighbour));
  await t.test('a deleted interface of a task', (t) => replacesCutOff(t, cluster, client));
  await t.test('UDP flows', (t) => followsUdp(t, cluster, client));
  await t.test('a closed interface', (t) => reportsClosedInterface(t, lab, manager));
  await t.test('the socket of the agent', async (t) => {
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
