import { type Test, test } from 'tap';
import {
  allReady,
  type Cluster,
  eventually,
  type LabAgent,
  startCluster,
} from '../support/lab/cluster.ts';
import {
  Download,
  floatingAddresses,
  holderAmong,
  macOf,
  ownersOf,
  taskAt,
  viewOf,
} from '../support/lab/floating-lab.ts';
import { canMakeLab, Lab, type LabHost } from '../support/lab/lab.ts';
import {
  ECHO_PORT,
  HTTP_PORT,
  runningTasks,
  SERVER_COMMAND,
  statusOf,
  TestClient,
  UDP_PORT,
} from '../support/lab/services.ts';
import { Load } from '../support/traffic/load.ts';

const IPERF_PORT = 5201;
const CONNECTIONS = 12;

/** Cluster whose manager runs the tasks, and whose two workers hold the addresses. */
interface Scene extends Cluster {
  readonly workers: readonly LabAgent[];
  readonly outside: LabHost;
  readonly client: TestClient;
  readonly address: string;
  readonly address6: string;
}

async function setUp(lab: Lab): Promise<Scene> {
  const cluster = await startCluster(lab, 3);
  const { manager } = cluster;
  const outside = lab.addHost('client');
  const [address, address6] = floatingAddresses(outside, 100);
  await manager.weft('network', 'create', '--ipv6', 'front');
  for (const one of [address, address6]) {
    await manager.weft('address', 'add', one, '--constraint', 'node.role==worker');
  }
  const create = (name: string, ...rest: readonly string[]) =>
    manager.weft(
      ...['service', 'create', '--runtime', 'process', '--name', name, '--network', 'front'],
      ...['--constraint', 'node.role==manager', ...rest],
    );
  const ports = [`80:${HTTP_PORT}`, `7:${ECHO_PORT}`, `53:${UDP_PORT}/udp`];
  await create('web', '--replicas', '3', ...ports.flatMap((one) => ['-p', one]), ...SERVER_COMMAND);
  await create('iperf', '-p', `${IPERF_PORT}:${IPERF_PORT}`, 'iperf3', '--server');
  await runningTasks(cluster, 'web', 3);
  const client = await TestClient.start(lab, outside);
  for (const one of [address, address6]) await taskAt(client, one, 80);
  return { ...cluster, workers: cluster.agents.slice(1), outside, client, address, address6 };
}

/** Returns the holder of an address and the other worker, once both are eligible. */
async function roles({ workers }: Scene, address: string): Promise<readonly [LabAgent, LabAgent]> {
  const holder = await holderAmong(workers, address);
  const standby = workers.find((agent) => agent !== holder)!;
  await eventually(
    'the standby knows the holder',
    async () => {
      const view = await viewOf(standby, address);
      return (view?.nodeId !== undefined && view.device !== undefined) || undefined;
    },
    120_000,
  );
  return [holder, standby];
}

async function moveByDrain(scene: Scene, address: string): Promise<void> {
  const [holder, standby] = await roles(scene, address);
  const set = (availability: string) =>
    scene.manager.weft('node', 'update', '--availability', availability, holder.host.name);
  await set('drain');
  await eventually('the address has moved', async () => {
    return (await holderAmong(scene.workers, address)) === standby || undefined;
  });
  await set('active');
}

async function ownsAlone(t: Test, scene: Scene, agent: LabAgent, address: string): Promise<void> {
  const owners = await ownersOf(scene.lab, scene.outside, address);
  t.strictSame(owners, [await macOf(scene.lab, agent.host)], `${agent.host.name} owns ${address}`);
}

async function movesBack(t: Test, scene: Scene): Promise<void> {
  const { lab, outside, address, client } = scene;
  const download = new Download(lab, outside, address, IPERF_PORT);
  await download.flows();
  await client.open('bulk', address, 7);
  const line = 'x'.repeat(4_000_000); // The line moves the sequence numbers out of any window.
  for (const step of ['away', 'back']) {
    await moveByDrain(scene, address);
    await download.flows();
    t.ok((await client.say('bulk', line))?.endsWith(line), `data passes after the move ${step}`);
  }
}

async function keepsTasks(t: Test, scene: Scene, policy: string): Promise<void> {
  const { manager, client, address } = scene;
  await manager.weft('service', 'update', '--balance', policy, 'web');
  const ids = Array.from({ length: CONNECTIONS }, (_, index) => `${policy}-${index}`);
  const ask = async (): Promise<(string | null)[]> => {
    const answers = [];
    for (const id of ids) answers.push(await client.say(id, 'hello'));
    return answers;
  };
  for (const id of ids) await client.open(id, address, 7);
  const before = await ask();
  t.notOk(before.includes(null));
  await moveByDrain(scene, address);
  t.strictSame(await ask(), before);
}

/** Lists the clients of a host's established conntrack entries to the IPv4 floating address. */
async function trackedClients({ lab, address }: Scene, { host }: LabAgent): Promise<string[]> {
  const { stdout } = await lab.exec(host, ['cat', '/proc/net/nf_conntrack']);
  const entries = stdout.matchAll(/ESTABLISHED src=(\S+) dst=(\S+) /g);
  return [...entries].filter(([, , to]) => to === address).map(([, from]) => from!);
}

async function forgotten(scene: Scene, agent: LabAgent): Promise<void> {
  await eventually('the earlier holder has no conntrack entry of the client', async () => {
    return !(await trackedClients(scene, agent)).includes(scene.outside.address) || undefined;
  });
}

async function forgetsMoved(t: Test, scene: Scene): Promise<void> {
  const { lab, client, outside, address } = scene;
  const [holder] = await roles(scene, address);
  const local = await TestClient.start(lab, holder.host);
  const ids = Array.from({ length: CONNECTIONS }, (_, index) => `moved-${index}`);
  for (const id of ids) await client.open(id, address, 7);
  await local.open('local', address, 7);
  const flows = async () => (await statusOf(holder)).dataPlane!.flows.tcp!;
  const before = await flows();
  t.ok((await trackedClients(scene, holder)).includes(outside.address));
  await moveByDrain(scene, address);
  await forgotten(scene, holder);
  t.ok((await flows()) <= before - CONNECTIONS, 'and no flow');
  t.equal((await trackedClients(scene, holder)).length, 1, "the host's own connection stays");
  for (const id of ids) t.match(await client.say(id, 'hello'), /hello$/);
  t.match(await local.say('local', 'hello'), /hello$/);
}

async function restricts(t: Test, scene: Scene): Promise<void> {
  const { lab, manager, client, outside } = scene;
  const [own] = floatingAddresses(outside, 101);
  const friend = lab.addHost('friend');
  await manager.weft(
    ...['service', 'create', '--runtime', 'process', '--name', 'private', '--address', own],
    ...['--publish', `published=80,target=${HTTP_PORT},from=${friend.address}`],
    ...['--constraint', 'node.role==manager', ...SERVER_COMMAND],
  );
  t.match(await taskAt(await TestClient.start(lab, friend), own, 80), /^private\./);
  const [refused] = await client.get([`http://${own}/`], 1);
  t.match(refused?.error, /ECONNREFUSED/);
  t.match(await taskAt(client, scene.address, 80), /^web\./, 'another address is unrestricted');
  t.match(await client.who(scene.address, 53, 1), [{ ok: true, client: outside.address }]);
  await manager.weft('service', 'rm', 'private');
}

async function survivesPartition(t: Test, scene: Scene): Promise<void> {
  const { lab, address6, outside, manager } = scene;
  const [holder, standby] = await roles(scene, address6);
  await manager.weft(
    ...['service', 'create', '--runtime', 'process', '--name', 'iperf6', '--network', 'front'],
    ...['--constraint', `node.hostname==${standby.host.name}`],
    ...['-p', `${IPERF_PORT + 1}:${IPERF_PORT}`, 'iperf3', '--server'],
  );
  const download = new Download(lab, outside, address6, IPERF_PORT + 1);
  await download.flows();
  lab.cut([holder.host]);
  await download.flows();
  t.equal(await holderAmong(scene.workers, address6), standby, 'the isolated holder gives up');
  lab.mend();
  await allReady(manager, 3);
  t.strictSame(await roles(scene, address6), [standby, holder]);
  await ownsAlone(t, scene, standby, address6);
  await download.flows();
  await manager.weft('service', 'rm', 'iperf6');
}

async function stopsInOrder(t: Test, scene: Scene): Promise<void> {
  const { lab, outside, address } = scene;
  const [holder, standby] = await roles(scene, address);
  const load = await Load.start(lab, outside, [`http://${address}`], { rate: 50 });
  await scene.client.open('restart', address, 7);
  await holder.stop();
  t.match(await viewOf(standby, address), { isHeld: true }, 'the successor holds before the exit');
  await holder.start();
  t.strictSame(await roles(scene, address), [standby, holder], 'the returning node takes nothing');
  t.match(await load.stop(), { failed: 0 });
  await forgotten(scene, holder);
  t.match(await scene.client.say('restart', 'hello'), /hello$/);
}

async function needsNoManager(t: Test, scene: Scene): Promise<void> {
  const { manager, address } = scene;
  const [holder, standby] = await roles(scene, address);
  await manager.kill();
  await standby.shows(/"state": ?"dead"/, 'status', '--format', 'json');
  await ownsAlone(t, scene, holder, address);
  await holder.kill();
  await holderAmong([standby], address);
  await ownsAlone(t, scene, standby, address); // The killed agent's host still has its link.
  await Promise.all([manager.start(), holder.start()]);
  await allReady(manager, 3);
}

async function leaves(t: Test, scene: Scene): Promise<void> {
  const { lab, address6 } = scene;
  const [holder, standby] = await roles(scene, address6);
  await holder.weft('leave');
  await holderAmong([standby], address6);
  await ownsAlone(t, scene, standby, address6);
  const state = 'nft list ruleset; ip address; ip maddress; ss --packet --processes';
  const { stdout } = await lab.exec(holder.host, ['sh', '-c', state]);
  t.notMatch(stdout, /\.100\b|[:f]100\b|:ff00:100|p_raw/);
}

test('failover of floating addresses', {
  skip: !canMakeLab() && 'needs root',
  timeout: 900_000,
}, async (t) => {
  const lab = new Lab();
  t.teardown(() => lab.close());
  const scene = await setUp(lab);
  const cases: Record<string, (t: Test, scene: Scene) => Promise<void>> = {
    'the doctor has no complaint': async (t) => {
      t.match((await scene.manager.weft('doctor')).stdout, /No problem/i);
    },
    'an earlier holder forgets the moved connections': forgetsMoved,
    'connections survive a move away and back': movesBack,
    'connections keep their tasks with least-connections': (t) =>
      keepsTasks(t, scene, 'least-connections'),
    'connections keep their tasks with client affinity': (t) => keepsTasks(t, scene, 'client'),
    'a restriction applies only at its own address': restricts,
    'the side with the manager keeps the address': survivesPartition,
    'an orderly stop loses no request': stopsInOrder,
    'an address of another host stays unheld': async (t) => {
      await scene.manager.weft('address', 'add', scene.outside.address);
      t.ok(await scene.manager.shows(/another host answers/, 'address', 'ls'));
      await scene.manager.weft('address', 'rm', scene.outside.address);
    },
    'a failover needs no manager': needsNoManager,
    'a node that leaves hands over and keeps nothing': leaves,
  };
  for (const [name, run] of Object.entries(cases)) {
    await t.test(name, { timeout: 300_000 }, (t) => run(t, scene));
  }
});
