// Tests a cluster whose subnets are those of machines behind the hosts' default router.
import { type Test, test } from 'tap';
import { type Cluster, eventually, LabAgent, startCluster } from '../../support/lab/cluster.ts';
import { canMakeLab, Lab, type LabHost } from '../../support/lab/lab.ts';
import { runningTasks, SERVER_COMMAND, TestClient, vipOf } from '../../support/lab/services.ts';

const [IN_INGRESS, IN_APP, IN_OTHER] = ['10.0.0.200', '10.0.1.200', '10.0.2.200'];
/** Server that answers `/hold` only at a request for `/release`. Every answer counts those it holds. */
const HOST_PROGRAM = `const held = [];
  require('http').createServer(({ url }, response) => {
    if (url === '/hold') return held.push(response);
    if (url === '/release') held.pop().end();
    response.end(String(held.length));
  }).listen(8000)`;
const CURL = ['curl', '-sfm', '30', '--noproxy', '*'];

/** Adds a client with a /32 address behind the hosts' router. */
async function farClient(lab: Lab, router: LabHost, address: string): Promise<TestClient> {
  const device = `far${address.split('.')[2]}`;
  const netns = `${lab.prefix}${device}`;
  lab.ip([
    `netns add ${netns}`,
    `link add ${device} netns ${router.netns} type veth peer name eth0 netns ${netns}`,
  ]);
  lab.ip([`link set ${device} up`, `route add ${address} dev ${device}`], router);
  const route = `route add default via ${router.address} dev eth0 onlink`;
  lab.ip([`addr add ${address}/32 dev eth0`, 'link set eth0 up', route], netns);
  return await TestClient.start(lab, netns);
}

/** Returns the client addresses that the task sees through each node, or `refused`. */
async function seenAs(
  client: TestClient,
  { agents }: Cluster,
  timeoutMs?: number,
): Promise<string[]> {
  const urls = agents.map(({ host }) => `http://${host.address}:8080`);
  const replies = await client.get(urls, 2 * urls.length, timeoutMs);
  return [...new Set(replies.map(({ client }) => client?.replace('::ffff:', '') ?? 'refused'))];
}

async function yieldsToLateLink(t: Test, cluster: Cluster, client: TestClient): Promise<void> {
  const { lab, manager } = cluster;
  const link = ['link add lan0 up type veth peer name lan1', 'link set lan1 up'];
  lab.ip([...link, 'addr add 10.0.0.77/25 dev lan0 metric 100'], manager.host);
  await manager.shows(/ingress +10\.0\.0\.0\/24 +lan0 .*the machine at 10\.0\.0\.2/, 'status');
  const { stdout } = await lab.exec(manager.host, ['ip', 'route', 'get', '10.0.0.78']);
  t.match(stdout, 'dev lan0');
  t.same(await seenAs(client, cluster), [IN_OTHER], 'published ports go on');
  await manager.shows(/cannot reach the machine at 10\.0\.0\.2/, 'doctor');
  lab.ip(['link del lan0'], manager.host);
}

/** Lets the host send the first tracked packet, as in an SSH session that runs `weft init`. */
async function keepsOlderConnection(t: Test, { lab, manager: { host } }: Cluster): Promise<void> {
  const ask = async (from: string | LabHost, path: string) =>
    (await lab.exec(from, [...CURL, `http://${host.address}:8000${path}`])).stdout;
  const chains = Object.entries({ prerouting: 'saddr', output: 'daddr' }).map(
    ([hook, key]) =>
      `chain ${hook} { type filter hook ${hook} priority raw; ip ${key} ${IN_APP} notrack; };`,
  );
  await lab.exec(host, ['nft', `table ip untracked { ${chains.join(' ')} }`]);
  const answered = t.resolves(ask(`${lab.prefix}far1`, '/hold'));
  await eventually('the request arrives', async () => (await ask(host, '/')) === '1' || undefined);
  await lab.exec(host, ['nft', 'delete table ip untracked']);
  await ask(host, '/release');
  await answered;
}

async function reachesFromUnderlay(t: Test, cluster: Cluster, router: LabHost): Promise<void> {
  const { lab, agents } = cluster;
  const { vip } = await vipOf(cluster, 'web', 'app');
  for (const { host } of agents) {
    const curl = [...CURL, '--interface', host.address, `http://${vip}`];
    await t.resolves(lab.exec(host, curl), host.name);
    lab.ip(['route del default'], host);
    await t.resolves(lab.exec(host, curl), `${host.name} without a default route`);
    lab.ip([`route add default via ${router.address}`], host);
  }
}

async function refusesOverlaps(t: Test, { lab, manager, agents }: Cluster): Promise<void> {
  lab.ip(['route add 10.0.3.0/24 dev eth0'], agents[1]?.host);
  const create = ['network', 'create', '--subnet', '10.0.3.0/24', 'late'];
  const refusal = await eventually('the leader knows the route', async () => {
    const error = await manager.weft(...create).then(() => undefined, String);
    if (error === undefined) await manager.weft('network', 'rm', 'late');
    return error;
  });
  t.match(refusal, /10\.0\.3\.0\/24.*node host2 \(eth0\)/s);

  const host = lab.addHost('office');
  lab.ip(['addr add 10.0.0.77/24 dev eth0'], host);
  const agent = new LabAgent(lab, host);
  await agent.start();
  const token = (await manager.weft('join-token', '-q', 'worker')).stdout.trim();
  const join = ['join', '--advertise-addr', host.address, '--token', token, manager.host.address];
  t.match(await agent.refused(...join), /10\.0\.0\.0\/24 of this host \(eth0\) overlaps/);
  t.notMatch((await lab.exec(host, ['ip', 'link'])).stdout, /: weft/, 'the host is unchanged');
}

test('a host keeps the machines whose addresses lie in overlay subnets', {
  skip: !canMakeLab() && 'needs root',
  timeout: 400_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const router = lab.addHost('router');
  await lab.exec(router, ['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
  const cluster = await startCluster(lab, 2, ['--default-addr-pool', '10.0.0.0/8']);
  const { manager, agents } = cluster;
  for (const { host } of agents) {
    lab.ip([`route add default via ${router.address}`], host);
    await lab.exec(host, ['sysctl', '-qw', 'net.ipv4.conf.all.rp_filter=1']);
  }
  lab.spawn(manager.host, [process.execPath, '-e', HOST_PROGRAM]);
  await manager.weft('network', 'create', 'app');
  await manager.weft('network', 'create', 'other');
  const flags = ['--name', 'web', '--network', 'app', '-p', '8080:80', '--runtime', 'process'];
  await manager.weft('service', 'create', ...flags, ...SERVER_COMMAND);
  await runningTasks(cluster, 'web', 1);
  const inIngress = await farClient(lab, router, IN_INGRESS);
  const inApp = await farClient(lab, router, IN_APP);
  const inOther = await farClient(lab, router, IN_OTHER);

  await t.test('published ports and programs of the host answer them', async (t) => {
    for (const { host } of agents) await inOther.firstAnswer(`http://${host.address}:8080`);
    t.same(await seenAs(inOther, cluster), [IN_OTHER], 'this client keeps its address');
    t.same(await seenAs(inApp, cluster), ['241.0.1.200']);
    t.same(await seenAs(inIngress, cluster), ['241.0.0.200']);
    for (const address of [IN_INGRESS, IN_APP, IN_OTHER]) {
      const curl = [...CURL, `http://${manager.host.address}:8000`];
      await t.resolves(lab.exec(`${lab.prefix}far${address.split('.')[2]}`, curl), address);
    }
  });
  await t.test('a connection from before connection tracking stays outside', (t) =>
    keepsOlderConnection(t, cluster),
  );
  await t.test('a program that binds an underlay address reaches the networks', (t) =>
    reachesFromUnderlay(t, cluster, router),
  );
  await t.test('a later link in the ingress subnet wins', (t) =>
    yieldsToLateLink(t, cluster, inOther),
  );
  await t.test('rules see their real addresses, and none of them is a host', async (t) => {
    await manager.weft('service', 'update', '--allow-from-add', `hosts,${IN_APP}`, 'web');
    t.same(await seenAs(inApp, cluster), ['241.0.1.200']);
    t.same(await seenAs(inIngress, cluster, 1_000), ['refused']);
  });
  await t.test('networks and joining hosts must not overlap', (t) => refusesOverlaps(t, cluster));
});
